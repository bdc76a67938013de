// Package cryptfs encrypts the files of a Pebble database, so that a stolen disk shows neither its keys nor its values.
//
// A file has a header with a random IV, and then its content in AES-256-CTR, as in CockroachDB. Pebble only appends to its
// files, so no part of a key stream is used twice. Pebble's own checksums find damage; nothing here finds deliberate changes.
package cryptfs

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	magic      = "QKcrypt1"
	HeaderSize = 32 // the magic, 8 bytes that identify the key, and the IV
	// mark is the file that shows that no file of a directory is in the clear. `quorumkit keys` reads it too.
	mark = "ENCRYPTED"
)

// hasData matches the names of Pebble's files that contain keys or values.
var hasData = regexp.MustCompile(`^(\d+\.(sst|log|blob)|MANIFEST-\d+)$`)

// ForDirectory returns the file system for the database in a directory. It first encrypts the files that are still in the clear,
// also those of databases below the directory. Without a secret it returns the plain file system.
func ForDirectory(directory string, secret []byte) (vfs.FS, error) {
	_, err := os.Stat(filepath.Join(directory, mark))
	isEncrypted := err == nil
	if secret == nil {
		if isEncrypted {
			return nil, fmt.Errorf("%s is encrypted, and its key is missing: restore the key, or have the private state built again", directory)
		}
		return vfs.Default, nil
	}
	c := withSecret(secret)
	if isEncrypted {
		return c, nil
	}
	err = filepath.WalkDir(directory+"/", func(path string, entry fs.DirEntry, err error) error { // the slash follows a link
		if err != nil || !hasData.MatchString(entry.Name()) {
			return err
		}
		return c.encrypt(path)
	})
	if err != nil {
		return nil, err
	}
	return c, os.WriteFile(filepath.Join(directory, mark), nil, 0o600)
}

type cryptFS struct {
	vfs.FS
	block  cipher.Block
	prefix []byte // of each header
}

func withSecret(secret []byte) *cryptFS {
	key := sha256.Sum256(secret)
	block, _ := aes.NewCipher(key[:])
	id := sha256.Sum256(key[:])
	return &cryptFS{FS: vfs.Default, block: block, prefix: append([]byte(magic), id[:8]...)}
}

// encrypt replaces a file that is in the clear, in one step.
func (c *cryptFS) encrypt(path string) error {
	source, err := c.Open(path)
	if err != nil {
		return err
	}
	defer source.Close()
	if _, done := source.(*file); done {
		return nil
	}
	if err := write(c, path+".encrypting", source); err != nil {
		return err
	}
	directory, err := c.OpenDir(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(c.Rename(path+".encrypting", path), directory.Sync(), directory.Close())
}

func (c *cryptFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	plain, err := c.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	f := &file{File: plain, block: c.block}
	rand.Read(f.iv[:])
	if _, err := plain.Write(slices.Concat(c.prefix, f.iv[:])); err != nil {
		return nil, errors.Join(err, plain.Close())
	}
	return f, nil
}

// Open opens a file without a header as it is: an older file without data, or one that a crash left empty.
func (c *cryptFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	plain, err := c.FS.Open(name, options...)
	if err != nil {
		return nil, err
	}
	var header [HeaderSize]byte
	if _, err := plain.ReadAt(header[:], 0); err != nil && err != io.EOF {
		return nil, errors.Join(err, plain.Close())
	} else if err == io.EOF || !bytes.HasPrefix(header[:], []byte(magic)) {
		return plain, nil
	}
	if !bytes.HasPrefix(header[:], c.prefix) {
		plain.Close()
		return nil, fmt.Errorf("%s is encrypted with another key: restore that key, or have the private state built again", name)
	}
	return &file{File: plain, block: c.block, iv: [aes.BlockSize]byte(header[len(c.prefix):])}, nil
}

// ReuseForWrite creates a new file, as writing over an old one would use its key stream again.
func (c *cryptFS) ReuseForWrite(oldName, newName string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := c.Remove(oldName); err != nil {
		return nil, err
	}
	return c.Create(newName, category)
}

func (c *cryptFS) OpenReadWrite(name string, _ vfs.DiskWriteCategory, _ ...vfs.OpenOption) (vfs.File, error) {
	return nil, fmt.Errorf("%s: %w", name, errors.ErrUnsupported)
}

func (c *cryptFS) Stat(name string) (vfs.FileInfo, error) {
	info, err := c.FS.Stat(name)
	if err != nil || info.IsDir() {
		return info, err
	}
	opened, err := c.Open(name)
	if err != nil {
		return nil, err
	}
	defer opened.Close()
	return opened.Stat()
}

func (c *cryptFS) Unwrap() vfs.FS { return c.FS }

// A file is read or written, not both.
type file struct {
	vfs.File
	block  cipher.Block
	iv     [aes.BlockSize]byte
	offset int64 // of Read and Write
}

// apply encrypts or decrypts the part of the content that begins at an offset.
func (f *file) apply(to, from []byte, offset int64) {
	counter := f.iv
	low := binary.BigEndian.Uint64(counter[8:])
	sum := low + uint64(offset/aes.BlockSize)
	binary.BigEndian.PutUint64(counter[8:], sum)
	if sum < low {
		binary.BigEndian.PutUint64(counter[:8], binary.BigEndian.Uint64(counter[:8])+1)
	}
	stream := cipher.NewCTR(f.block, counter[:])
	skipped := make([]byte, offset%aes.BlockSize)
	stream.XORKeyStream(skipped, skipped)
	stream.XORKeyStream(to, from)
}

func (f *file) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(p, HeaderSize+offset)
	f.apply(p[:n], p[:n], offset)
	return n, err
}

func (f *file) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.offset)
	f.offset += int64(n)
	if n > 0 && err == io.EOF {
		err = nil
	}
	return n, err
}

func (f *file) Write(p []byte) (int, error) {
	encrypted := make([]byte, len(p))
	f.apply(encrypted, p, f.offset)
	n, err := f.File.Write(encrypted)
	f.offset += int64(n)
	return n, err
}

func (f *file) WriteAt([]byte, int64) (int, error) { return 0, errors.ErrUnsupported }

func (f *file) SyncTo(length int64) (bool, error) { return f.File.SyncTo(HeaderSize + length) }

func (f *file) Stat() (vfs.FileInfo, error) {
	info, err := f.File.Stat()
	return contentInfo{info}, err
}

type contentInfo struct{ vfs.FileInfo }

func (i contentInfo) Size() int64 { return i.FileInfo.Size() - HeaderSize }
