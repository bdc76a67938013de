package auth

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

const (
	// scopePrefix comes before the name of a right in a token's scopes.
	scopePrefix = "quorumkit:"

	maxTokenSize    = 16 << 10
	maxKeySetSize   = 1 << 20
	maxCachedTokens = 1024
	fetchTimeout    = 5 * time.Second
	// minFetchInterval keeps tokens with unknown key IDs from flooding the identity provider.
	minFetchInterval = 10 * time.Second
	// maxKeySetAge is how long the provider's keys, and the tokens that they signed, are trusted before they are checked again.
	maxKeySetAge = 5 * time.Minute
)

// algorithms are asymmetric, so that the provider's public key cannot serve as a shared secret.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// A TokenVerifier checks JWTs against the key set (JWKS) of an identity provider.
type TokenVerifier struct {
	issuer, audience, keySetURL string
	verified                    *lru.Cache[[sha256.Size]byte, verifiedToken]

	mu        sync.Mutex
	keySet    jose.JSONWebKeySet
	fetchedAt time.Time // of the last attempt
	fetchErr  error
}

type verifiedToken struct {
	key *Key
	at  time.Time
}

// NewTokenVerifier returns a verifier for tokens with this issuer and audience.
func NewTokenVerifier(issuer, audience, keySetURL string) *TokenVerifier {
	return &TokenVerifier{
		issuer: issuer, audience: audience, keySetURL: keySetURL,
		verified: lru.NewCache[[sha256.Size]byte, verifiedToken](maxCachedTokens),
	}
}

func (v *TokenVerifier) verify(text string) (*Key, error) {
	if len(text) > maxTokenSize {
		return nil, fmt.Errorf("the token has more than %d bytes", maxTokenSize)
	}
	hash, now := sha256.Sum256([]byte(text)), time.Now()
	if cached, ok := v.verified.Get(hash); ok && now.Before(cached.key.expires) && now.Sub(cached.at) < maxKeySetAge {
		return cached.key, nil
	}
	key, err := v.parse(text, now)
	if err != nil {
		return nil, fmt.Errorf("the token is not accepted: %w", err)
	}
	v.verified.Add(hash, verifiedToken{key, now})
	return key, nil
}

func (v *TokenVerifier) parse(text string, now time.Time) (*Key, error) {
	token, err := jwt.ParseSigned(text, algorithms)
	if err != nil {
		return nil, errors.New("it is no JWT with an RSA, ECDSA or EdDSA signature")
	}
	publicKey, err := v.signingKey(token.Headers[0].KeyID, now)
	if err != nil {
		return nil, err
	}
	var claims jwt.Claims
	var scopes struct { // providers use either name, with a list or with words
		Scope any `json:"scope"`
		Scp   any `json:"scp"`
	}
	if token.Claims(publicKey, &claims, &scopes) != nil {
		return nil, errors.New("its signature or its claims are invalid")
	}
	switch {
	case claims.Issuer != v.issuer:
		return nil, fmt.Errorf("its issuer (iss) must be %s", v.issuer)
	case !claims.Audience.Contains(v.audience):
		return nil, fmt.Errorf("its audience (aud) must be %s", v.audience)
	case claims.Expiry == nil || !now.Before(claims.Expiry.Time()):
		return nil, errors.New("it has expired, or has no expiry (exp)")
	case claims.Validate(jwt.Expected{Time: now}) != nil:
		return nil, errors.New("it is not valid yet")
	}
	key := &Key{Name: "jwt:" + claims.Subject, expires: claims.Expiry.Time()}
	granted := append(words(scopes.Scope), words(scopes.Scp)...)
	for _, right := range allRights {
		if slices.Contains(granted, scopePrefix+string(right)) {
			key.rights = append(key.rights, right)
		}
	}
	return key, nil
}

// words returns the items of a list, or the words of a string.
func words(claim any) (found []string) {
	switch claim := claim.(type) {
	case string:
		return strings.Fields(claim)
	case []any:
		for _, item := range claim {
			if word, ok := item.(string); ok {
				found = append(found, word)
			}
		}
	}
	return found
}

// signingKey returns the provider's key with that ID. While the provider does not answer, its last keys stay in use.
func (v *TokenVerifier) signingKey(id string, now time.Time) (jose.JSONWebKey, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if age := now.Sub(v.fetchedAt); age > maxKeySetAge || age > minFetchInterval && len(v.keySet.Key(id)) == 0 {
		v.fetchedAt = now
		var keySet jose.JSONWebKeySet
		if v.fetchErr = fetchJSON(v.keySetURL, &keySet); v.fetchErr == nil {
			v.keySet = keySet
		} else {
			fmt.Printf("WARN the identity provider's keys cannot be fetched: %v\n", v.fetchErr)
		}
	}
	if keys := v.keySet.Key(id); len(keys) > 0 {
		return keys[0], nil
	}
	if v.fetchErr != nil {
		return jose.JSONWebKey{}, errors.New("the identity provider's keys cannot be fetched: see the node's log")
	}
	return jose.JSONWebKey{}, errors.New("the identity provider has no key with its key ID (kid)")
}

func fetchJSON(url string, value any) error {
	response, err := (&http.Client{Timeout: fetchTimeout}).Get(url)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, response.Status)
	}
	return json.NewDecoder(io.LimitReader(response.Body, maxKeySetSize)).Decode(value)
}
