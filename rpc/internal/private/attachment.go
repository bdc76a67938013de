package private

import (
	"context"
	"encoding/json"
	"slices"

	"quorumkit.invalid/rpc/internal/tm"
)

// A record is short, so a decision names longer content by its hash: an attachment. It is a chain of payloads, which the parties
// pass on like those of transactions.

const attachmentNameBytes = 32

// attachmentPartBytes is the content of one payload. It grows by a third as JSON.
var attachmentPartBytes = 1 << 20

type attachmentPart struct {
	Version int      `json:"version"`
	Parties []string `json:"parties"`
	Content []byte   `json:"content"`
	Next    []byte   `json:"next,omitempty"`
}

// attach gives content to all those parties that are members, and returns its name.
func attach(ctx context.Context, manager *tm.Client, parties []string, content []byte) (name []byte, err error) {
	identity := manager.LastIdentity()
	sender, _ := identity.Sender("", parties)
	recipients := without(parties, append(identity.Departed(parties), sender)...)
	for _, part := range slices.Backward(slices.Collect(slices.Chunk(content, attachmentPartBytes))) {
		text, _ := json.Marshal(attachmentPart{version4, parties, part, name})
		if name, err = manager.Send(ctx, text, sender, recipients, false); err != nil {
			return nil, err
		}
		name = name[:attachmentNameBytes]
	}
	return name, nil
}

// readAttachment returns an attachment for these parties, or the name of its first payload that is missing.
func readAttachment(ctx context.Context, manager *tm.Client, parties []string, name []byte) (content, missing []byte, err error) {
	for len(name) == attachmentNameBytes {
		found, err := manager.Payloads(ctx, [][]byte{name})
		if err != nil {
			return nil, nil, err
		}
		if found[0] == nil || !slices.Equal(found[0].Parties, parties) {
			return nil, name, nil
		}
		var part attachmentPart
		json.Unmarshal(found[0].Payload, &part) // the caller checks the content against the decision
		content, name = append(content, part.Content...), part.Next
	}
	return content, nil, nil
}
