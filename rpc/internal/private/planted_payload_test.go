package private

import (
	"bytes"
	"context"
	"encoding/base64"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/tm"
)

// Any member can make the real manager give these answers; see tests/unit/tm/test_own_payloads.py.
func TestPayloadInTheNodesNameFailsNoPayment(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "B", "C").upgrade()
	b := n.running("B")
	n.awaitTagsOnly(b)
	hash, payee := bytes.Repeat([]byte{2}, tm.HashBytes), n.account(3)
	payment := types.MustSignNewTx(n.keys[1], types.LatestSigner(n.config), &types.DynamicFeeTx{
		ChainID: n.config.ChainID, To: &payee, Value: big.NewInt(1e18), Data: hash, Gas: 1_000_000,
		GasFeeCap: big.NewInt(1e11), GasTipCap: big.NewInt(1e9),
	})
	n.publish(payment)
	n.commit(b)
	port := OpenPort(t, b, n.geth, "/")
	status := func() string {
		return port("eth_getTransactionReceipt", `["`+payment.Hash().Hex()+`"]`).Get("result.status").Str
	}
	n.until("the success is served", func() bool { return status() == "0x1" })
	n.edit("B", func(m *fakeManager) {
		m.take(slices.Concat(hash, payment.Hash().Bytes()), &tm.Payload{Payload: []byte("bare"), Sender: "B", Parties: []string{"B", "C"}})
	})
	n.until("the arrival has run", func() bool { cursor, _ := b.Store.Cursor(); return *cursor == 1 })
	if now := status(); now != "0x1" {
		t.Errorf("the payment had status 0x1, and now has %q; incidents: %v", now, b.Status().Incidents)
	}
}

// refuseNoKey makes a fake refuse whole requests that name the party "x", as the real manager does.
func (n *network) refuseNoKey(party string) {
	m, socket := n.managers[party], rpctest.SocketPath(n.T, "strict.ipc")
	inner, proxy := m.socket, httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "tm"})
	proxy.Transport = &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", inner) }}
	proxy.ErrorHandler = func(to http.ResponseWriter, _ *http.Request, _ error) { to.WriteHeader(http.StatusBadGateway) }
	listener, err := net.Listen("unix", socket)
	if err != nil {
		n.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(to http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		if request.Body = io.NopCloser(bytes.NewReader(body)); bytes.Contains(body, []byte(`"x"`)) {
			http.Error(to, "not a TM public key: 'x' is not base64", http.StatusBadRequest)
			return
		}
		proxy.ServeHTTP(to, request)
	})}
	go server.Serve(listener)
	n.Cleanup(func() { server.Close() })
	m.socket = socket
}

func TestPartyThatIsNoKeyDisturbsNoFinalGroup(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C") // C does not upgrade
	n.managers["A"].version, n.managers["B"].version = wire.LatestVersion, wire.LatestVersion
	n.refuseNoKey("B")
	a, b, c := n.running("A"), n.running("B"), n.running("C")
	n.commit(a, b, c)
	create := func() (hasDigest func() bool) {
		_, contract := n.private(a, 0, nil, box, "B")
		n.commit(a, b)
		return func() bool {
			n.Lock()
			defer n.Unlock()
			return slices.ContainsFunc(n.managers["A"].digests, func(d tm.Digest) bool { return d.Party == "B" && d.Contract == contract })
		}
	}
	n.until("A has B's digest", create())
	if _, isFinal := b.GroupFacts([]string{"A", "B"}); !isFinal {
		t.Fatal("the group is not final")
	}
	n.force(c, 2, wire.Transaction{Data: box, Parties: []string{"B", "C", "x"}})
	n.commit(a, b)
	n.edit("C", func(m *fakeManager) { m.hasLeft = true }, a, b)
	n.until("B sends the digests of its final group", create())
	if _, err := b.Changes.Contracts(t.Context(), changes.Page{}); err != nil {
		t.Errorf("B cannot list its contracts: %v", err)
	}
}

func TestDigestNamesFewKeysOfNoMember(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "B", "C")
	b, c := n.running("B"), n.running("C")
	parties := []string{"B", "C"}
	for i := range 5000 {
		parties = append(parties, base64.StdEncoding.EncodeToString(common.BigToHash(big.NewInt(int64(i))).Bytes()))
	}
	n.force(c, 2, wire.Transaction{Data: box, Parties: wire.Union(parties)})
	n.commit(b)
	n.until("B has sent a digest", func() bool {
		n.Lock()
		defer n.Unlock()
		return len(n.managers["B"].sent) > 0
	})
	n.edit("B", func(m *fakeManager) {
		if named := m.sent[0].Parties; len(named) > 200 || !slices.Contains(named, "C") {
			t.Error(len(named))
		}
	})
}
