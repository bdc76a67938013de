package private

import (
	"context"
	"io"
	"net"
	"strings"
	"sync"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// gethReplacing returns a client of the test's geth in whose requests some texts are replaced, each by the one after it.
func (n *network) gethReplacing(pairs ...string) *geth.Client {
	return geth.NewClient(n.gethThrough(strings.NewReplacer(pairs...).Replace))
}

// gethThrough returns a socket of the test's geth whose requests pass through a function.
func (n *network) gethThrough(change func(request string) string) string {
	return n.proxyOfGeth(func(client, server net.Conn) {
		go io.Copy(client, server)
		for buffer := make([]byte, 1<<16); ; {
			size, err := client.Read(buffer)
			if err != nil {
				return
			}
			io.WriteString(server, change(string(buffer[:size])))
		}
	})
}

// proxyOfGeth returns a socket whose clients a function connects with the test's geth.
func (n *network) proxyOfGeth(connect func(client, server net.Conn)) string {
	path, listener := n.listen("other.ipc")
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("unix", n.geth)
			if err != nil {
				client.Close()
				continue
			}
			context.AfterFunc(n.Context(), func() { client.Close(); server.Close() })
			go connect(client, server)
		}
	}()
	return path
}

func (n *network) listen(name string) (string, net.Listener) {
	path := rpctest.SocketPath(n.T, name)
	listener, err := net.Listen("unix", path)
	n.must(err)
	n.Cleanup(func() { listener.Close() })
	return path, listener
}

// A slowGeth holds back one request to the test's geth.
type slowGeth struct {
	client         *geth.Client
	isAsking, goOn chan struct{}
}

// newSlowGeth holds back the first request that a function selects. changes has pairs of texts to replace in all requests.
func (n *network) newSlowGeth(selects func(request string) bool, changes ...string) slowGeth {
	s := slowGeth{isAsking: make(chan struct{}), goOn: make(chan struct{})}
	pause := sync.OnceFunc(func() { close(s.isAsking); <-s.goOn })
	s.client = geth.NewClient(n.gethThrough(func(request string) string {
		if selects(request) {
			pause()
		}
		return strings.NewReplacer(changes...).Replace(request)
	}))
	return s
}

// ask sends a request, and calls a function while the port waits for geth. If the port answers without that, the function comes after.
func (s slowGeth) ask(p port, method, params string, meanwhile func()) reply {
	replies := make(chan reply, 1)
	go func() { replies <- p.request(p.n.Context(), method, params) }()
	select {
	case <-s.isAsking:
	case early := <-replies:
		replies <- early
	}
	meanwhile()
	close(s.goOn)
	return (<-replies).noted()
}
