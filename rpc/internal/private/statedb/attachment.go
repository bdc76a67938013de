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

// ReadAttachment returns an attachment for these parties, or the name of its first payload that is missing. The author chooses
// the payloads, so mayRead limits the work. The attachment counts as empty if that refuses one.
func ReadAttachment(
	ctx context.Context, manager *tm.Client, parties []string, name []byte, mayRead func(name []byte) bool,
) (content, missing []byte, err error) {
	for len(name) == AttachmentNameBytes {
		if !mayRead(name) {
			return nil, nil, nil
		}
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

// AnyPayload is for an attachment that this node has signed.
func AnyPayload([]byte) bool { return true }

// EachPayloadOnce keeps a few payloads from standing for any amount of work. Honest ones differ, as their encryption is random.
func EachPayloadOnce() func(name []byte) bool {
	read := map[string]bool{}
	return func(name []byte) bool {
		isNew := !read[string(name)]
		read[string(name)] = true
		return isNew
	}
}

// PayloadsOfAProposal admits as many payloads as a proposal can fill, which has come in one transaction of at most 2 MiB.
func PayloadsOfAProposal() func(name []byte) bool {
	left := 2<<20/AttachmentPartBytes + 1
	return func([]byte) bool { left--; return left >= 0 }
}
