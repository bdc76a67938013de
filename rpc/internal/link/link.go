// Package link carries all traffic between members through one port with TLS 1.3.
//
// Each other member has a loopback address here, with a port for each of its services. A connection to such a port becomes a
// stream inside a TLS connection to that member's link, which passes it to the service. So the clients need no change.
//
// The link holds no key of the node, and reads no file. The node program tells it the members.
package link

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// reportInterval is the longest time between two reports. The node program restarts a link that stops reporting.
const reportInterval = 2 * time.Second

// A Link connects one node to the other members.
type Link struct {
	ctx      context.Context
	identity atomic.Pointer[identity]
	changed  chan struct{}
	lobby    lobby

	mu       sync.Mutex
	listener net.Listener
	listens  string
	peers    map[string]*peer // by node key
	serial   int
	err      error
}

// New returns a link that does nothing until it has a configuration, and ends with ctx.
func New(ctx context.Context) *Link {
	return &Link{ctx: ctx, changed: make(chan struct{}, 1), peers: map[string]*peer{}}
}

// Run runs `quorumkit-rpc link SOCKET`. It reads configurations from the node program's socket, and writes reports to it, both
// as lines of JSON. It ends when that connection does, as it would no longer hear of an expulsion.
func Run(ctx context.Context, args []string) error {
	if len(args) != 1 {
		return errors.New("usage: quorumkit-rpc link SOCKET")
	}
	control, err := net.Dial("unix", args[0])
	if err != nil {
		return err
	}
	defer control.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	configs := make(chan Config)
	go func() {
		defer cancel()
		readConfigs(control, configs)
	}()
	l, reports, tick := New(ctx), json.NewEncoder(control), time.Tick(reportInterval)
	var config Config
	for {
		select {
		case <-ctx.Done():
			return nil
		case config = <-configs:
			err = l.Apply(config)
		case <-tick:
			if err != nil { // a port may have become free
				err = l.Apply(config)
			}
		case <-l.changed:
		}
		if err := reports.Encode(l.Status()); err != nil {
			return err
		}
	}
}

func readConfigs(from io.Reader, configs chan<- Config) {
	for decoder := json.NewDecoder(from); ; {
		var config Config
		if decoder.Decode(&config) != nil {
			return
		}
		configs <- config
	}
}

// Apply puts as much of a configuration into effect as it can. It cuts the connections of members that have left or changed,
// and keeps all others.
func (l *Link) Apply(config Config) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.identity.Load()
	own, err := newIdentity(config, before)
	if own != nil {
		l.identity.Store(own)
	}
	for key, p := range l.peers {
		if own == nil || !own.continues(before) || !slices.Contains(config.Peers, p.Peer) {
			p.close()
			delete(l.peers, key)
		}
	}
	if own != nil {
		err = errors.Join(err, l.addPeers(config), l.listen(config.Listen))
	}
	l.serial, l.err = config.Serial, err
	return err
}

func (l *Link) addPeers(config Config) (failure error) {
	for _, each := range config.Peers {
		if l.peers[each.Key] != nil {
			continue
		}
		if p, err := startPeer(l, each, config.Services); err != nil {
			failure = err
		} else {
			l.peers[each.Key] = p
		}
	}
	return failure
}

// Status describes the connections.
func (l *Link) Status() Status {
	l.mu.Lock()
	defer l.mu.Unlock()
	status := Status{Serial: l.serial, Peers: map[string]PeerStatus{}}
	if l.err != nil {
		status.Error = l.err.Error()
	}
	for _, p := range l.peers {
		status.Peers[p.Name] = p.status()
	}
	return status
}

func (l *Link) peerWithKey(key string) *peer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.peers[key]
}

// signal wakes the reader of a channel that has room for one value.
func signal(events chan struct{}) {
	select {
	case events <- struct{}{}:
	default:
	}
}
