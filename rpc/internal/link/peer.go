package link

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/libp2p/go-yamux/v5"
)

const (
	// clientHold is how long a client's connection waits for the link. geth gives up after 5 s, and dials again only after 35 s.
	clientHold = 3500 * time.Millisecond
	// httpHold is shorter than the callers' timeouts, so that they get the reason.
	httpHold = time.Second
	// headStart lets one of two waiting clients connect first. If both did so at once, each could drop what the other keeps.
	headStart = time.Second
)

// A peer has the loopback ports of another member, and the connections to it.
type peer struct {
	Peer
	link      *Link
	ctx       context.Context
	cancel    context.CancelFunc
	listeners []net.Listener
	channels  map[string]*channel
}

func startPeer(l *Link, member Peer, services map[string]Service) (*peer, error) {
	p := &peer{Peer: member, link: l, channels: map[string]*channel{}}
	p.ctx, p.cancel = context.WithCancel(l.ctx)
	for name := range limits {
		p.channels[name] = newChannel(name, p)
	}
	for name, service := range services {
		listener, err := net.Listen("tcp", net.JoinHostPort(p.Loopback, fmt.Sprint(service.Port)))
		if err != nil {
			p.close()
			return nil, fmt.Errorf("the link cannot open the local port %d for %s: %s", service.Port, p.Name, causeOf(err))
		}
		p.listeners = append(p.listeners, listener)
		go serve(p.ctx, listener, func(conn *net.TCPConn) { p.forward(conn, name) })
	}
	if p.Address != "" {
		for _, c := range p.channels {
			go c.keepDialled()
		}
	}
	return p, nil
}

// close cuts all connections. The ports are free when it returns.
func (p *peer) close() {
	for _, listener := range p.listeners {
		listener.Close()
	}
	p.cancel()
}

func (p *peer) status() PeerStatus {
	status := PeerStatus{Connected: true}
	for _, name := range []string{consensusChannel, executionChannel, httpChannel} {
		session, reason, _ := p.channels[name].state()
		status = PeerStatus{Connected: status.Connected && session != nil, Reason: cmp.Or(status.Reason, reason)}
	}
	return status
}

// forward passes a connection from one of this node's programs to the member's service.
func (p *peer) forward(local *net.TCPConn, service string) {
	c := p.channels[channelOf(service)]
	session, _, _ := c.state()
	if session == nil && c.name == httpChannel {
		if session = c.await(httpHold); session == nil {
			_, reason, _ := c.state()
			answerHTTP(local, http.StatusBadGateway, fmt.Sprintf("this node's link cannot reach %s: %s", p.Name, cmp.Or(reason, "it is not connected")))
		}
	} else if session == nil {
		if session = c.await(clientHold); session != nil && p.Key < p.link.identity.Load().credential.NodeKey {
			time.Sleep(headStart)
		}
	}
	if session == nil {
		return
	}
	stream, err := session.OpenStream(p.ctx)
	if err != nil {
		return
	}
	defer stream.Close()
	if writeMessage(stream, opening{service}) == nil {
		splice(local, stream)
	}
}

// deliver passes one of the member's streams to this node's service.
func (p *peer) deliver(stream *yamux.Stream, channel string) {
	defer stream.Close()
	var request opening
	stream.SetDeadline(time.Now().Add(handshakeTimeout))
	if readMessage(stream, &request) != nil || channelOf(request.Service) != channel {
		return
	}
	stream.SetDeadline(time.Time{})
	if local, err := p.dialService(request.Service); err == nil {
		splice(stream, local)
	} else if channel == httpChannel {
		answerHTTP(stream, http.StatusBadGateway, "its link is connected, but this service of its node does not run")
	}
}

// dialService connects to one of this node's services from the member's loopback address, as the services' limits go by address.
func (p *peer) dialService(name string) (duplex, error) {
	own := p.link.identity.Load()
	service, exists := own.Services[name]
	if exists && service.Address == own.Exchange {
		return own.dialExchange(p.Host)
	}
	address, err := netip.ParseAddrPort(service.Address)
	if err != nil {
		return nil, err
	}
	var source *net.TCPAddr
	if address.Addr().Is4() {
		source = &net.TCPAddr{IP: net.ParseIP(p.Loopback)}
	}
	return net.DialTCP("tcp", source, net.TCPAddrFromAddrPort(address))
}
