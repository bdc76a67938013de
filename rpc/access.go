package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"os"
	"time"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/server"
)

// reloadInterval is how often the files of API keys and of the certificate are checked for changes.
const reloadInterval = time.Second

// accessOptions are the flags for authentication, TLS and reverse proxies.
type accessOptions struct {
	keyFile, tlsCert, tlsKey string
	provider                 auth.Provider
	pathPrefixes             []string
}

func (o *accessOptions) define(f *flag.FlagSet) {
	f.StringVar(&o.keyFile, "api-keys", "", "the file of API keys; requires a key or token of every client")
	f.StringVar(&o.provider.Issuer, "jwt-issuer", "", "the issuer of accepted tokens")
	f.StringVar(&o.provider.Audience, "jwt-audience", "", "the audience of accepted tokens")
	f.StringVar(&o.provider.AudienceClaim, "jwt-audience-claim", "aud", "the claim with a token's audience")
	f.Func("jwt-scope-claim", "a claim with a token's scopes; can be repeated", appendTo(&o.provider.ScopeClaims))
	f.StringVar(&o.provider.ScopePrefix, "jwt-scope-prefix", "", "the text before the name of a right in a scope")
	f.StringVar(&o.provider.KeySetURL, "jwks-url", "", "the URL of the issuer's keys")
	f.StringVar(&o.provider.CAFile, "jwks-ca", "", "the PEM file of the authorities for that URL, in place of the system's")
	f.Func("path-prefix", "a path that a reverse proxy puts before the port's own; can be repeated", appendTo(&o.pathPrefixes))
	f.StringVar(&o.tlsCert, "tls-cert", "", "the PEM file of the certificate chain; requires TLS of every client")
	f.StringVar(&o.tlsKey, "tls-key", "", "the PEM file of the certificate's private key")
}

func appendTo(list *[]string) func(string) error {
	return func(value string) error {
		*list = append(*list, value)
		return nil
	}
}

// setUpAccess configures authentication and TLS, and reloads their files until ctx is done. It adds the methods for the owner's
// socket to the table.
func setUpAccess(ctx context.Context, o accessOptions, config *server.Config, table *methods.Table) (err error) {
	config.PathPrefixes = o.pathPrefixes
	if o.keyFile == "" && o.tlsCert == "" {
		return nil
	}
	// Containers share a key with the dashboard and `helm test`. Otherwise the key exists only in this process.
	config.Auth = &auth.Authenticator{OperatorKey: os.Getenv("QUORUMKIT_OPERATOR_API_KEY")}
	if config.Auth.OperatorKey == "" {
		config.Auth.OperatorKey = rand.Text()
	}
	table.Add("quorumkit_operatorKey", methods.Method{Route: methods.Constant(config.Auth.OperatorKey)})

	var reloads []func() error
	if o.keyFile != "" {
		keys := auth.NewKeyFile(o.keyFile)
		config.Auth.Keys, reloads = keys, append(reloads, keys.Reload)
		table.Add("quorumkit_reloadApiKeys", methods.Method{Route: func(*jsonrpc.Request) (methods.Handler, error) {
			return func(context.Context) (any, error) { return true, keys.Reload() }, nil
		}})
	}
	if o.provider.Issuer != "" {
		if err := o.provider.CheckCAFile(); err != nil {
			return fmt.Errorf("rpc.jwt.ca: %w", err)
		}
		config.Auth.Tokens = auth.NewTokenVerifier(o.provider)
		go config.Auth.Tokens.Run(ctx)
	}
	if o.tlsCert != "" {
		if config.Certificate, err = server.LoadCertificate(o.tlsCert, o.tlsKey); err != nil {
			return err
		}
		reloads = append(reloads, config.Certificate.Reload)
		table.Add("quorumkit_certificate", methods.Method{Route: func(req *jsonrpc.Request) (methods.Handler, error) {
			return methods.Constant(config.Certificate.Status())(req)
		}})
	}
	reloadAll := func() {
		for _, reload := range reloads {
			if err := reload(); err != nil {
				fmt.Printf("ERROR %v\n", err)
			}
		}
	}
	reloadAll()
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(reloadInterval):
				reloadAll()
			}
		}
	}()
	return nil
}
