package history

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/cryptfs"
)

// added ends the name of an empty file that says that the node was given a history, so that its loss is noticed.
const added = ".added"

// A Store has a node's two files.
type Store struct {
	last            uint64 // block of the old chain; a file may have later ones, which did not move
	public, private part
	adding          sync.Mutex
	suspect         atomic.Pointer[damage] // that a request has met
}

type part struct {
	path      string
	isPrivate bool
	secret    []byte
	loading   sync.Mutex
	loaded    atomic.Pointer[loaded]
}

// loaded has neither a file nor an error if the node was given none. The garbage collector closes a replaced file, as requests
// may still read it.
type loaded struct {
	*file
	err error
}

// Open opens the history in a directory, for an old chain with that last block. The secret, if any, encrypts the private file.
// Damage does not keep a node from starting: requests and probes report it.
func Open(directory string, last uint64, secret []byte) *Store {
	s := &Store{last: last}
	s.public.path = filepath.Join(directory, "public.history")
	s.private.path, s.private.isPrivate, s.private.secret = filepath.Join(directory, "private.history"), true, secret
	for _, p := range []*part{&s.public, &s.private} {
		os.Remove(p.incoming())
		s.load(p)
	}
	return s
}

func (p *part) incoming() string { return p.path + ".partial" }

func (s *Store) load(p *part) *loaded {
	p.loading.Lock()
	defer p.loading.Unlock()
	f, err := s.open(p, p.path)
	if _, unknown := os.Stat(p.path + added); unknown != nil && errors.Is(err, fs.ErrNotExist) {
		err = nil
	} else if unknown != nil {
		os.WriteFile(p.path+added, nil, 0o600) // the next probe tries again
	}
	p.loaded.Store(&loaded{f, err})
	return p.loaded.Load()
}

func (s *Store) open(p *part, path string) (*file, error) {
	source, err := cryptfs.OpenFile(path, p.secret)
	if err != nil {
		return nil, err
	}
	f, err := readFile(source)
	if err == nil && f.isPrivate != p.isPrivate {
		err = errors.New("the public and the private file are mixed up")
	} else if err == nil && f.next() <= s.last {
		err = fmt.Errorf("it lacks the blocks %d to %d, which `export history` adds to an export", f.next(), s.last)
	}
	if err != nil {
		source.Close()
		return nil, err
	}
	return f, nil
}

// A verdict says with which segment a probe goes on: the damaged one, or 0 after the last.
type verdict struct {
	Next   int               `json:"next"`
	Bytes  int64             `json:"bytes"`
	Damage map[string]string `json:"damage"` // by the name of the store
}

// probe opens both files again, and verifies one segment of each.
func (s *Store) probe(number int) verdict {
	if met := s.suspect.Swap(nil); met != nil {
		number = met.segment
	}
	v := verdict{Damage: map[string]string{}}
	for name, p := range map[string]*part{"history": &s.public, "private-history": &s.private} {
		f := *s.load(p)
		if f.file != nil && number < len(f.segments) {
			segment := f.segments[number]
			v.Bytes, f.err = v.Bytes+segment.ItemBytes+segment.IndexBytes, segment.verifyChecksums()
			if number+1 < len(f.segments) {
				v.Next = number + 1
			}
		}
		if f.err != nil {
			v.Damage[name] = f.err.Error()
		}
	}
	if len(v.Damage) > 0 {
		v.Next = number
	}
	return v
}

// An Offer comes with a file.
type Offer struct {
	Hash    string // of the old chain's last block, if the network knows it
	Trusted bool   // the operator has exported the file, so that checksums are enough
	Forced  bool   // a private file replaces the present one, whichever node it names
	Size    uint64 // 0 if it is unknown

	accounts []common.Address // of this node
}

// Added is the result of an offer.
type Added struct {
	Private bool   `json:"private"`
	Changed bool   `json:"changed"`
	Block   uint64 `json:"block"`
	Hash    string `json:"block_hash"`
}

// Receive takes files until the listener is closed. A client sends a line with an [Offer], and then the file. So a private
// history reaches a sealed node's disk only encrypted.
func (p *Past) Receive(ctx context.Context, listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil { // such as a shortage of file descriptors, which passes
			time.Sleep(time.Second)
			continue
		}
		go func() {
			defer conn.Close()
			input := bufio.NewReader(conn)
			report(conn, func(progress Progress) (any, error) {
				var offer Offer
				if line, _ := input.ReadSlice('\n'); json.Unmarshal(line, &offer) != nil {
					return nil, errors.New("the request is incomplete")
				}
				if err := p.Geth.Call(ctx, &offer.accounts, "eth_accounts"); err != nil {
					return nil, err
				}
				return p.Add(io.TeeReader(input, &meter{progress, 0, offer.Size}), offer, progress)
			})
			io.Copy(io.Discard, input) // unread data would reset the connection before the client has the answer
		}()
	}
}

// A meter reports the bytes that it is given.
type meter struct {
	progress    Progress
	done, total uint64
}

func (m *meter) Write(p []byte) (int, error) {
	m.done += uint64(len(p))
	m.progress("copying", m.done>>20, m.total>>20)
	return len(p), nil
}

// Add stores a file if it is the history of this chain. It replaces a public one only if that is damaged.
func (s *Store) Add(source io.Reader, offer Offer, progress Progress) (result Added, err error) {
	if result.Private, err = readFirstLine(source); err != nil {
		return result, err
	}
	s.adding.Lock()
	defer s.adding.Unlock()
	p, check := &s.public, s.checkPublic
	if result.Private {
		if p, check = &s.private, s.checkPrivate; s.load(&s.public).file == nil {
			return result, errors.New("the node needs the public history first")
		}
	}
	present := s.load(p)
	isWhole := present.file != nil && present.verifyChecksums(progress) == nil
	if !isWhole || result.Private {
		defer os.Remove(p.incoming())
		f, err := s.store(p, io.MultiReader(strings.NewReader(firstLine(p.isPrivate)), source), progress)
		if err == nil {
			result.Changed = !isWhole || !slices.EqualFunc(f.segments, present.segments, func(a, b *segment) bool { return a.outline == b.outline })
			err = check(f, offer, progress)
		}
		if err == nil && result.Private && result.Changed {
			err = checkOwner(f, offer, isWhole)
		}
		if err == nil {
			err = cmp.Or(os.Rename(p.incoming(), p.path), s.load(p).err, syncDirectory(filepath.Dir(p.path)))
		}
		if err != nil {
			return result, err
		}
	}
	result.Block = s.last
	result.Hash, err = s.public.loaded.Load().hashOf(s.last)
	return result, err
}

func (s *Store) store(p *part, source io.Reader, progress Progress) (*file, error) {
	if err := cryptfs.WriteFile(p.incoming(), p.secret, source); err != nil {
		return nil, err
	}
	f, err := s.open(p, p.incoming())
	if err != nil {
		return nil, err
	}
	return f, f.verifyChecksums(progress)
}

func (s *Store) checkPublic(f *file, offer Offer, progress Progress) error {
	hash, err := f.hashOf(s.last)
	if err == nil && offer.Hash != "" && hash != offer.Hash {
		err = fmt.Errorf("it is of another chain: its block %d is %s, and this network continues %s", s.last, hash, offer.Hash)
	}
	a := audit{progress: func(block uint64) { progress("checking the old blocks", block, f.next()) }}
	for i := 0; i < len(f.segments) && err == nil && !offer.Trusted; i++ {
		err = a.segment(f.segments[i])
	}
	return err
}

// checkOwner keeps out another node's private file, with which this node would silently lack its own logs. A member that has
// moved without its accounts forces its file.
func checkOwner(f *file, offer Offer, replaces bool) error {
	if offer.Forced {
		return nil
	}
	isOwn, err := f.isFrom(offer.accounts)
	if err == nil && replaces && !isOwn {
		err = errors.New("the node has another private history")
	}
	if err != nil {
		return fmt.Errorf("%w; if the file is this node's own, give it to `quorumkit history add FILE --trust`", err)
	}
	return nil
}

// checkPrivate compares the last header of each segment with the public file. No root covers private receipts.
func (s *Store) checkPrivate(f *file, _ Offer, _ Progress) error {
	for _, segment := range f.segments[:f.segmentOf(s.last).number+1] {
		block, hash := segment.Last, segment.LastHash.Hex()
		var err error
		if block > s.last {
			err = segment.scan(0, startOf(s.last+1), func(i item) bool {
				if i.at.kind() == header {
					block, hash = i.at.block(), gjson.Get(i.json, "hash").Str
				}
				return true
			})
		}
		if err != nil || block > s.last {
			return err
		}
		if public, err := s.public.loaded.Load().hashOf(block); public != hash {
			return cmp.Or(err, fmt.Errorf("it is of another chain than the public history: block %d differs", block))
		}
	}
	return nil
}

func (f *file) hashOf(block uint64) (string, error) {
	found, err := f.get(startOf(block))
	return gjson.Get(found, "hash").Str, err
}

func (f *file) verifyChecksums(progress Progress) error {
	for _, s := range f.segments {
		progress("verifying checksums", s.first, f.next())
		if err := s.verifyChecksums(); err != nil {
			return err
		}
	}
	return nil
}

func syncDirectory(path string) error {
	directory, err := vfs.Default.OpenDir(path)
	if err != nil {
		return err
	}
	return errors.Join(directory.Sync(), directory.Close())
}
