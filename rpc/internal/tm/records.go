package tm

import (
	"context"
	"fmt"
	"net/http"
)

// A Record is a short text that some parties have signed. On the chain it is encrypted, so that all its parties read the same,
// and nobody else reads anything.
type Record struct {
	Content []byte
	Parties []string // sorted
	Signers []string
	Secret  []byte // random, and known only to the parties
}

// Signatures are the signatures of a record, by key.
type Signatures map[string][]byte

// SignRecord signs with each of this node's keys that is among the parties.
func (m *Client) SignRecord(ctx context.Context, content []byte, parties []string) (Signatures, error) {
	var answer struct{ Signatures Signatures }
	err := m.ask(ctx, http.MethodPost, "/records/sign", map[string]any{"content": content, "parties": parties}, &answer)
	return answer.Signatures, err
}

// WrapRecord returns a record as the data of a transaction. It fails if a signature is wrong.
func (m *Client) WrapRecord(ctx context.Context, content []byte, parties []string, signatures Signatures) ([]byte, error) {
	var answer struct{ Record []byte }
	request := map[string]any{"content": content, "parties": parties, "signatures": signatures}
	err := m.ask(ctx, http.MethodPost, "/records/wrap", request, &answer)
	return answer.Record, err
}

// OpenRecord returns the record in a transaction's data, or nil if the data is no record for this node.
func (m *Client) OpenRecord(ctx context.Context, data []byte) (*Record, error) {
	return m.openRecord(ctx, data, false)
}

// PeekAtRecord is like OpenRecord, but verifies only this node's own signatures. So it is quick however many parties a record
// names, and its result says no more than whether the record is worth opening.
func (m *Client) PeekAtRecord(ctx context.Context, data []byte) (*Record, error) {
	return m.openRecord(ctx, data, true)
}

func (m *Client) openRecord(ctx context.Context, data []byte, peeks bool) (*Record, error) {
	var answer struct{ Records []*Record }
	if err := m.ask(ctx, http.MethodPost, "/records/open", map[string]any{"records": [][]byte{data}, "peek": peeks}, &answer); err != nil {
		return nil, err
	}
	if len(answer.Records) != 1 {
		return nil, fmt.Errorf("the transaction manager answered %d records for one", len(answer.Records))
	}
	return answer.Records[0], nil
}

// A Message comes from another member's executor. Messages are not stored.
type Message struct {
	From string
	Body []byte
}

// SendMessage tries once to deliver a message to a member's executor.
func (m *Client) SendMessage(ctx context.Context, to string, body []byte) error {
	return m.ask(ctx, http.MethodPost, "/messages", map[string]any{"to": to, "body": body}, nil)
}

// Messages returns the messages that have arrived since the last call. It waits some seconds if there are none.
func (m *Client) Messages(ctx context.Context) ([]Message, error) {
	var answer struct{ Messages []Message }
	err := m.ask(ctx, http.MethodGet, "/messages", nil, &answer)
	return answer.Messages, err
}
