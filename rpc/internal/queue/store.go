package queue

import (
	"bytes"
	"cmp"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/crypto/chacha20poly1305"

	"quorumkit.invalid/rpc/internal/linefile"
)

// Each line of the file is a [Tx] in JSON, encrypted with XChaCha20-Poly1305, and then written in Base64 after its nonce. A line
// with only a hash removes that transaction.
//
// The transactions are as secret as payloads. A sealed node derives the key from that of its private state, and any other node has
// it in a file that only its owner can read.
const (
	fileName    = "queue"
	keyFileName = "queue.secret"
)

type store struct {
	linefile.File
	cipher cipher.AEAD
	newKey *linefile.File // the file of a key that is not on the disk yet
}

func cipherFor(secret []byte) cipher.AEAD {
	key := sha256.Sum256(append([]byte("quorumkit-queue-1"), secret...))
	c, _ := chacha20poly1305.NewX(key[:]) // the length is right
	return c
}

func (s *store) add(tx Tx) { s.writeLine(s, tx) }

func (s *store) writeLine(out io.Writer, tx Tx) {
	text, _ := json.Marshal(tx)
	nonce := make([]byte, s.cipher.NonceSize())
	rand.Read(nonce)
	out.Write(append(base64.StdEncoding.AppendEncode(nil, s.cipher.Seal(nonce, nonce, text, nil)), '\n')) // the writer keeps the error
}

func readLine(line []byte, ciphers ...cipher.AEAD) (tx Tx, ok bool) {
	sealed, _ := base64.StdEncoding.AppendDecode(nil, line)
	for _, c := range ciphers {
		if size := c.NonceSize(); len(sealed) > size {
			if text, err := c.Open(nil, sealed[:size], sealed[size:], nil); err == nil {
				return tx, json.Unmarshal(text, &tx) == nil
			}
		}
	}
	return tx, false
}

// Err returns an error while a restart would lose transactions.
func (s *store) Err() error {
	if s.newKey != nil {
		return cmp.Or(s.newKey.Err(), s.File.Err())
	}
	return s.File.Err()
}

// tidy writes what the disk lacks. A node with a full disk still starts, and takes transactions once there is room.
func (s *store) tidy(isIdle bool) {
	if s.newKey != nil && s.newKey.Rewrite() == nil {
		s.newKey.Close()
		s.newKey = nil
	}
	s.Tidy(isIdle)
}

// load reads the file, and writes it anew with the present key.
func (q *Queue) load(settings Settings) error {
	s, keyPath := &q.store, filepath.Join(settings.Directory, keyFileName)
	own, err := os.ReadFile(keyPath)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	secret := settings.Secret
	if secret == nil {
		secret = own
	}
	if len(secret) == 0 {
		secret = []byte(rand.Text())
		s.newKey = &linefile.File{Path: keyPath, Content: func(out io.Writer) { out.Write(secret) }}
	}
	s.Path, s.Content, s.cipher = filepath.Join(settings.Directory, fileName), q.writeAll, cipherFor(secret)
	ciphers, damaged := []cipher.AEAD{s.cipher}, 0
	if len(own) > 0 { // the node may have been sealed since
		ciphers = append(ciphers, cipherFor(own))
	}
	if err := linefile.Each(s.Path, func(line []byte) {
		if tx, ok := readLine(line, ciphers...); ok {
			q.restore(tx)
		} else if bytes.HasSuffix(line, []byte("\n")) { // a crash can cut off the last line
			damaged++
		}
	}); err != nil {
		return err
	}
	for _, l := range q.lanes {
		l.movedAt = time.Time{} // reading the file has moved nothing
	}
	if damaged > 0 {
		fmt.Printf("WARN %d records in %s are damaged, or their key is lost: private transactions that have no receipt must be sent again\n",
			damaged, s.Path)
	}
	if s.Rewrite() == nil && settings.Secret != nil {
		os.Remove(keyPath)
	}
	s.tidy(false)
	return nil
}

func (q *Queue) restore(tx Tx) {
	if known := q.items[tx.Hash]; known != nil {
		q.remove(known)
	}
	if tx.Dropped != "" {
		q.dropped.Add(tx.Hash, tx)
	} else if tx.ChainID != 0 {
		q.put(&item{Tx: tx, isPromised: true})
	}
}

func (q *Queue) writeAll(out io.Writer) {
	for _, hash := range q.dropped.Keys() {
		tx, _ := q.dropped.Peek(hash)
		q.store.writeLine(out, tx)
	}
	for _, it := range q.items {
		q.store.writeLine(out, it.Tx)
	}
}
