package private

import (
	"cmp"
	"crypto/sha512"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/tm"
)

// fakeManager is a transaction manager that gives payloads to the others in the same process.
type fakeManager struct {
	account     *common.Address
	network     *network
	party       string
	socket      string
	payloads    map[string]*tm.Sealed
	arrivals    [][]byte
	digests     []tm.Digest
	posted      int    // number of digests that the executor has sent
	failure     string // what each request for payloads ends in
	always      []string
	former      []string            // keys that the party has replaced
	withheld    []string            // parties that get nothing from this one
	forge       func([]byte) []byte // changes what this one hands over
	asked       int
	version     int               // payload version that the others see; 0 for the latest
	hasLeft     bool              // the party is no member any more
	comparisons map[string]string // progress of the comparison with each party; done by default
	suspects    []string          // parties that the executor has asked to compare with
}

func (n *network) manager(party string) *fakeManager {
	m := &fakeManager{network: n, party: party, socket: filepath.Join(n.TempDir(), "tm.ipc"), payloads: map[string]*tm.Sealed{}}
	listener, err := net.Listen("unix", m.socket)
	if err != nil {
		n.Fatal(err)
	}
	routes := http.NewServeMux()
	route := func(path string, answer func(*http.Request) (any, error)) {
		routes.HandleFunc(path, func(to http.ResponseWriter, request *http.Request) {
			n.Lock()
			found, err := answer(request)
			n.Unlock()
			if err != nil {
				http.Error(to, err.Error(), http.StatusInternalServerError)
				return
			}
			json.NewEncoder(to).Encode(found)
		})
	}
	route("/parties", m.parties)
	route("/compare", func(request *http.Request) (any, error) {
		var asked struct{ Parties []string }
		err := json.NewDecoder(request.Body).Decode(&asked)
		m.suspects = append(m.suspects, asked.Parties...)
		return map[string]any{}, err
	})
	route("/sendmany", m.send)
	route("/sendsignedtx", m.sendSigned)
	route("/sendlabelled", m.sendLabelled)
	route("/receivemany", m.receive)
	route("/arrivals", m.arrived)
	route("POST /digests", m.postDigests)
	route("GET /digests", m.getDigests)
	server := &http.Server{Handler: routes}
	go server.Serve(listener)
	n.Cleanup(func() { server.Close() })
	return m
}

func (m *fakeManager) parties(*http.Request) (any, error) {
	var members []tm.Member
	for _, party := range slices.Sorted(maps.Keys(m.network.managers)) {
		other := m.network.managers[party]
		members = append(members, tm.Member{
			Key: party, IsMember: !other.hasLeft, Version: cmp.Or(other.version, latestVersion), Comparison: m.comparisons[party],
			Account: other.account,
		})
	}
	return map[string]any{
		"keys": []string{m.party}, "former": m.former, "always": m.always, "members": members, "fetched": len(m.arrivals),
	}, nil
}

func (m *fakeManager) send(request *http.Request) (any, error) {
	var sent struct {
		Payloads [][]byte
		From     string
		To       []string
	}
	if err := json.NewDecoder(request.Body).Decode(&sent); err != nil {
		return nil, err
	}
	var hashes [][]byte
	for _, payload := range sent.Payloads {
		hash := sha512.Sum512(payload)
		for _, party := range append(sent.To, m.party) {
			if party == m.party || !slices.Contains(m.withheld, party) {
				m.network.managers[party].take(hash[:], &tm.Sealed{Payload: payload, Sender: sent.From})
			}
		}
		hashes = append(hashes, hash[:])
	}
	return map[string]any{"keys": hashes}, nil
}

func (m *fakeManager) sendSigned(request *http.Request) (any, error) {
	var sent struct {
		Hash, Transaction, Terms []byte
		To                       []string
	}
	if err := json.NewDecoder(request.Body).Decode(&sent); err != nil {
		return nil, err
	}
	stored, parties := m.payloads[string(sent.Hash)], partiesOf(append(sent.To, m.party)...)
	for _, party := range parties {
		name := append(slices.Clone(sent.Hash), sent.Transaction...)
		m.network.managers[party].take(name, &tm.Sealed{Payload: stored.Payload, Sender: m.party, Parties: parties, Terms: sent.Terms})
	}
	return map[string]any{}, nil
}

func (m *fakeManager) sendLabelled(request *http.Request) (any, error) {
	var sent struct {
		Payload, Label []byte
		From           string
		To             []string
	}
	if err := json.NewDecoder(request.Body).Decode(&sent); err != nil {
		return nil, err
	}
	for _, party := range sent.To {
		if slices.Contains(m.withheld, party) {
			return nil, errors.New(party + " is away")
		}
	}
	if m.forge != nil {
		sent.Payload = m.forge(sent.Payload)
	}
	for _, party := range append(sent.To, m.party) {
		name := tm.NameOf(sent.From, common.BytesToHash(sent.Label))
		m.network.managers[party].take(name, &tm.Sealed{Payload: sent.Payload, Sender: sent.From})
	}
	return map[string]any{}, nil
}

func (m *fakeManager) take(hash []byte, payload *tm.Sealed) {
	m.payloads[string(hash)] = payload
	m.arrivals = append(m.arrivals, hash[:tm.HashBytes])
}

func (m *fakeManager) receive(request *http.Request) (any, error) {
	if m.failure != "" {
		return nil, errors.New(m.failure)
	}
	var wanted struct{ Keys [][]byte }
	if err := json.NewDecoder(request.Body).Decode(&wanted); err != nil {
		return nil, err
	}
	m.asked += len(wanted.Keys)
	found := []*tm.Sealed{}
	for _, key := range wanted.Keys[:min(7, len(wanted.Keys))] { // as if the rest made the answer too long
		found = append(found, m.payloads[string(key)])
	}
	return map[string]any{"payloads": found}, nil
}

func (m *fakeManager) arrived(request *http.Request) (any, error) {
	after := len(m.arrivals)
	if text := request.URL.Query().Get("after"); text != "" {
		after, _ = strconv.Atoi(text)
	}
	return map[string]any{"cursor": len(m.arrivals), "keys": m.arrivals[after:]}, nil
}

func (m *fakeManager) postDigests(request *http.Request) (any, error) {
	var sent struct{ Digests []tm.Digest }
	if err := json.NewDecoder(request.Body).Decode(&sent); err != nil {
		return nil, err
	}
	for _, each := range sent.Digests {
		for _, party := range each.Parties {
			if other := m.network.managers[party]; other != m {
				other.digests = append(other.digests, tm.Digest{Contract: each.Contract, Block: each.Block, Digest: each.Digest, Party: m.party})
			}
		}
	}
	m.posted += len(sent.Digests)
	return map[string]any{"previous": m.posted - len(sent.Digests), "last": m.posted}, nil
}

func (m *fakeManager) getDigests(request *http.Request) (any, error) {
	after, err := strconv.Atoi(request.URL.Query().Get("after"))
	if err != nil || after > len(m.digests) {
		return nil, fmt.Errorf("after %s", request.URL.Query().Get("after"))
	}
	if after == len(m.digests) {
		m.network.Unlock()
		time.Sleep(20 * time.Millisecond)
		m.network.Lock()
	}
	return map[string]any{"cursor": len(m.digests), "digests": m.digests[after:]}, nil
}
