package history

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/klauspost/compress/snappy"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// maxOpenings is how often a database is opened for one block. A running node replaces its files meanwhile.
const maxOpenings = 5

// A database reads receipts from the files of a GoQuorum node, which may be running. It neither locks nor writes them.
type database struct {
	directory string // the node's --datadir

	mu sync.Mutex
	db *leveldb.DB // as it was when it was opened
}

func (d *database) chainData() string { return filepath.Join(d.directory, "geth", "chaindata") }

func (d *database) exists() bool {
	_, err := os.Stat(filepath.Join(d.chainData(), "CURRENT"))
	return d.directory != "" && !errors.Is(err, fs.ErrNotExist)
}

// receipts returns the receipts of a block as the node has stored them (GoQuorum's core/rawdb/schema.go).
func (d *database) receipts(number uint64, hash common.Hash) (stored []byte, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	key := append(binary.BigEndian.AppendUint64([]byte("r"), number), hash[:]...)
	for range maxOpenings {
		if stored, err = d.frozen(number); err == nil {
			return stored, nil
		}
		if d.db == nil {
			if d.db, err = leveldb.Open(unlocked{storage.NewMemStorage(), d.chainData()}, &opt.Options{ReadOnly: true}); err != nil {
				continue
			}
		}
		if stored, err = d.db.Get(key, nil); err == nil {
			return stored, nil
		}
		d.close()
	}
	if errors.Is(err, leveldb.ErrNotFound) {
		err = errors.New("it lacks that block; a copy must be newer, and the node's ancient blocks must be in its folder ancient")
	}
	return nil, fmt.Errorf("%s: %w", d.chainData(), err)
}

func (d *database) close() {
	if d.db != nil {
		d.db.Close()
		d.db = nil
	}
}

// frozen reads from the files to which a node moves old blocks. An entry of their index has the number of a file, and the offset
// at which an item ends there (core/rawdb/freezer_table.go).
func (d *database) frozen(number uint64) ([]byte, error) {
	const entrySize = 6
	read := func(name string, offset int64, size uint32) ([]byte, error) {
		f, err := os.Open(filepath.Join(d.chainData(), "ancient", name))
		if err != nil {
			return nil, err
		}
		defer f.Close()
		content := make([]byte, size)
		_, err = f.ReadAt(content, offset)
		return content, err
	}
	entries, err := read("receipts.cidx", int64(number)*entrySize, 2*entrySize)
	if err != nil {
		return nil, err
	}
	file, start, end := binary.BigEndian.Uint16(entries[entrySize:]), binary.BigEndian.Uint32(entries[2:]), binary.BigEndian.Uint32(entries[entrySize+2:])
	if file != binary.BigEndian.Uint16(entries) {
		start = 0
	}
	compressed, err := read(fmt.Sprintf("receipts.%04d.cdat", file), int64(start), max(start, end)-start)
	if err != nil {
		return nil, err
	}
	return snappy.Decode(nil, compressed)
}

// unlocked gives LevelDB the files of a directory to read. All else, such as the lock, goes to a storage in memory.
type unlocked struct {
	storage.Storage
	directory string
}

var fileTypes = map[string]storage.FileType{".log": storage.TypeJournal, ".ldb": storage.TypeTable}

func (u unlocked) GetMeta() (storage.FileDesc, error) {
	manifest := storage.FileDesc{Type: storage.TypeManifest}
	current, err := os.ReadFile(filepath.Join(u.directory, "CURRENT"))
	if err == nil {
		_, err = fmt.Sscanf(string(current), "MANIFEST-%d", &manifest.Num)
	}
	return manifest, err
}

func (u unlocked) List(wanted storage.FileType) (files []storage.FileDesc, _ error) {
	entries, err := os.ReadDir(u.directory)
	for _, entry := range entries {
		extension := filepath.Ext(entry.Name())
		if number, err := strconv.ParseInt(strings.TrimSuffix(entry.Name(), extension), 10, 64); err == nil && fileTypes[extension]&wanted != 0 {
			files = append(files, storage.FileDesc{Type: fileTypes[extension], Num: number})
		}
	}
	return files, err
}

func (u unlocked) Open(file storage.FileDesc) (storage.Reader, error) {
	return os.Open(filepath.Join(u.directory, file.String()))
}
