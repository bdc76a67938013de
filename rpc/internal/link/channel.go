package link

import (
	"cmp"
	"context"
	"io"
	"net"
	"sync"
	"time"

	"github.com/libp2p/go-yamux/v5"
)

// Each client has a channel with the name of its service, so that a bulk copy or a lost packet of one does not delay the votes
// of the other. All other services speak HTTP, and share the third channel.
const (
	consensusChannel = "bft"
	executionChannel = "p2p"
	httpChannel      = "http"
)

// limits has the most streams that a member may open in a connection, and the most bytes that each may have in flight.
var limits = map[string]struct{ streams, window uint32 }{
	consensusChannel: {8, 4 << 20},
	executionChannel: {8, 4 << 20},
	httpChannel:      {64, 1 << 20},
}

func channelOf(service string) string {
	if _, isClient := limits[service]; isClient {
		return service
	}
	return httpChannel
}

const (
	pingInterval   = 5 * time.Second // shorter than the idle timeouts of proxies and balancers
	firstDialPause = 100 * time.Millisecond
	maxDialPause   = 5 * time.Second
)

type direction int

const (
	outgoing direction = iota
	incoming
)

// A channel has the TLS connections to one member for one kind of traffic. Each end dials if the other listens, and either
// connection carries streams both ways. So the two need not agree on who dials, and each notices if its own way is blocked.
type channel struct {
	name   string
	peer   *peer
	needed chan struct{} // ends the pause before the next dial

	mu       sync.Mutex
	sessions [2]*yamux.Session // by direction
	revision int64             // of the credential of the incoming session
	reason   string            // why the last dial failed
	changed  chan struct{}     // closed and replaced at each update
}

func newChannel(name string, p *peer) *channel {
	return &channel{name: name, peer: p, needed: make(chan struct{}, 1), changed: make(chan struct{})}
}

func (c *channel) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	sessions, reason := c.sessions, c.reason
	change()
	close(c.changed)
	c.changed = make(chan struct{})
	if sessions != c.sessions || reason != c.reason {
		signal(c.peer.link.changed)
	}
}

// state returns the session for new streams, if there is one. It prefers the one to the address that the member has signed.
func (c *channel) state() (session *yamux.Session, reason string, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.sessions[outgoing], c.sessions[incoming]), c.reason, c.changed
}

func (c *channel) hasLaterThan(revision int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sessions[incoming] != nil && c.revision > revision
}

// keepDialled keeps an outgoing connection for as long as the peer is one.
func (c *channel) keepDialled() {
	p := c.peer
	for pause := firstDialPause; p.ctx.Err() == nil; pause = min(2*pause, maxDialPause) {
		if conn, err := p.link.identity.Load().dial(p.ctx, p.Peer, c.name); err != nil {
			c.update(func() { c.reason = err.Error() })
		} else {
			c.carry(conn, outgoing, 0)
			pause = firstDialPause
		}
		time.Sleep(firstDialPause)
		select {
		case <-p.ctx.Done():
		case <-c.needed:
		case <-time.After(pause - firstDialPause):
		}
	}
}

// carry serves the streams of a proven connection until it ends. It replaces an earlier connection of the same direction.
func (c *channel) carry(conn net.Conn, way direction, revision int64) {
	config, limit, start := yamux.DefaultConfig(), limits[c.name], yamux.Client
	config.KeepAliveInterval, config.LogOutput, config.ReadBufSize = pingInterval, io.Discard, 0 // TLS has a buffer
	// A window that had to grow would cost the first large block several round trips.
	config.MaxIncomingStreams, config.InitialStreamWindowSize, config.MaxStreamWindowSize = limit.streams, limit.window, limit.window
	if way == incoming {
		start = yamux.Server
		signal(c.needed) // the member is back
	}
	session, err := start(conn, config, nil)
	if err != nil {
		panic(err) // only the constants above can be wrong
	}
	defer session.Close()
	defer context.AfterFunc(c.peer.ctx, func() { session.Close() })()
	c.update(func() {
		if earlier := c.sessions[way]; earlier != nil {
			go earlier.Close()
		}
		if c.sessions[way] = session; way == incoming {
			c.revision = revision
		} else {
			c.reason = ""
		}
	})
	defer c.update(func() {
		if c.sessions[way] == session {
			c.sessions[way] = nil
		}
	})
	for {
		stream, err := session.AcceptStream()
		if err != nil {
			return
		}
		go c.peer.deliver(stream, c.name)
	}
}

// await returns a session as soon as there is one; or nil after the timeout. A client takes long to dial again, so it waits for
// all of that time. An HTTP request only waits for the result of one dial.
func (c *channel) await(timeout time.Duration) *yamux.Session {
	ctx, cancel := context.WithTimeout(c.peer.ctx, timeout)
	defer cancel()
	session, _, changed := c.state()
	if session == nil {
		signal(c.needed)
	}
	for waits := true; session == nil && waits; waits = c.name != httpChannel {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			session, _, changed = c.state()
		}
	}
	return session
}
