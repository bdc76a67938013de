package rpctest

import (
	"flag"
	"os"
	"path/filepath"
	"runtime/debug"
	"testing"
	"time"
)

// Patience is the time limit for anything that should succeed. It only ends a test that hangs, so a slow machine never reaches it.
const Patience = 2 * time.Minute

// Eventually waits until a condition is true. It returns false if that takes longer than Patience.
func Eventually(isSo func() bool) bool {
	deadline := time.Now().Add(Patience)
	for pause := time.Millisecond; !isSo(); pause = min(2*pause, 20*time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(pause)
	}
	return true
}

// SocketPath returns a path for a unix socket. Such a path is limited to 107 bytes, and t.TempDir contains the test's name.
func SocketPath(t *testing.T, name string) string {
	dir, err := os.MkdirTemp("", "rpc")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return filepath.Join(dir, name)
}

// RunMany runs the tests of a package that starts a geth for each test.
func RunMany(m *testing.M) {
	// These tests mostly wait for timers, so Go's default of one test for each core would leave a small machine idle. m.Run
	// parses the command line afterwards, so -parallel still counts.
	flag.Set("test.parallel", "8")
	// The start of geth's blob pool leaves large buffers as garbage, so the collector would run all the time.
	debug.SetGCPercent(400)
	m.Run()
}
