package cryptfs

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

func open(directory string, secret []byte) (*pebble.DB, error) {
	os.MkdirAll(directory, 0o700)
	files, err := ForDirectory(directory, secret)
	if err != nil {
		return nil, err
	}
	return pebble.Open(directory, &pebble.Options{FS: files, MemTableSize: 64 << 10, Logger: quiet{pebble.DefaultLogger}})
}

type quiet struct{ pebble.Logger }

func (quiet) Infof(string, ...any) {}

func entry(i int) []byte { return fmt.Appendf(nil, "plain text %d", i*7919) }

// add writes entries, of which the last stay in the write-ahead log.
func add(t *testing.T, directory string, secret []byte, from, to int) {
	db, err := open(directory, secret)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for i := range to {
		if i >= from {
			db.Set(entry(i), entry(i), pebble.NoSync)
		} else if value, closer, err := db.Get(entry(i)); err != nil || !bytes.Equal(value, entry(i)) {
			t.Fatal(i, err)
		} else {
			closer.Close()
		}
	}
}

func filesInClear(directory string) (found []string) {
	filepath.WalkDir(directory, func(path string, _ fs.DirEntry, _ error) error {
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte("plain text")) {
			found = append(found, path)
		}
		return nil
	})
	return found
}

func TestDatabaseIsEncryptedAndKeepsItsContent(t *testing.T) {
	directory, secret := t.TempDir(), []byte("secret")
	below := filepath.Join(directory, "import")
	add(t, directory, nil, 0, 5000)
	add(t, below, nil, 0, 10)
	if len(filesInClear(directory)) < 3 {
		t.Fatal("the search finds too little:", filesInClear(directory))
	}
	add(t, directory, secret, 5000, 20_000)
	os.Remove(filepath.Join(directory, mark)) // as after a crash while the files were encrypted
	add(t, directory, secret, 20_000, 20_010)
	add(t, directory, secret, 20_010, 20_010)
	if found := filesInClear(directory); found != nil {
		t.Error(found)
	}
	add(t, below, secret, 10, 10)

	for expected, other := range map[string][]byte{"key is missing": nil, "another key": []byte("other")} {
		if _, err := open(directory, other); !strings.Contains(fmt.Sprint(err), expected) {
			t.Error(expected, err)
		}
	}
}
