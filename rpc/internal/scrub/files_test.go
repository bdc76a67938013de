package scrub

import (
	"bytes"
	"crypto/sha512"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"quorumkit.invalid/rpc/internal/cryptfs"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// fill leaves one table, and a log of several blocks.
func fill(put func(key []byte), flush func()) {
	for i := range 2000 {
		key := sha512.Sum512([]byte{byte(i), byte(i >> 8)})
		put(key[:1+i%64])
		if i == 500 {
			flush()
		}
	}
}

func findsDamageIn(t *testing.T, secret []byte, patterns ...string) {
	for _, pattern := range patterns {
		paths := must(filepath.Glob(pattern))
		f := file{path: paths[len(paths)-1], secret: secret}
		content := must(os.ReadFile(f.path))
		f.written = int64(len(content))
		if damage := must(f.damage(t.Context())); damage != "" {
			t.Errorf("%s is whole, but: %s", f.path, damage)
		}
		clear(content[len(content)/2:][:16])
		os.WriteFile(f.path, content, 0o600)
		if must(f.damage(t.Context())) == "" {
			t.Errorf("the damage in %s was not found", f.path)
		}
	}
}

func TestFilesOfPebble(t *testing.T) {
	for _, secret := range [][]byte{nil, []byte("secret")} {
		t.Chdir(t.TempDir())
		db := must(pebble.Open(".", &pebble.Options{FS: must(cryptfs.ForDirectory(".", secret))}))
		fill(func(key []byte) { db.Set(key, key, pebble.NoSync) }, func() { db.Flush() })
		db.Set([]byte("last"), nil, pebble.Sync)
		findsDamageIn(t, secret, "*.sst", "*.log", "MANIFEST-*")
		db.Close()
	}
}

func TestClosedLogAndLaterFormatAreNoDamage(t *testing.T) {
	t.Chdir(t.TempDir())
	db := must(pebble.Open(".", nil))
	fill(func(key []byte) { db.Set(key, key, pebble.NoSync) }, func() {})
	db.Close()
	content := must(os.ReadFile(must(filepath.Glob("*.log"))[0]))
	if err := checkLog(bytes.NewReader(content)); err != nil {
		t.Error("a closed log:", err)
	}
	if content[logBlock+6] = 13; checkLog(bytes.NewReader(content)) == nil {
		t.Error("an unknown type amid known ones was accepted")
	}
	if content[6] = 13; checkLog(bytes.NewReader(content)) != nil {
		t.Error("a later format was called damaged")
	}
}

func TestFilesOfLevelDB(t *testing.T) {
	t.Chdir(t.TempDir())
	db := must(leveldb.OpenFile(".", nil))
	fill(func(key []byte) { db.Put(key, key, nil) }, func() { db.CompactRange(util.Range{}) })
	db.Close()
	findsDamageIn(t, nil, "*.ldb", "*.log", "MANIFEST-*")
}

func TestOnlyFilesOfTheNodeAreRead(t *testing.T) {
	if _, err := (file{path: "../other/000001.log"}).damage(t.Context()); err == nil {
		t.Error("a path outside the node was accepted")
	}
}
