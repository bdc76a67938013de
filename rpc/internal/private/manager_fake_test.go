package private

import (
	"context"
	"crypto/rand"
	"crypto/sha512"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/tm"
)

// fakeManager is a transaction manager that gives payloads to the others in the same process.
type fakeManager struct {
	account     *common.Address
	network     *network
	party       string
	socket      string
	payloads    map[string]*tm.Payload
	arrivals    [][]byte
	digests     []tm.Digest
	posted      int // number of digests that the executor has sent
	sent        []tm.Digest
	failure     string // what each request for payloads ends in
	always      []string
	former      []string            // keys that the party has replaced
	withheld    []string            // parties that get nothing from this one
	forge       func([]byte) []byte // changes what this one hands over
	asked       int
	verified    int               // records
	version     int               // payload version that the others see
	declared    int               // by the executor; the others see that instead of the latest version
	hasLeft     bool              // the party is no member any more
	comparisons map[string]string // progress of the comparison with each party; done by default
	suspects    []string          // parties that the executor has asked to compare with
	name        string
	messages    []tm.Message
	isSlow      bool      // it keeps the messages from the executor
	fetches     bool      // missing payloads from the parties that do not withhold them
	isCutOff    bool      // its digests reach nobody
	news        sync.Cond // of digests and messages, for the requests that wait for them
}

func (n *network) manager(party string) *fakeManager {
	m := &fakeManager{network: n, party: party, version: n.format, socket: rpctest.SocketPath(n.T, "tm.ipc"), payloads: map[string]*tm.Payload{}}
	m.news.L = n
	listener, err := net.Listen("unix", m.socket)
	n.must(err)
	routes := http.NewServeMux()
	route := func(path string, answer func(*http.Request) (any, error)) {
		routes.HandleFunc(path, func(to http.ResponseWriter, request *http.Request) {
			n.Lock()
			found, err := answer(request)
			body, _ := json.Marshal(found) // under the lock, as a test may edit the lists in it
			n.Unlock()
			if err != nil {
				http.Error(to, err.Error(), http.StatusInternalServerError)
				return
			}
			to.Write(body)
		})
	}
	route("/parties", m.parties)
	route("/compare", func(request *http.Request) (any, error) {
		var asked struct {
			Parties []string
		}
		err := json.NewDecoder(request.Body).Decode(&asked)
		m.suspects = append(m.suspects, asked.Parties...)
		for _, party := range asked.Parties {
			if other := n.managers[party]; other != nil && m.fetches && !slices.Contains(other.withheld, m.party) {
				other.offerTo(m)
			}
		}
		return map[string]any{}, err
	})
	route("/sendmany", m.send)
	route("/sendsignedtx", m.sendSigned)
	route("/sendlabelled", m.sendLabelled)
	route("/receivemany", m.receive)
	route("/records/sign", m.signRecord)
	route("/records/wrap", m.wrapRecord)
	route("/records/open", m.openRecords)
	route("POST /messages", m.postMessage)
	route("GET /messages", m.getMessages)
	route("/arrivals", m.arrived)
	route("POST /digests", m.postDigests)
	route("GET /digests", m.getDigests)
	server := &http.Server{Handler: routes}
	go server.Serve(listener)
	n.Cleanup(func() { server.Close() })
	return m
}

func (m *fakeManager) parties(request *http.Request) (any, error) {
	var own struct{ Version int }
	json.NewDecoder(request.Body).Decode(&own)
	m.declared = own.Version
	var members []tm.Member
	for _, party := range slices.Sorted(maps.Keys(m.network.managers)) {
		other := m.network.managers[party]
		version := other.version
		if version == wire.LatestVersion {
			version = max(version, other.declared)
		}
		members = append(members, tm.Member{
			Key: party, IsMember: !other.hasLeft, Version: version, Comparison: m.comparisons[party],
			Account: other.account, Name: other.name,
		})
	}
	return map[string]any{
		"keys": []string{m.party}, "former": m.former, "always": m.always, "members": members, "fetched": len(m.arrivals),
		"clock": len(m.sent) + 1,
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
		hash, stored := sha512.Sum512(payload), &tm.Payload{Payload: payload, Sender: sent.From}
		var content statedb.AttachmentPart
		if json.Unmarshal(payload, &content); content.Content != nil { // real names differ for the same content
			rand.Read(hash[:])
		}
		isMalformed := func(key string) bool { return len(strings.Fields(key)) != 1 }
		if content.Version >= wire.Version4 && slices.Contains(content.Parties, sent.From) && !slices.ContainsFunc(content.Parties, isMalformed) {
			stored.Proven, stored.Parties = true, wire.Union(content.Parties)
		}
		for _, party := range append(sent.To, m.party) {
			if party == m.party || !slices.Contains(m.withheld, party) && m.network.managers[party] != nil {
				m.network.managers[party].take(hash[:], stored)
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
	stored, parties := m.payloads[string(sent.Hash)], wire.PartiesOf(append(sent.To, m.party)...)
	for _, party := range parties {
		name := append(slices.Clone(sent.Hash), sent.Transaction...)
		m.network.managers[party].take(name, &tm.Payload{Payload: stored.Payload, Sender: m.party, Parties: parties, Terms: sent.Terms, Signed: len(sent.Terms) > 0})
	}
	return tm.StoredOrigin{Secret: storedSecret, SenderKey: m.party}, nil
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
		m.network.managers[party].take(name, &tm.Payload{Payload: sent.Payload, Sender: sent.From})
	}
	return map[string]any{}, nil
}

func (m *fakeManager) take(hash []byte, payload *tm.Payload) {
	if _, isKnown := m.network.numbers[string(hash)]; !isKnown {
		m.network.numbers[string(hash)] = len(m.network.numbers)
	}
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
	found := []*tm.Payload{}
	for _, key := range wanted.Keys[:min(7, len(wanted.Keys))] { // as if the rest made the answer too long
		found = append(found, m.find(key))
	}
	return map[string]any{"payloads": found}, nil
}

func (m *fakeManager) arrived(request *http.Request) (any, error) {
	after := len(m.arrivals)
	if text := request.URL.Query().Get("after"); text != "" {
		after, _ = strconv.Atoi(text)
	}
	return map[string]any{"cursor": len(m.arrivals), "keys": m.arrivals[min(after, len(m.arrivals)):]}, nil
}

func (m *fakeManager) postDigests(request *http.Request) (any, error) {
	var sent struct {
		Digests  []tm.Digest
		Withdraw int
	}
	if err := json.NewDecoder(request.Body).Decode(&sent); err != nil {
		return nil, err
	}
	all := sent.Digests
	for i, old := range m.sent[:max(sent.Withdraw-1, 0)] {
		for _, later := range m.sent[i+1:] { // like the real manager, the fake keeps the last digest for each party
			if later.Contract == old.Contract {
				old.Parties = wire.Without(old.Parties, later.Parties...)
			}
		}
		if old.Block > 0 && len(old.Parties) > 0 {
			all = append(all, tm.Digest{Contract: old.Contract, Parties: old.Parties})
		}
	}
	m.sent = append(m.sent, all...)
	for _, each := range all {
		for _, party := range each.Parties {
			if other := m.network.managers[party]; other != nil && other != m && !m.isCutOff {
				other.digests = append(other.digests, tm.Digest{Contract: each.Contract, Block: each.Block, Digest: each.Digest, Party: m.party})
				other.news.Broadcast()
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
	// Like the real manager, the fake answers after a while without news. Only then does the executor read skipped digests again.
	ctx, cancel := context.WithTimeout(request.Context(), 500*time.Millisecond)
	defer cancel()
	m.await(ctx, func() bool { return after < len(m.digests) })
	return map[string]any{"cursor": len(m.digests), "digests": m.digests[min(after, len(m.digests)):]}, nil
}

// await waits until there is news or ctx ends. The caller holds the network's lock, which is released meanwhile.
func (m *fakeManager) await(ctx context.Context, hasNews func() bool) {
	defer context.AfterFunc(ctx, func() {
		m.network.Lock()
		defer m.network.Unlock()
		m.news.Broadcast()
	})()
	for !hasNews() && ctx.Err() == nil {
		m.news.Wait()
	}
}

var storedSecret = make([]byte, 32)

// find returns the payload with a name, or a proven one whose hash starts like it.
func (m *fakeManager) find(name []byte) *tm.Payload {
	if found := m.payloads[string(name)]; found != nil || len(name) > tm.HashBytes {
		return found
	}
	for hash, payload := range m.payloads {
		if payload.Proven && strings.HasPrefix(hash, string(name[:min(len(name), wire.TaggedBytes)])) {
			return payload
		}
	}
	return nil
}

// offerTo gives another manager all payloads that name it as a party.
func (m *fakeManager) offerTo(other *fakeManager) {
	for _, hash := range slices.Sorted(maps.Keys(m.payloads)) {
		var content struct{ Parties []string }
		if json.Unmarshal(m.payloads[hash].Payload, &content); wire.Overlaps(content.Parties, other.keys()) && other.payloads[hash] == nil {
			other.take([]byte(hash), m.payloads[hash])
		}
	}
}

func (m *fakeManager) keys() []string { return append([]string{m.party}, m.former...) }

// The fake's records are not encrypted, and a signature is only the signer's name. The Python tests cover the real ones.
func (m *fakeManager) signRecord(request *http.Request) (any, error) {
	var record tm.Record
	err := json.NewDecoder(request.Body).Decode(&record)
	signatures := tm.Signatures{}
	for _, own := range m.keys() {
		if slices.Contains(record.Parties, own) {
			signatures[own] = []byte(own)
		}
	}
	return map[string]any{"signatures": signatures}, err
}

func (m *fakeManager) wrapRecord(request *http.Request) (any, error) {
	var signed struct {
		tm.Record
		Signatures tm.Signatures
	}
	err := json.NewDecoder(request.Body).Decode(&signed)
	signed.Signers, signed.Secret = slices.Sorted(maps.Keys(signed.Signatures)), []byte(rand.Text())
	text, _ := json.Marshal(signed.Record)
	return map[string]any{"record": text}, err
}

func (m *fakeManager) openRecords(request *http.Request) (any, error) {
	var asked struct {
		Records [][]byte
		Peek    bool
	}
	if err := json.NewDecoder(request.Body).Decode(&asked); err != nil {
		return nil, err
	}
	if !asked.Peek {
		m.verified++
	}
	record := new(tm.Record)
	if json.Unmarshal(asked.Records[0], record) != nil || !wire.Overlaps(record.Parties, m.keys()) {
		record = nil
	}
	return map[string]any{"records": []*tm.Record{record}}, nil
}

func (m *fakeManager) postMessage(request *http.Request) (any, error) {
	var sent struct {
		To   string
		Body []byte
	}
	if err := json.NewDecoder(request.Body).Decode(&sent); err != nil {
		return nil, err
	}
	other := m.network.managers[sent.To]
	if other == nil || other.hasLeft || m.hasLeft {
		return nil, errors.New("no member")
	}
	other.messages = append(other.messages, tm.Message{From: m.party, Body: sent.Body})
	other.news.Broadcast()
	return map[string]any{}, nil
}

func (m *fakeManager) getMessages(request *http.Request) (any, error) {
	m.await(request.Context(), func() bool { return len(m.messages) > 0 && !m.isSlow })
	if m.isSlow {
		return map[string]any{}, nil
	}
	messages := m.messages
	m.messages = nil
	return map[string]any{"messages": messages}, nil
}
