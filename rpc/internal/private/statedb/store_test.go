package statedb

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestStoreWithoutItsManifestIsNotTakenForANewOne(t *testing.T) {
	directory := t.TempDir()
	s, err := OpenStore(directory, nil, SmallCache)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.db.Set([]byte("key"), nil, nil), s.db.Flush(), s.db.Close(), CheckManifest(directory)); err != nil {
		t.Fatal(err)
	}
	markers, _ := filepath.Glob(filepath.Join(directory, "marker.manifest.*"))
	if err := os.Remove(markers[0]); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenStore(directory, nil, SmallCache); err == nil || !strings.Contains(err.Error(), "marker.manifest is missing") {
		t.Fatalf("got %v", err)
	}
}
