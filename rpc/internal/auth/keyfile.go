package auth

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/time/rate"
)

const keyFileFormat = 1

// A KeyFile holds the API keys of a file that `quorumkit api-key` writes. The file has only their SHA-256 hashes; a key is 256
// random bits, so a slow hash would protect nothing.
type KeyFile struct {
	path string
	keys atomic.Pointer[map[[sha256.Size]byte]*storedKey]

	mu      sync.Mutex // serialises Reload
	content []byte
}

type storedKey struct {
	Key
	rate   int
	revoke context.CancelFunc
}

// NewKeyFile returns the keys of the file at path. It has none until Reload is called.
func NewKeyFile(path string) *KeyFile {
	f := &KeyFile{path: path}
	f.keys.Store(&map[[sha256.Size]byte]*storedKey{})
	return f
}

func (f *KeyFile) find(secret string) *Key {
	if stored := (*f.keys.Load())[sha256.Sum256([]byte(secret))]; stored != nil {
		return &stored.Key
	}
	return nil
}

// Reload reads the file if it has changed, and revokes the keys that were removed or changed. If the file cannot be read, all
// keys are revoked. The error is returned once for each content of the file.
func (f *KeyFile) Reload() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	content, err := os.ReadFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		content, err = fmt.Appendf(nil, `{"format":%d}`, keyFileFormat), nil
	}
	if err != nil {
		content = []byte(err.Error())
	}
	if f.content != nil && bytes.Equal(content, f.content) {
		return nil
	}
	f.content = content

	previous := *f.keys.Load()
	var keys map[[sha256.Size]byte]*storedKey
	if err == nil {
		keys, err = parseKeys(content)
	}
	for hash, key := range keys {
		if old := previous[hash]; old != nil && old.Name == key.Name && old.rate == key.rate && slices.Equal(old.rights, key.rights) {
			keys[hash] = old // its connections stay open
		}
	}
	f.keys.Store(&keys)
	for hash, old := range previous {
		if keys[hash] != old {
			old.revoke()
		}
	}
	if err != nil {
		return fmt.Errorf("%s: %w; no API key is accepted", f.path, err)
	}
	return nil
}

func parseKeys(content []byte) (map[[sha256.Size]byte]*storedKey, error) {
	var file struct {
		Format int
		Keys   []struct {
			Name, SHA256 string
			Rights       []Right
			Rate         int
		}
	}
	if err := json.Unmarshal(content, &file); err != nil {
		return nil, err
	}
	if file.Format != keyFileFormat {
		return nil, fmt.Errorf("format %d is unknown", file.Format)
	}
	keys := map[[sha256.Size]byte]*storedKey{}
	for _, entry := range file.Keys {
		hash, err := hex.DecodeString(entry.SHA256)
		if err != nil || len(hash) != sha256.Size {
			return nil, fmt.Errorf("key %q has no SHA-256 hash", entry.Name)
		}
		key := &storedKey{Key: Key{Name: entry.Name, rights: entry.Rights}, rate: entry.Rate}
		key.valid, key.revoke = context.WithCancel(context.Background())
		if entry.Rate > 0 {
			key.limiter = rate.NewLimiter(rate.Limit(entry.Rate), entry.Rate)
		}
		keys[[sha256.Size]byte(hash)] = key
	}
	return keys, nil
}
