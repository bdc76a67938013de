package auth

import (
	"cmp"
	"crypto/subtle"
	"errors"
	"net/http"
	"slices"
	"strings"
)

// QueryParameter is the parameter of a URL that carries a key, for tools that can send no header.
const QueryParameter = "key"

var (
	errNoKey = errors.New("this node requires an API key: send it as a Bearer token, as the password of Basic authentication, " +
		"or in the URL as ?key=KEY")
	errUnknownKey = errors.New("this node does not know the API key: a key belongs to one node, and may have been removed")
)

// An Authenticator identifies the clients of HTTP requests.
type Authenticator struct {
	// OperatorKey is the key of Quorumkit's own commands, which has no restrictions.
	OperatorKey string
	// Keys are the node's API keys, or nil if every client is allowed everything.
	Keys *KeyFile
	// Tokens checks the tokens of an identity provider, or is nil.
	Tokens *TokenVerifier
}

// IsOperator reports whether a request has the operator's key.
func (a *Authenticator) IsOperator(r *http.Request) bool {
	return a != nil && slices.ContainsFunc(credentials(r), a.isOperatorKey)
}

func (a *Authenticator) isOperatorKey(secret string) bool {
	return subtle.ConstantTimeCompare([]byte(secret), []byte(a.OperatorKey)) == 1
}

// Authenticate returns the key of a request's first valid credential: a reverse proxy may pass its own Authorization header on,
// next to the client's key in the URL. Its errors never quote a credential.
func (a *Authenticator) Authenticate(r *http.Request) (key *Key, err error) {
	if a == nil || a.Keys == nil {
		return nil, nil
	}
	err = errNoKey
	for _, secret := range credentials(r) {
		if key, err = a.keyOf(secret); err == nil {
			break
		}
	}
	return key, err
}

func (a *Authenticator) keyOf(secret string) (*Key, error) {
	switch {
	case a.isOperatorKey(secret):
		return nil, nil
	case a.Tokens != nil && strings.Count(secret, ".") == 2:
		return a.Tokens.verify(secret)
	}
	if key := a.Keys.find(secret); key != nil {
		return key, nil
	}
	return nil, errUnknownKey
}

// credentials returns the keys or tokens in a request's header and URL, in this order. None of them is empty.
func credentials(r *http.Request) []string {
	var inHeader, inURL string
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		inHeader = strings.TrimSpace(token)
	} else if user, password, ok := r.BasicAuth(); ok {
		inHeader = cmp.Or(password, user) // as in http://KEY@host
	}
	if r.URL.RawQuery != "" {
		inURL = r.URL.Query().Get(QueryParameter)
	}
	return slices.DeleteFunc([]string{inHeader, inURL}, func(secret string) bool { return secret == "" })
}
