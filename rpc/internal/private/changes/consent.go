package changes

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"golang.org/x/sync/errgroup"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Nodes collect the signatures for a decision off the chain, and one of them publishes it. If each published its own, their
// accounts would show everybody who the parties are.

const (
	answerTimeout   = 10 * time.Second
	snapshotTimeout = 5 * time.Minute // for an answer that has to read contracts
	chainTimeout    = 25 * time.Second
	maxAnswering    = 64 // requests of one member
	maxRestarts     = 3  // of a motion that other decisions overtake
)

// ConsentMessage is a request for signatures, or the answer to one.
type ConsentMessage struct {
	ID         string        `json:"id"`
	Content    []byte        `json:"content,omitempty"`
	Parties    []string      `json:"parties,omitempty"`
	IsTrial    bool          `json:"trial,omitempty"` // the attachment follows only if all would sign
	Signatures tm.Signatures `json:"signatures,omitempty"`
	Refusal    string        `json:"refusal,omitempty"`
	Recent     uint64        `json:"recent,omitempty"` // a block that would do, if only the motion's block is refused
}

type requestID struct{ member, id string }

var errAway = errors.New("does not answer")

// collect returns the signatures of all voters, this node's included. addAttachment may be nil.
func (k *Keeper) collect(ctx context.Context, m *wire.Motion, addAttachment func() error) (tm.Signatures, error) {
	if err := k.chain.NameBlock(ctx, m); err != nil {
		return nil, err
	}
	if addAttachment == nil {
		return k.askAll(ctx, m, false)
	}
	// Payloads stay for ever, so a motion that fails again and again must not leave any. It has a trial, and no restart after that.
	m.Decision.Attachment = make([]byte, statedb.AttachmentNameBytes)
	if _, err := k.askAll(ctx, m, true); err != nil {
		return nil, err
	}
	if err := addAttachment(); err != nil {
		return nil, err
	}
	signatures, err := k.askAll(ctx, m, false)
	if overtaken := (overtakenError{}); errors.As(err, &overtaken) {
		err = overtaken.error
	}
	return signatures, err
}

func (k *Keeper) askAll(ctx context.Context, m *wire.Motion, isTrial bool) (tm.Signatures, error) {
	identity, timeout := k.manager.LastIdentity(), answerTimeout
	if m.Decision.Digest != (common.Hash{}) {
		timeout = snapshotTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var members []string
	for _, voter := range wire.Without(m.Voters(), identity.Keys...) {
		members = append(members, identity.PresentKey(voter))
	}
	members = wire.Union(members)
	answers := make([]tm.Signatures, len(members)+1)
	asking, ctx := errgroup.WithContext(ctx)
	asking.Go(func() (err error) {
		answers[len(members)], err = k.consent(ctx, m, isTrial)
		return err
	})
	for i, member := range members {
		asking.Go(func() (err error) {
			answers[i], err = k.Ask(ctx, member, ConsentMessage{ID: rand.Text(), Content: m.Decision.Encode(), Parties: m.Parties, IsTrial: isTrial})
			maps.DeleteFunc(answers[i], func(key string, _ []byte) bool { return identity.PresentKey(key) != member })
			return err
		})
	}
	if err := asking.Wait(); err != nil {
		return nil, err
	}
	all := tm.Signatures{}
	for _, signatures := range answers {
		maps.Copy(all, signatures)
	}
	if silent := wire.Without(m.Voters(), slices.Collect(maps.Keys(all))...); len(silent) > 0 && !isTrial {
		return nil, fmt.Errorf("party %s has not signed", silent[0])
	}
	return all, nil
}

// RepeatInterval is the time after which a request is sent again. A member that has restarted has forgotten it.
var RepeatInterval = 2 * time.Second

// Ask sends a request to a member, and waits for the answer.
func (k *Keeper) Ask(ctx context.Context, member string, request ConsentMessage) (tm.Signatures, error) {
	id, answered := requestID{member, request.ID}, make(chan ConsentMessage, 1)
	k.mu.Lock()
	k.answers[id] = answered
	k.mu.Unlock()
	defer func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.answers, id)
	}()
	body, _ := json.Marshal(request)
	for {
		if err := k.manager.SendMessage(ctx, member, body); err != nil {
			return nil, fmt.Errorf("party %s %w (%v)", member, errAway, err)
		}
		select {
		case answer := <-answered:
			if answer.Refusal == "" {
				return answer.Signatures, nil
			}
			err := fmt.Errorf("party %s refuses: %.500q", member, answer.Refusal)
			if answer.Recent != 0 {
				err = overtakenError{err, answer.Recent}
			}
			return nil, err
		case <-time.After(RepeatInterval):
		case <-ctx.Done():
			return nil, fmt.Errorf("party %s %w", member, errAway)
		}
	}
}

// receive takes the other parties' messages until ctx ends.
func (k *Keeper) receive(ctx context.Context) {
	answering := map[string]*errgroup.Group{}
	var repeats sync.Map // requests that are being answered
	for ctx.Err() == nil {
		messages, err := k.manager.Messages(ctx)
		if err != nil {
			select {
			case <-time.After(FirstRetry):
			case <-ctx.Done():
			}
		}
		for _, each := range messages {
			var message ConsentMessage
			if json.Unmarshal(each.Body, &message) != nil {
				continue
			}
			id := requestID{each.From, message.ID}
			if message.Content == nil {
				k.passAnswer(id, message)
				continue
			}
			if answering[each.From] == nil {
				answering[each.From] = new(errgroup.Group)
				answering[each.From].SetLimit(maxAnswering)
			}
			answering[each.From].TryGo(func() error {
				if _, isRepeat := repeats.LoadOrStore(id, true); !isRepeat {
					defer repeats.Delete(id)
					k.answer(ctx, each.From, message)
				}
				return nil
			})
		}
	}
	for _, each := range answering {
		each.Wait()
	}
}

func (k *Keeper) passAnswer(id requestID, answer ConsentMessage) {
	k.mu.Lock()
	defer k.mu.Unlock()
	select {
	case k.answers[id] <- answer:
	default: // nobody waits for it any more
	}
}

// answer signs a member's motion, or tells the member why not. Only a party of the motion learns anything.
func (k *Keeper) answer(ctx context.Context, member string, request ConsentMessage) {
	answer := ConsentMessage{ID: request.ID}
	identity, err := k.manager.Refresh(ctx, nil) // a party may have joined or left a moment ago
	m := k.chain.DecodeMotion(request.Content, request.Parties)
	if err == nil && (m == nil || !slices.Contains(m.Voters(), member) || !wire.Overlaps(identity.Keys, m.Voters())) {
		err = errors.New("the request is no decision of both nodes on this chain")
	}
	if err == nil && m.Decision.Anchor() == (wire.Anchor{}) && identity.Member(member).Version >= wire.Version5 {
		err = errors.New("the request does not name its block's hash")
	}
	if err == nil {
		answer.Signatures, err = k.consent(ctx, m, request.IsTrial)
	}
	if local := (localError{}); errors.As(err, &local) {
		answer.Refusal = "`quorumkit status` on that node says why"
	} else if err != nil {
		var overtaken overtakenError
		errors.As(err, &overtaken)
		answer.Refusal, answer.Recent = err.Error(), overtaken.recent
	} else if m.Decision.Opens() {
		k.invite(m.Parties)
	}
	body, _ := json.Marshal(answer)
	k.manager.SendMessage(ctx, member, body) // the member asks again if this is lost
}

// localError is a reason to refuse that may name other groups, and so stays on this node.
type localError struct{ error }

// overtakenError refuses a motion only because another decision has landed since its block.
type overtakenError struct {
	error
	recent uint64 // a block that has that decision
}

// proposeAtHead calls a function that makes a motion for this node's head, and calls it again if another decision has overtaken the
// motion. That decision may be of a group that this node does not know, so only the voter can say which block will do.
func (k *Keeper) proposeAtHead(ctx context.Context, propose func() error) error {
	soon, cancel := context.WithTimeout(ctx, chainTimeout) // for all restarts, as a voter can name any block
	defer cancel()
	for restarts := 0; ; restarts++ {
		var overtaken overtakenError
		err := propose()
		hasBlock := func() bool { return k.Block() >= overtaken.recent }
		if !errors.As(err, &overtaken) || restarts == maxRestarts || soon.Err() != nil || !k.Await(soon, hasBlock) {
			return err
		}
	}
}

// consent checks a motion against this node's state, and signs it.
func (k *Keeper) consent(ctx context.Context, m *wire.Motion, isTrial bool) (tm.Signatures, error) {
	soon, cancel := context.WithTimeout(ctx, answerTimeout*3/4)
	defer cancel()
	if k.executor.Wait(soon, m.Decision.Block) != nil {
		return nil, statedb.ErrBehind
	}
	if isOfThisChain, err := k.chain.IsOfThisChain(ctx, &m.Decision); !isOfThisChain {
		return nil, cmp.Or(err, fmt.Errorf("this node has another block %d", m.Decision.Block))
	}
	absent := m.Flagged(wire.FlagAbsent)
	if members := wire.Without(absent, k.manager.LastIdentity().Departed(absent)...); len(members) > 0 {
		return nil, fmt.Errorf("%s is not asked, but it is a member of the network", members[0])
	}
	var err error
	switch m.Decision.Kind {
	case wire.OpenNew, wire.OpenAgain:
		if err = k.checkRecent(m); err == nil { // before it waits too, as blocks with a claim may be undone meanwhile
			err = k.checkOpening(soon, m)
		}
	case wire.Checkpoint:
		err = k.checkCheckpoint(ctx, m, isTrial)
	case wire.ApplyVote:
		err = k.checkChange(ctx, m, isTrial)
	case wire.HandedOver:
		err = k.checkHandover(ctx, m, isTrial)
	default:
		err = errors.New("only its operator casts this node's votes")
	}
	if err == nil {
		err = k.checkRecent(m)
	}
	if err != nil || isTrial {
		return nil, err
	}
	return k.manager.SignRecord(ctx, m.Decision.Encode(), m.Parties)
}

// checkRecent refuses a motion that names too old a block. The other checks have read the present results, and the decision must end
// with a chain that loses what these rest on. An opening rests only on the end of a claim to its chain id.
func (k *Keeper) checkRecent(m *wire.Motion) error {
	var last uint64
	if !m.Decision.Opens() {
		last = k.registry.LastRevision(m, k.manager.LastIdentity().Keys)
	} else if m.Decision.Number == 0 && k.wasClaimed(m.Parties) {
		last = k.registry.Latest().Block()
	}
	if m.Decision.Block >= last {
		return nil
	}
	return overtakenError{fmt.Errorf("another decision has landed since block %d: try again", m.Decision.Block), max(last, k.Block())}
}

// checkSnapshot refuses a motion unless this node has stored all of its snapshot, which it needs to rebuild its state.
func (k *Keeper) checkSnapshot(ctx context.Context, m *wire.Motion, h *statedb.Handover) error {
	_, missing, err := statedb.ReceiveSnapshot(ctx, k.manager, m, h, statedb.EachPayloadOnce())
	if missing != nil {
		return errors.New("the state has not arrived")
	}
	return err
}

// decide has a motion signed and published, and waits until isDone reports that it, or another party's, has taken effect.
func (k *Keeper) decide(ctx context.Context, m *wire.Motion, addAttachment func() error, isDone func() bool) error {
	signatures, err := k.collect(ctx, m, addAttachment)
	if err == nil && !isDone() {
		_, err = k.publishSigned(ctx, m, signatures, common.Address{})
	}
	if err != nil && !isDone() {
		return err
	}
	return k.AwaitChain(ctx, isDone)
}

// PublishAlone publishes a motion that needs only this node's signature.
func (k *Keeper) PublishAlone(ctx context.Context, m *wire.Motion) (common.Hash, error) {
	if err := k.chain.NameBlock(ctx, m); err != nil {
		return common.Hash{}, err
	}
	signatures, err := k.manager.SignRecord(ctx, m.Decision.Encode(), m.Parties)
	if err != nil {
		return common.Hash{}, err
	}
	return k.publishSigned(ctx, m, signatures, common.Address{})
}

func (k *Keeper) publishSigned(ctx context.Context, m *wire.Motion, signatures tm.Signatures, spared common.Address) (common.Hash, error) {
	data, err := k.manager.WrapRecord(ctx, m.Decision.Encode(), m.Parties, signatures)
	if err != nil {
		return common.Hash{}, err
	}
	return k.Publish(ctx, data, spared)
}

// AwaitChain waits until a block that has run makes a condition true.
func (k *Keeper) AwaitChain(ctx context.Context, isDone func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, chainTimeout)
	defer cancel()
	if !k.Await(ctx, isDone) {
		return errors.New("a transaction that the node has to send first is in no block yet: try again when the next block is there")
	}
	return nil
}
