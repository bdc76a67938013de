package auth

import (
	"crypto/subtle"
	"errors"
	"net/http"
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
	return a != nil && a.isOperatorKey(credential(r))
}

func (a *Authenticator) isOperatorKey(secret string) bool {
	return secret != "" && subtle.ConstantTimeCompare([]byte(secret), []byte(a.OperatorKey)) == 1
}

// Authenticate returns the key of a request. Its errors never quote the credential.
func (a *Authenticator) Authenticate(r *http.Request) (*Key, error) {
	if a == nil || a.Keys == nil {
		return nil, nil
	}
	secret := credential(r)
	switch {
	case secret == "":
		return nil, errNoKey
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

// credential returns the key or token in a request.
func credential(r *http.Request) string {
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return strings.TrimSpace(token)
	}
	if user, password, ok := r.BasicAuth(); ok {
		if password == "" {
			return user // as in http://KEY@host
		}
		return password
	}
	if r.URL.RawQuery == "" {
		return ""
	}
	return r.URL.Query().Get(QueryParameter)
}
