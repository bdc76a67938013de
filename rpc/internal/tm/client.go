// Package tm is the client of the node's transaction manager, which stores payloads and delivers them to their parties. It also
// knows the network's members, their names and the payload versions that they run.
package tm

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/sha3"
	"encoding/base64"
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
	"golang.org/x/crypto/nacl/secretbox"

	"quorumkit.invalid/rpc/internal/combine"
)

// HashBytes is the length of a payload's hash.
const HashBytes = 64

const (
	maxNamesPerRequest  = 1000             // limit of /receivemany
	requestTimeout      = 60 * time.Second // sending waits for the parties
	maxSendBatch        = 100              // limit of /sendmany
	maxBatchablePayload = 16 << 10         // bytes; a request may have 3 MiB in Base64
	concurrentSends     = 2                // for the same parties: one request waits for their disks while the next is sent
	maxIdleConns        = 32
	idleConnTimeout     = 5 * time.Second // the transaction manager closes a connection without a request after 10 s
)

// Client is safe for concurrent use.
type Client struct {
	http    http.Client
	version func() int // the highest payload version that this node runs
	cached  atomic.Pointer[Identity]
	asked   atomic.Uint64 // number of requests for the identity
	asking  chan struct{} // has an element while Identity asks
	sends   combine.Queue[outgoing, []byte]
}

// outgoing is a payload on its way to its parties.
type outgoing struct {
	payload []byte
	from    string
	to      []string
	tagged  bool
}

// NewClient returns a client that declares this payload version to the other members. It connects on first use.
func NewClient(socket string, version func() int) *Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	transport := &http.Transport{DialContext: dial, MaxIdleConnsPerHost: maxIdleConns, IdleConnTimeout: idleConnTimeout}
	m := &Client{http: http.Client{Transport: transport, Timeout: requestTimeout}, version: version, asking: make(chan struct{}, 1)}
	m.sends = combine.Queue[outgoing, []byte]{Send: m.sendAll, MaxInFlight: concurrentSends, MaxSize: maxSendBatch, Timeout: requestTimeout}
	return m
}

// Payload is a decrypted payload from the transaction manager.
type Payload struct {
	Payload []byte   `json:"payload"`
	Sender  string   `json:"sender"`
	Parties []string `json:"parties"` // of a signed transaction, whose payload is bare data
	Proven  bool     `json:"proven"`  // the payload has version 4 or later, and every party in Parties would accept it from this node
	Signed  bool     `json:"signed"`  // the sender has signed the list of Parties, so no other member has made that up
	Terms   []byte   `json:"terms"`   // of a signed transaction; see SendSigned
}

// Payloads returns the payloads with these names, in order. An element is nil if this node is not a party, or if the payload has
// not arrived.
func (m *Client) Payloads(ctx context.Context, names [][]byte) ([]*Payload, error) {
	all := make([]*Payload, 0, len(names))
	for len(all) < len(names) {
		var answer struct{ Payloads []*Payload }
		request := map[string]any{"keys": names[len(all):min(len(all)+maxNamesPerRequest, len(names))]}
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

// Send gives a payload to the parties, and returns its hash. Only payloads for the same parties share a request, so a party that
// is away delays no others. With a tag in its marker, the parties notice if they lack the payload, so the transaction manager
// waits only for the configured number of copies.
func (m *Client) Send(ctx context.Context, payload []byte, from string, to []string, tagged bool) ([]byte, error) {
	if len(payload) <= maxBatchablePayload {
		return m.sends.Do(ctx, fmt.Sprint(tagged, from, to), outgoing{payload, from, to, tagged})
	}
	hashes, err := m.sendAll(ctx, []outgoing{{payload, from, to, tagged}})
	if err != nil {
		return nil, err
	}
	return hashes[0], nil
}

// sendAll sends payloads with the same sender and parties.
func (m *Client) sendAll(ctx context.Context, all []outgoing) ([][]byte, error) {
	payloads := make([][]byte, len(all))
	for i := range all {
		payloads[i] = all[i].payload
	}
	var answer struct{ Keys [][]byte }
	request := map[string]any{"payloads": payloads, "from": all[0].from, "to": all[0].to, "tagged": all[0].tagged}
	err := m.ask(ctx, http.MethodPost, "/sendmany", request, &answer)
	isWrong := func(hash []byte) bool { return len(hash) != HashBytes }
	if err == nil && (len(answer.Keys) != len(all) || slices.ContainsFunc(answer.Keys, isWrong)) {
		err = errors.New("the transaction manager did not answer a hash for each payload")
	}
	return answer.Keys, err
}

// SendSigned gives a stored payload to the parties of a public transaction whose data is the payload's hash. The terms reach
// the parties unchanged; they must be nil if a party runs only payload version 1. The first complete list of parties is final.
func (m *Client) SendSigned(
	ctx context.Context, hash []byte, transaction common.Hash, to []string, terms []byte, tagged bool,
) (origin StoredOrigin, err error) {
	request := map[string]any{"hash": hash, "transaction": transaction[:], "to": to, "terms": terms, "tagged": tagged}
	err = m.ask(ctx, http.MethodPost, "/sendsignedtx", request, &origin)
	return origin, err
}

// StoredOrigin has the values from which the hash of stored data follows. SendSigned returns them for a tagged transaction.
type StoredOrigin struct {
	Secret    []byte
	SenderKey string
}

// StoredHash returns the hash that storeraw has given to some data, or nil for a malformed secret. It repeats the encryption of
// tm/enclave.py, so that every party can check what a user has signed.
func StoredHash(data, secret []byte, sender string) []byte {
	if len(secret) != 32 {
		return nil
	}
	key, _ := base64.StdEncoding.DecodeString(sender)
	nonce := sha256.Sum256(slices.Concat([]byte("quorumkit tm sender v1"), key, secret))
	hash := sha3.Sum512(secretbox.Seal(nil, data, (*[24]byte)(nonce[:]), (*[32]byte)(secret)))
	return hash[:]
}

// SendLabelled gives a payload to parties that find it by its sender and label. More than one party needs payload version 2.
func (m *Client) SendLabelled(ctx context.Context, payload []byte, from string, to []string, label common.Hash) error {
	request := map[string]any{"payload": payload, "from": from, "to": to, "label": label[:]}
	return m.ask(ctx, http.MethodPost, "/sendlabelled", request, nil)
}

// Stored returns the data that a client has given to this node's transaction manager with storeraw. Unlike Payloads, it also
// finds data that has not been sent to any party. It fails if there is no such data.
func (m *Client) Stored(ctx context.Context, hash []byte) ([]byte, error) {
	var answer struct{ Payload []byte }
	path := "/transaction/" + url.PathEscape(base64.StdEncoding.EncodeToString(hash)) + "?isRaw=true"
	err := m.ask(ctx, http.MethodGet, path, nil, &answer)
	return answer.Payload, err
}

// NameOf returns the name of a labelled payload in /receivemany and /arrivals. The latest payload with that name counts.
func NameOf(from string, label common.Hash) []byte {
	hash := sha3.Sum512(append([]byte(from), label[:]...))
	return append(hash[:], label[:]...)
}

// Arrivals returns the hashes of the payloads that were stored after a cursor, and the next cursor. Without a cursor it
// returns only the present one.
func (m *Client) Arrivals(ctx context.Context, after *uint64) (cursor uint64, hashes [][]byte, err error) {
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

// Digest is the digest of a contract after a block, as its parties exchange it.
type Digest struct {
	Contract common.Address `json:"contract"`
	Block    uint64         `json:"block"`
	Digest   common.Hash    `json:"digest"`
	Parties  []string       `json:"parties,omitempty"` // recipients
	Party    string         `json:"party,omitempty"`   // sender
}

// DigestNumbers are the manager's numbers of the last digest that it was given, before and after a request. Previous differs from
// the Last of the request before if the manager's store was lost or replaced.
type DigestNumbers struct{ Previous, Last uint64 }

// SendDigests sends digests to their contracts' other parties.
func (m *Client) SendDigests(ctx context.Context, digests ...Digest) (DigestNumbers, error) {
	return m.postDigests(ctx, map[string]any{"digests": append([]Digest{}, digests...)})
}

// WithdrawDigests cancels the digests that were sent before the manager's clock had this value.
func (m *Client) WithdrawDigests(ctx context.Context, before uint64) (DigestNumbers, error) {
	return m.postDigests(ctx, map[string]any{"withdraw": before})
}

func (m *Client) postDigests(ctx context.Context, request map[string]any) (numbers DigestNumbers, err error) {
	err = m.ask(ctx, http.MethodPost, "/digests", request, &numbers)
	return numbers, err
}

// Compare makes the transaction manager compare its payloads with those of these members, and ask them for the payloads whose
// hashes have some prefixes.
func (m *Client) Compare(ctx context.Context, parties []string, missing ...[]byte) error {
	return m.ask(ctx, http.MethodPost, "/compare", map[string]any{"parties": parties, "missing": append([][]byte{}, missing...)}, nil)
}

// ReceivedDigests returns the digests from other parties after a cursor. It waits some seconds if there are none.
func (m *Client) ReceivedDigests(ctx context.Context, after uint64) (cursor uint64, digests []Digest, err error) {
	var answer struct {
		Cursor  uint64
		Digests []Digest
	}
	err = m.ask(ctx, http.MethodGet, "/digests?after="+strconv.FormatUint(after, 10), nil, &answer)
	return answer.Cursor, answer.Digests, err
}

// ask sends a request. Any status but 200 is an error, so that a failure is never mistaken for "not a party".
func (m *Client) ask(ctx context.Context, method, path string, body, into any) error {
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
			err = failure.Err // without the placeholder URL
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
