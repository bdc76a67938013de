package link

// A Config is all that the link knows. The node program sends a new one whenever something in it changes.
type Config struct {
	// Serial numbers the configurations, so that a Status can say which one is in effect.
	Serial int `json:"serial"`
	// Listen is the address of the port for other members. Without it, the link only dials.
	Listen string `json:"listen"`
	// Exchange is the unix socket of the node's exchange, which also serves callers that prove no node key.
	Exchange string `json:"exchange"`
	// Services are the node's own services, by name.
	Services map[string]Service `json:"services"`
	Peers    []Peer             `json:"peers"`
	// Credential is the node key's signature for the Ed25519 key with this Seed.
	Credential Signed `json:"credential"`
	Seed       []byte `json:"seed"`
	// Certificate has a chain and its key as PEM. Without it, the link makes its own.
	Certificate string `json:"certificate"`
	// Authority has certificates as PEM, one of which must have issued the certificate of every other end.
	Authority string `json:"authority"`
	Proxy     Proxy  `json:"proxy"`
}

// A Service is a server of a node that the other members use.
type Service struct {
	// Address is where this node's server listens: a TCP address, or the same as Config.Exchange.
	Address string `json:"address"`
	// Port stands for the service on each peer's loopback address.
	Port uint16 `json:"port"`
}

// A Peer is another member.
type Peer struct {
	// Name is the member's name in messages and in the Status.
	Name string `json:"name"`
	// Key is its public node key, in hex.
	Key string `json:"key"`
	// Host is the name by which a balancer finds its link, and which an authority must have certified.
	Host string `json:"host"`
	// Address is the host and port to dial. It is empty for a member that does not listen, and dials this one.
	Address string `json:"address"`
	// Loopback is the local IP address that stands for the member.
	Loopback string `json:"loopback"`
}

// A Proxy is an HTTP proxy for all outgoing connections. It has no Address if there is none.
type Proxy struct {
	Address string `json:"address"`
	// Authorization is the value of the header Proxy-Authorization.
	Authorization string `json:"authorization"`
}

// A Status is the link's report to the node program.
type Status struct {
	Serial int `json:"serial"`
	// Error says why a part of the configuration is not in effect.
	Error string                `json:"error"`
	Peers map[string]PeerStatus `json:"peers"`
}

// A PeerStatus describes the connections to one member.
type PeerStatus struct {
	// Connected says whether every channel has a connection, whichever end has dialled it.
	Connected bool `json:"connected"`
	// Reason says why this end's last attempt to dial has failed.
	Reason string `json:"reason"`
}
