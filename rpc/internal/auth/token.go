package auth

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

const (
	maxTokenSize    = 16 << 10
	maxCachedTokens = 1024
)

// algorithms are asymmetric, so that the provider's public key cannot serve as a shared secret.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// A Provider describes an identity provider and its tokens. The name of a claim can be a path, such as realm_access.roles.
type Provider struct {
	Issuer    string
	KeySetURL string
	CAFile    string // the authorities that KeySetURL's certificate must come from; empty for those of the system

	Audience      string
	AudienceClaim string
	ScopeClaims   []string
	ScopePrefix   string // comes before the name of a right in a scope
}

// CheckCAFile returns an error if the provider has a file of authorities that cannot be used.
func (p Provider) CheckCAFile() error {
	_, err := newHTTPClient(p.CAFile)
	return err
}

// A TokenVerifier checks the JWTs of an identity provider.
type TokenVerifier struct {
	provider Provider
	keySet   keySet
	verified *lru.Cache[[sha256.Size]byte, *Key]
	now      func() time.Time
}

// NewTokenVerifier returns a verifier. It fetches the provider's keys for the first token.
func NewTokenVerifier(provider Provider) *TokenVerifier {
	return &TokenVerifier{
		provider: provider, keySet: keySet{url: provider.KeySetURL, caFile: provider.CAFile},
		verified: lru.NewCache[[sha256.Size]byte, *Key](maxCachedTokens), now: time.Now,
	}
}

// Run keeps the provider's keys up to date until ctx is done. The tokens of a withdrawn key are then refused, and their
// WebSockets close.
func (v *TokenVerifier) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(minFetchInterval):
			v.refreshIfDue()
		}
	}
}

func (v *TokenVerifier) refreshIfDue() {
	if now := v.now(); v.keySet.isDue(now) {
		v.keySet.refresh(now) // logs its errors
	}
}

func (v *TokenVerifier) verify(text string) (*Key, error) {
	if len(text) > maxTokenSize {
		return nil, fmt.Errorf("the token has more than %d bytes", maxTokenSize)
	}
	hash, now := sha256.Sum256([]byte(text)), v.now()
	if key, ok := v.verified.Get(hash); ok && now.Before(key.expires) && key.valid.Err() == nil {
		return key, nil
	}
	key, err := v.parse(text, now)
	if err != nil {
		return nil, fmt.Errorf("the token is not accepted: %w", err)
	}
	v.verified.Add(hash, key)
	return key, nil
}

func (v *TokenVerifier) parse(text string, now time.Time) (*Key, error) {
	token, err := jwt.ParseSigned(text, algorithms)
	if err != nil {
		return nil, errors.New("it is no JWT with an RSA, ECDSA or EdDSA signature")
	}
	signer, err := v.signerOf(token)
	if err != nil { // the provider may have a new key
		if v.keySet.refresh(now) != nil {
			return nil, fmt.Errorf("%w, and the provider's keys cannot be fetched: see the node's log", err)
		}
		if signer, err = v.signerOf(token); err != nil {
			return nil, err
		}
	}
	var standard jwt.Claims
	var claims map[string]any
	if token.UnsafeClaimsWithoutVerification(&standard, &claims) != nil { // signerOf has verified them
		return nil, errors.New("its claims are invalid")
	}
	p := &v.provider
	switch {
	case standard.Issuer != p.Issuer:
		return nil, fmt.Errorf("its issuer (iss) must be %s", p.Issuer)
	case !slices.Contains(texts(claims, p.AudienceClaim), p.Audience):
		return nil, fmt.Errorf("its audience (%s) must be %s", p.AudienceClaim, p.Audience)
	case standard.Expiry == nil || !now.Before(standard.Expiry.Time()):
		return nil, errors.New("it has expired, or has no expiry (exp)")
	case standard.Validate(jwt.Expected{Time: now}) != nil:
		return nil, errors.New("it is not valid yet")
	}
	var scopes []string
	for _, name := range p.ScopeClaims {
		scopes = append(scopes, strings.Fields(strings.Join(texts(claims, name), " "))...)
	}
	key := &Key{Name: "jwt:" + standard.Subject, valid: signer.valid, expires: standard.Expiry.Time(), provider: p}
	for _, right := range allRights {
		if slices.Contains(scopes, p.ScopePrefix+string(right)) {
			key.rights = append(key.rights, right)
		}
	}
	return key, nil
}

// signerOf returns the known key that has signed a token.
func (v *TokenVerifier) signerOf(token *jwt.JSONWebToken) (*signingKey, error) {
	candidates := v.keySet.candidates(token.Headers[0])
	for _, key := range candidates {
		if token.Claims(key.Key) == nil {
			return key, nil
		}
	}
	if len(candidates) == 0 {
		return nil, errors.New("the identity provider has no signing key with its key ID (kid) and algorithm")
	}
	return nil, errors.New("its signature is invalid")
}

// texts returns the text of a claim, or the texts in its list. A dot in the path separates nested claims, or is part of a name,
// as in https://bank.example/roles.
func texts(claims map[string]any, path string) (found []string) {
	switch claim := claims[path].(type) {
	case string:
		return []string{claim}
	case []any:
		for _, item := range claim {
			if text, ok := item.(string); ok {
				found = append(found, text)
			}
		}
		return found
	}
	for name, claim := range claims {
		inner, isObject := claim.(map[string]any)
		if rest, ok := strings.CutPrefix(path, name+"."); ok && isObject {
			found = append(found, texts(inner, rest)...)
		}
	}
	return found
}
