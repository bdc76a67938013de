// Package linefile stores pending transactions as lines, of which a later one replaces an earlier one.
//
// Appended lines are not synced: they survive the end of all processes, but a power failure can take those of the last seconds.
package linefile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// maxGrowth is how much a file may grow beyond twice its content before it is written anew.
const maxGrowth = 16 << 20

// A File takes lines once [File.Rewrite] has succeeded. It is not safe for concurrent use.
type File struct {
	Path string
	// Content writes all lines that still count.
	Content func(io.Writer)

	out           *os.File
	buffer        bytes.Buffer
	size, content int // content is the size when it was last written anew
	rewrittenAt   time.Time
	err           error
}

// Write adds text with the next flush. It never fails, as a file that lacks lines is written anew.
func (f *File) Write(text []byte) (int, error) {
	if f.out != nil && f.err == nil {
		f.buffer.Write(text)
	}
	return len(text), nil
}

// Flush writes the added lines with one call.
func (f *File) Flush() error {
	if f.buffer.Len() > 0 {
		n, err := f.out.Write(f.buffer.Bytes())
		if err == nil {
			f.size += n
		} else { // the lines that did fit must not count at the next start
			f.out.Truncate(int64(f.size))
		}
		f.buffer.Reset()
		f.setError(err)
	}
	return f.err
}

// Err returns an error while lines are missing in the file.
func (f *File) Err() error { return f.err }

// Close closes the file. A later flush fails.
func (f *File) Close() error { return f.out.Close() }

func (f *File) setError(err error) {
	if err != nil && f.err == nil {
		fmt.Printf("WARN pending transactions cannot be stored, so new ones are refused: %v\n", err)
	}
	f.err = err
}

// Rewrite replaces the file with its present content, in one step.
func (f *File) Rewrite() (err error) {
	defer func() { f.setError(err) }()
	f.rewrittenAt = time.Now()
	if err := os.MkdirAll(filepath.Dir(f.Path), 0o700); err != nil {
		return err
	}
	out, err := os.OpenFile(f.Path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriter(out)
	f.Content(buffered)
	if err = errors.Join(buffered.Flush(), out.Sync()); err == nil { // or a power cut could leave an empty file
		err = os.Rename(out.Name(), f.Path)
	}
	if err != nil {
		out.Close()
		os.Remove(out.Name())
		return err
	}
	size, _ := out.Seek(0, io.SeekCurrent)
	f.Close()
	f.buffer.Reset()
	f.out, f.size, f.content = out, int(size), int(size)
	return nil
}

// Tidy flushes the file, and writes it anew after a failure or if most of it is obsolete. It does so sooner if nothing is pending.
func (f *File) Tidy(isIdle bool) {
	isDue := isIdle && f.size > 2*f.content && time.Since(f.rewrittenAt) > 10*time.Second
	if f.Flush() != nil || isDue || f.size > 2*f.content+maxGrowth {
		f.Rewrite()
	}
}

// Each reads the lines of a file, which may be missing.
func Each(path string, read func(line []byte)) error {
	text, err := os.ReadFile(path)
	for line := range bytes.Lines(text) {
		read(line)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
