package cryptfs

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// OpenFile opens a file that is no part of a database. With a secret, it first encrypts the file if that is in the clear.
func OpenFile(path string, secret []byte) (vfs.File, error) {
	if secret != nil {
		c := withSecret(secret)
		if err := c.encrypt(path); err != nil {
			return nil, err
		}
		return c.Open(path)
	}
	f, err := vfs.Default.Open(path)
	if start := make([]byte, len(magic)); err == nil {
		if f.ReadAt(start, 0); string(start) == magic {
			return nil, errors.Join(fmt.Errorf("%s is encrypted, and its key is missing", path), f.Close())
		}
	}
	return f, err
}

// WriteFile writes such a file, which only its owner can read.
func WriteFile(path string, secret []byte, content io.Reader) error {
	if secret == nil {
		return write(vfs.Default, path, content)
	}
	return write(withSecret(secret), path, content)
}

func write(files vfs.FS, path string, content io.Reader) error {
	target, err := files.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if err = os.Chmod(path, 0o600); err == nil {
		_, err = io.Copy(target, content)
	}
	return errors.Join(err, target.Sync(), target.Close())
}
