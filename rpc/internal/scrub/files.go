package scrub

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math/bits"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/table"

	"quorumkit.invalid/rpc/internal/cryptfs"
)

// A file is a finished table of Pebble or LevelDB, or one of their logs or manifests, of which so many bytes are written.
type file struct {
	path    string
	written int64
	secret  []byte
}

// damage verifies the file's checksums. It returns "" if they are right, or if the database has dropped the file meanwhile.
func (f file) damage(ctx context.Context) (string, error) {
	if !filepath.IsLocal(f.path) {
		return "", errors.New("not a file of this node")
	}
	files, err := vfs.Default, error(nil)
	if f.secret != nil {
		if files, err = cryptfs.ForDirectory(filepath.Dir(f.path), f.secret); err != nil {
			return "", err
		}
		f.written -= cryptfs.HeaderSize
	}
	opened, err := files.Open(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if errors.As(err, new(*fs.PathError)) { // such as a shortage of file descriptors
		return "", err
	} else if err != nil {
		return err.Error(), nil
	}
	defer opened.Close()
	switch filepath.Ext(f.path) {
	case ".sst":
		err = checkPebbleTable(ctx, opened)
	case ".ldb":
		err = checkLevelTable(opened, f.written)
	default:
		err = checkLog(io.NewSectionReader(opened, 0, f.written))
	}
	if err == nil || strings.Contains(err.Error(), "unsupported pebble format") { // of a later geth
		return "", nil
	}
	return err.Error(), ctx.Err()
}

func checkPebbleTable(ctx context.Context, f vfs.File) error {
	readable, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return err
	}
	reader, err := sstable.NewReader(ctx, readable, sstable.ReaderOptions{})
	if err != nil {
		return err
	}
	defer reader.Close()
	return reader.ValidateBlockChecksums()
}

func checkLevelTable(f io.ReaderAt, size int64) error {
	reader, err := table.NewReader(f, size, storage.FileDesc{}, nil, nil, &opt.Options{Strict: opt.StrictAll})
	if err != nil {
		return err
	}
	entries := reader.NewIterator(nil, nil)
	defer entries.Release()
	for entries.Next() {
	}
	return entries.Error()
}

// A log has blocks of chunks. A chunk's header has its checksum, length and type (Pebble's record/record.go).
const logBlock, minHeader, maxHeader = 32 << 10, 7, 19

var (
	headerSizes = []int{0, 7, 7, 7, 7, 11, 11, 11, 11, 19, 19, 19, 19} // by type
	castagnoli  = crc32.MakeTable(crc32.Castagnoli)
)

// Pebble ends a log with a header without a checksum, before it closes the file (emitEOFTrailer in record/log_writer.go).
var trailer = []byte{0, 0, 0, 0, 0, 0, 5}

const (
	trailerSize = 11
	maxKind     = 32 // each format has taken the next four types
)

// checkLog does not use the databases' own readers, which take damage for the end of the log.
func checkLog(log io.Reader) error {
	buffer := make([]byte, logBlock)
	for offset := 0; ; offset += logBlock {
		n, err := io.ReadFull(log, buffer)
		if err == io.EOF {
			return nil
		} else if err != nil && err != io.ErrUnexpectedEOF {
			return err
		}
		for at := 0; at+minHeader <= n; {
			chunk := buffer[at:n]
			kind := int(chunk[6])
			if kind == 0 && logBlock-at < maxHeader { // padding
				break
			} else if offset+at == 0 && kind >= len(headerSizes) && kind < maxKind { // a later geth writes all chunks so
				return nil
			} else if len(chunk) == trailerSize && bytes.HasPrefix(chunk, trailer) {
				break
			} else if kind == 0 || kind >= len(headerSizes) {
				return fmt.Errorf("no entry at byte %d", offset+at)
			}
			size := headerSizes[kind] + int(binary.LittleEndian.Uint16(chunk[4:]))
			if size > len(chunk) && at+size <= logBlock { // it is being written
				return nil
			}
			if size > len(chunk) || bits.RotateLeft32(crc32.Checksum(chunk[6:size], castagnoli), 17)+0xa282ead8 != binary.LittleEndian.Uint32(chunk) {
				return fmt.Errorf("wrong checksum at byte %d", offset+at)
			}
			at += size
		}
	}
}
