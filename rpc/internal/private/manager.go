package private

import (
	"bytes"
	"context"
	"crypto/sha3"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/combine"
)

const (
	payloadVersion = 1
	payloadsAtOnce = 1000             // that the transaction manager takes in one request
	managerTimeout = 60 * time.Second // of a request; sending waits for the parties
	sentTogether   = 100              // payloads in one request
	longestShared  = 16 << 10         // bytes of a payload that shares a request, which may have 3 MiB in Base64
	sendsAtOnce    = 2                // requests for the same parties: while one waits for their disks, the other is on its way
	mostIdle       = 32               // connections
	idleFor        = 5 * time.Second  // the transaction manager closes a connection without a request after 10 s
	identityLasts  = 5 * time.Second
)

// manager is the node's transaction manager, behind its own socket.
type manager struct {
	http  http.Client
	known atomic.Pointer[identity]
	sends combine.Queue[outgoing, []byte]
}

// outgoing is a payload on its way to its parties.
type outgoing struct {
	payload []byte
	from    string
	to      []string
}

func newManager(socket string) *manager {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	transport := &http.Transport{DialContext: dial, MaxIdleConnsPerHost: mostIdle, IdleConnTimeout: idleFor}
	m := &manager{http: http.Client{Transport: transport, Timeout: managerTimeout}}
	m.sends = combine.Queue[outgoing, []byte]{Send: m.sendAll, MaxInFlight: sendsAtOnce, MaxSize: sentTogether, Timeout: managerTimeout}
	return m
}

// sealed is a payload as the transaction manager has it.
type sealed struct {
	Payload []byte   `json:"payload"`
	Sender  string   `json:"sender"`
	Parties []string `json:"parties"` // of a signed transaction, whose payload is bare data
}

// payload is the JSON in the payload of a marker.
type payload struct {
	Version int             `json:"version"`
	From    common.Address  `json:"from"`
	Nonce   hexutil.Uint64  `json:"nonce"`
	To      *common.Address `json:"to"`
	Data    hexutil.Bytes   `json:"data"`
	Gas     hexutil.Uint64  `json:"gas"`
	Parties []string        `json:"parties"`
}

// payloads returns the payloads with these names, in order. A nil says for certain that this node is not a party, or that the
// payload has not arrived.
func (m *manager) payloads(ctx context.Context, names [][]byte) ([]*sealed, error) {
	all := make([]*sealed, 0, len(names))
	for len(all) < len(names) {
		var answer struct{ Payloads []*sealed }
		request := map[string]any{"keys": names[len(all):min(len(all)+payloadsAtOnce, len(names))]}
		if err := m.ask(ctx, http.MethodPost, "/receivemany", request, &answer); err != nil {
			return nil, err
		}
		if len(answer.Payloads) == 0 || len(all)+len(answer.Payloads) > len(names) {
			return nil, fmt.Errorf("the transaction manager answered %d payloads for %d", len(answer.Payloads), len(names)-len(all))
		}
		all = append(all, answer.Payloads...)
	}
	return all, nil
}

// send gives a payload to the parties, and returns its hash. Only payloads for the same parties share a request, so a party that
// is away delays no others.
func (m *manager) send(ctx context.Context, payload []byte, from string, to []string) ([]byte, error) {
	if len(payload) <= longestShared {
		return m.sends.Do(ctx, from+" "+strings.Join(to, " "), outgoing{payload, from, to})
	}
	hashes, err := m.sendAll(ctx, []outgoing{{payload, from, to}})
	if err != nil {
		return nil, err
	}
	return hashes[0], nil
}

// sendAll sends payloads with the same sender and parties.
func (m *manager) sendAll(ctx context.Context, all []outgoing) ([][]byte, error) {
	payloads := make([][]byte, len(all))
	for i := range all {
		payloads[i] = all[i].payload
	}
	var answer struct{ Keys [][]byte }
	request := map[string]any{"payloads": payloads, "from": all[0].from, "to": all[0].to}
	err := m.ask(ctx, http.MethodPost, "/sendmany", request, &answer)
	isWrong := func(hash []byte) bool { return len(hash) != hashBytes }
	if err == nil && (len(answer.Keys) != len(all) || slices.ContainsFunc(answer.Keys, isWrong)) {
		err = errors.New("the transaction manager did not answer a hash for each payload")
	}
	return answer.Keys, err
}

// sendSigned gives a stored payload to the parties of a public transaction whose data is the payload's hash.
func (m *manager) sendSigned(ctx context.Context, hash []byte, transaction common.Hash, to []string) error {
	request := map[string]any{"hash": hash, "transaction": transaction[:], "to": to}
	return m.ask(ctx, http.MethodPost, "/sendsignedtx", request, nil)
}

// sendLabelled gives a payload to one party, which finds it by its sender and label.
func (m *manager) sendLabelled(ctx context.Context, payload []byte, from, to string, label common.Hash) error {
	request := map[string]any{"payload": payload, "from": from, "to": to, "label": label[:]}
	return m.ask(ctx, http.MethodPost, "/sendlabelled", request, nil)
}

// nameOf is what /receivemany and /arrivals call a payload of sendLabelled. The latest with that name counts.
func nameOf(from string, label common.Hash) []byte {
	hash := sha3.Sum512(append([]byte(from), label[:]...))
	return append(hash[:], label[:]...)
}

// identity tells which keys the transaction manager has, and to which it sends every payload.
type identity struct {
	Keys   []string // the first is the default
	Always []string
	until  time.Time
}

// identity is asked for again after some seconds, as the transaction manager may have been started with other settings.
func (m *manager) identity(ctx context.Context) (*identity, error) {
	if known := m.known.Load(); known != nil && time.Now().Before(known.until) {
		return known, nil
	}
	answer := &identity{until: time.Now().Add(identityLasts)}
	if err := m.ask(ctx, http.MethodGet, "/parties", nil, answer); err != nil {
		return nil, err
	}
	if len(answer.Keys) == 0 {
		return nil, errors.New("the transaction manager has no key")
	}
	m.known.Store(answer)
	return answer, nil
}

// arrivals returns the hashes of the payloads that have come since, and how to ask for the next ones. Without a cursor there
// are none.
func (m *manager) arrivals(ctx context.Context, after *uint64) (cursor uint64, hashes [][]byte, err error) {
	path := "/arrivals"
	if after != nil {
		path += "?after=" + strconv.FormatUint(*after, 10)
	}
	var answer struct {
		Cursor *uint64
		Keys   [][]byte
	}
	if err := m.ask(ctx, http.MethodGet, path, nil, &answer); err != nil {
		return 0, nil, err
	}
	if answer.Cursor == nil {
		return 0, nil, errors.New("the transaction manager answered no cursor")
	}
	return *answer.Cursor, answer.Keys, nil
}

// digest is the digest of a contract after a block, as its parties tell each other.
type digest struct {
	Contract common.Address `json:"contract"`
	Block    uint64         `json:"block"`
	Digest   common.Hash    `json:"digest"`
	Parties  []string       `json:"parties,omitempty"` // who is told
	Party    string         `json:"party,omitempty"`   // who tells
}

func (m *manager) tell(ctx context.Context, digests []digest) error {
	return m.ask(ctx, http.MethodPost, "/digests", map[string]any{"digests": digests}, nil)
}

// told waits some seconds for digests from other parties.
func (m *manager) told(ctx context.Context, after uint64) (cursor uint64, digests []digest, err error) {
	var answer struct {
		Cursor  uint64
		Digests []digest
	}
	err = m.ask(ctx, http.MethodGet, "/digests?after="+strconv.FormatUint(after, 10), nil, &answer)
	return answer.Cursor, answer.Digests, err
}

// ask sends a request. Any status but 200 is an error: no answer is ever taken for "not a party".
func (m *manager) ask(ctx context.Context, method, path string, body, into any) error {
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body)
	}
	request, err := http.NewRequestWithContext(ctx, method, "http://tm"+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := m.http.Do(request)
	if err != nil {
		var failure *url.Error
		if errors.As(err, &failure) {
			err = failure.Err // the rest is an address that nobody knows
		}
		return fmt.Errorf("transaction manager: %w", err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		reason, _ := io.ReadAll(io.LimitReader(response.Body, 1000))
		return fmt.Errorf("transaction manager: %s", strings.TrimSpace(string(reason)))
	}
	if into != nil {
		if err = json.NewDecoder(response.Body).Decode(into); err != nil {
			return fmt.Errorf("transaction manager: %w", err)
		}
	}
	io.Copy(io.Discard, response.Body) // so that the connection can be used again
	return nil
}
