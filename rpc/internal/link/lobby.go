package link

import (
	"io"
	"net/netip"
	"slices"
	"sync"
)

const lobbySize = 256

// A lobby limits the connections that have proven nothing yet. When it is full, the source with the most of them loses its
// oldest. So strangers cannot keep a member out by holding connections, even if a balancer gives all the same address.
type lobby struct {
	mu      sync.Mutex
	waiting []visitor // the oldest first
	counts  map[netip.Prefix]int
}

type visitor struct {
	source netip.Prefix
	conn   io.Closer
}

// enter adds a connection, and returns the function that takes it out, which may be called more than once.
func (l *lobby) enter(address netip.Addr, conn io.Closer) (leave func()) {
	source, _ := address.Prefix(min(address.BitLen(), 64)) // one machine may have a whole IPv6 network
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.counts == nil {
		l.counts = map[netip.Prefix]int{}
	}
	if len(l.waiting) == lobbySize {
		oldest := slices.MaxFunc(l.waiting, func(a, b visitor) int { return l.counts[a.source] - l.counts[b.source] })
		oldest.conn.Close()
		l.remove(oldest)
	}
	v := visitor{source, conn}
	l.waiting = append(l.waiting, v)
	l.counts[source]++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.remove(v)
	}
}

func (l *lobby) remove(v visitor) {
	if i := slices.Index(l.waiting, v); i >= 0 {
		l.waiting = slices.Delete(l.waiting, i, i+1)
		if l.counts[v.source]--; l.counts[v.source] == 0 {
			delete(l.counts, v.source)
		}
	}
}
