package statedb

import (
	"context"
	"encoding/json"
	"slices"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A record is short, so a decision names longer content by its hash: an attachment. It is a chain of payloads, which the parties
// pass on like those of transactions.

const AttachmentNameBytes = 32

// AttachmentPartBytes is the content of one payload. It grows by a third as JSON.
var AttachmentPartBytes = 1 << 20

type AttachmentPart struct {
	Version int      `json:"version"`
	Parties []string `json:"parties"`
	Content []byte   `json:"content"`
	Next    []byte   `json:"next,omitempty"`
}

// Attach gives content to all those parties that are members, and returns its name.
func Attach(ctx context.Context, manager *tm.Client, parties []string, content []byte) (name []byte, err error) {
	identity := manager.LastIdentity()
	sender, _ := identity.Sender("", parties)
	recipients := wire.Without(parties, append(identity.Departed(parties), sender)...)
	for _, part := range slices.Backward(slices.Collect(slices.Chunk(content, AttachmentPartBytes))) {
		text, _ := json.Marshal(AttachmentPart{wire.Version4, parties, part, name})
		if name, err = manager.Send(ctx, text, sender, recipients, false); err != nil {
			return nil, err
		}
		name = name[:AttachmentNameBytes]
	}
	return name, nil
}

// ReadAttachment returns an attachment for these parties, or the name of its first payload that is missing.
func ReadAttachment(ctx context.Context, manager *tm.Client, parties []string, name []byte) (content, missing []byte, err error) {
	for len(name) == AttachmentNameBytes {
		found, err := manager.Payloads(ctx, [][]byte{name})
		if err != nil {
			return nil, nil, err
		}
		if found[0] == nil || !slices.Equal(found[0].Parties, parties) {
			return nil, name, nil
		}
		var part AttachmentPart
		json.Unmarshal(found[0].Payload, &part) // the caller checks the content against the decision
		content, name = append(content, part.Content...), part.Next
	}
	return content, nil, nil
}
