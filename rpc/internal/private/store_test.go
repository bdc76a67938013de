package private

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
)

func TestStoreWithoutItsManifestIsNotTakenForANewOne(t *testing.T) {
	directory := t.TempDir()
	s, err := statedb.OpenStore(directory, nil, statedb.SmallCache)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.Db.Set([]byte("key"), nil, nil), s.Db.Flush(), s.Db.Close(), statedb.CheckManifest(directory)); err != nil {
		t.Fatal(err)
	}
	markers, _ := filepath.Glob(filepath.Join(directory, "marker.manifest.*"))
	if err := os.Remove(markers[0]); err != nil {
		t.Fatal(err)
	}
	if _, err := ledger.OpenLedger(directory, nil); err == nil || !strings.Contains(err.Error(), "marker.manifest is missing") {
		t.Fatalf("got %v", err)
	}
}
