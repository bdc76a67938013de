package logindex

import (
	"context"
	"fmt"
	"math/big"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

type fakeChain struct {
	headers []*types.Header
	logs    map[common.Hash][]*types.Log
	reads   int // of logs
}

func (c *fakeChain) add(gas uint64, logs ...*types.Log) {
	header := &types.Header{Number: big.NewInt(int64(len(c.headers))), GasUsed: gas}
	header.Bloom = types.CreateBloom(&types.Receipt{Logs: logs})
	if len(c.headers) > 0 {
		header.ParentHash = c.headers[len(c.headers)-1].Hash()
	} else {
		c.logs = map[common.Hash][]*types.Log{}
	}
	c.headers = append(c.headers, header)
	c.logs[header.Hash()] = logs
}

func (c *fakeChain) addEmpty(count int) {
	for range count {
		c.add(0)
	}
}

func (c *fakeChain) all() Range { return Range{0, uint64(len(c.headers) - 1)} }

func (c *fakeChain) Head(context.Context) (uint64, error) { return c.all().To, nil }

func (c *fakeChain) Headers(_ context.Context, blocks Range) ([]*types.Header, error) {
	if blocks.To > c.all().To {
		return nil, fmt.Errorf("no block %d", blocks.To)
	}
	return c.headers[blocks.From : blocks.To+1], nil
}

func (c *fakeChain) Logs(_ context.Context, block common.Hash) ([]*types.Log, error) {
	c.reads++
	return c.logs[block], nil
}

var alice, bob = common.Address{1}, common.Address{2}

// chainWithLog returns 100 blocks, of which one has a log of alice.
func chainWithLog(block int) *fakeChain {
	chain := new(fakeChain)
	chain.addEmpty(block)
	chain.add(1, &types.Log{Address: alice})
	chain.addEmpty(99 - block)
	return chain
}

func openIndexed(t *testing.T, directory string, chain Chain) *Index {
	t.Helper()
	x, err := Open(directory, chain)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if !x.closed {
			x.Close()
		}
	})
	catchUp(t, x)
	return x
}

func catchUp(t *testing.T, x *Index) {
	t.Helper()
	if err := x.catchUp(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func expectSearch(t *testing.T, x *Index, blocks Range, address common.Address, want ...Range) {
	t.Helper()
	if got := x.Search(t.Context(), blocks, []common.Address{address}, nil); !slices.Equal(got, want) {
		t.Errorf("Search(%v, %x) = %v, want %v", blocks, address[0], got, want)
	}
}

func TestSearchAgreesWithReadingEveryBlock(t *testing.T) {
	random := rand.New(rand.NewSource(1))
	address := func() common.Address { return common.Address{byte(random.Intn(6))} }
	topic := func() common.Hash { return common.Hash{byte(random.Intn(4))} }
	chain := new(fakeChain)
	for range 100 {
		chain.addEmpty(random.Intn(30))
		log := &types.Log{Address: address()}
		for range random.Intn(4) {
			log.Topics = append(log.Topics, topic())
		}
		chain.add(1, log)
	}
	x := openIndexed(t, t.TempDir(), chain)
	for range 300 {
		var addresses []common.Address
		for range random.Intn(3) {
			addresses = append(addresses, address())
		}
		topics := make([][]common.Hash, random.Intn(3))
		for position := range topics {
			for range random.Intn(3) {
				topics[position] = append(topics[position], topic())
			}
		}
		from := random.Intn(len(chain.headers))
		blocks := Range{uint64(from), uint64(from + random.Intn(len(chain.headers)-from))}
		var want []Range
		for number := blocks.From; number <= blocks.To; number++ {
			for _, log := range chain.logs[chain.headers[number].Hash()] {
				matches := len(addresses) == 0 || slices.Contains(addresses, log.Address)
				for position, anyOf := range topics {
					found := position < len(log.Topics) && slices.Contains(anyOf, log.Topics[position])
					matches = matches && (len(anyOf) == 0 || found)
				}
				if matches {
					want = extend(want, Range{number, number})
				}
			}
		}
		if got := x.Search(t.Context(), blocks, addresses, topics); !slices.Equal(got, want) {
			t.Fatalf("Search(%v, %v, %v) = %v, want %v", blocks, addresses, topics, got, want)
		}
	}
}

func TestNewAndVeryLargeBlocksAreAlwaysIncluded(t *testing.T) {
	chain := chainWithLog(20)
	chain.add(maxIndexedGas+1, &types.Log{Address: alice})
	chain.addEmpty(49)
	x := openIndexed(t, t.TempDir(), chain)
	chain.addEmpty(5)
	expectSearch(t, x, chain.all(), alice, Range{20, 20}, Range{100, 100}, Range{150, 154})
	expectSearch(t, x, chain.all(), bob, Range{100, 100}, Range{150, 154})
	if chain.reads != 1 {
		t.Errorf("read the logs of %d blocks, want 1", chain.reads)
	}
}

func TestIndexIsKeptOverRestartAndLostBlocks(t *testing.T) {
	directory, chain := t.TempDir(), chainWithLog(20)
	openIndexed(t, directory, chain).Close()
	whole := chain.headers
	chain.headers = whole[:50]
	x := openIndexed(t, directory, chain)
	chain.headers = whole
	catchUp(t, x)
	expectSearch(t, x, chain.all(), alice, Range{20, 20})
	if chain.reads != 1 {
		t.Errorf("read the logs of %d blocks, want 1", chain.reads)
	}
}

func TestIndexOfOtherBlocksIsNotUsedAndIsRebuilt(t *testing.T) {
	chain := chainWithLog(20)
	x := openIndexed(t, t.TempDir(), chain)
	*chain = *chainWithLog(70)
	expectSearch(t, x, chain.all(), alice, chain.all())
	chain.addEmpty(1)
	catchUp(t, x)
	expectSearch(t, x, chain.all(), alice, Range{70, 70})

	chain.addEmpty(2 * maxLostBlocks)
	catchUp(t, x)
	*chain = *chainWithLog(40)
	catchUp(t, x)
	expectSearch(t, x, chain.all(), alice, Range{40, 40})
}

func TestDamagedIndexIsRebuilt(t *testing.T) {
	for _, pattern := range []string{"*.sst", "MANIFEST*"} {
		directory, chain := t.TempDir(), chainWithLog(20)
		openIndexed(t, directory, chain).Close()
		files, _ := filepath.Glob(filepath.Join(directory, pattern))
		if len(files) == 0 {
			t.Fatalf("no file %s", pattern)
		}
		for _, file := range files {
			content, _ := os.ReadFile(file)
			clear(content[:len(content)/2])
			os.WriteFile(file, content, 0o600)
		}
		expectSearch(t, openIndexed(t, directory, chain), chain.all(), alice, Range{20, 20})
	}
}
