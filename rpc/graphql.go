package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
)

const graphQLPath = "/graphql"

// proxyGraphQL has geth open a port on loopback, as it serves GraphQL nowhere else, and passes requests on. That port has no
// other API that sends transactions, and GraphQL takes only signed ones.
func proxyGraphQL(geth *backend) (http.Handler, error) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	address := free.Addr().(*net.TCPAddr)
	free.Close()
	// It is open already where only this program was started again.
	for _, call := range []request{
		{ID: null, Method: "admin_stopHTTP"},
		{ID: null, Method: "admin_startHTTP", Params: fmt.Appendf(nil, `["127.0.0.1",%d,"","web3","localhost"]`, address.Port)},
	} {
		var answer bytes.Buffer
		err := geth.ask(context.Background(), call.appendTo(nil), func(from *bufio.Reader) error { return copyAnswer(&answer, from) })
		if err != nil {
			return nil, err
		}
		if bytes.Contains(answer.Bytes(), []byte(`"error"`)) {
			return nil, fmt.Errorf("GraphQL: %s", bytes.TrimSpace(answer.Bytes()))
		}
	}
	to := &url.URL{Scheme: "http", Host: address.String()}
	return &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(to)
		r.Out.Host = r.In.Host // geth checks it
	}}, nil
}
