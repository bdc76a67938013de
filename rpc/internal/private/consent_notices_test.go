package private

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// Consent: a party that is removed unasked gets a notice. See also testdata/consent/notices.

// Each transaction of a group asks for the texts of its open notices.
func TestTextOfAFalseNoticeIsReadOnce(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	junk, _ := statedb.Attach(t.Context(), d.Manager, abd, []byte("no proposal"))
	c.signedBy(removal(d, abd, ab, []string{"D"}, junk), "D")
	c.commit(c.all()...)
	notice := a.Ledger.Registry.Unanswered()[0]
	ended, end := context.WithCancel(t.Context()) // the manager cannot be asked with this
	end()
	for _, ctx := range []context.Context{t.Context(), ended} {
		if p, err := a.Ledger.ProposalOfNotice(ctx, c.managerOf("A"), notice); p != nil || err != nil {
			t.Error(p, err)
		}
	}
}

func TestNodeKeepsNoRecordOfAStrangerAndFewOfAParty(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	stored := func() (count int) {
		c.commit(a)
		return a.storedDecisions()
	}
	before := stored()
	for i := range statedb.MaxNotices + 5 {
		attachment := fmt.Appendf(nil, "%032d", i)
		c.signedBy(removal(a, []string{"A", "Z"}, []string{"A"}, []string{"Z"}, attachment), "Z")
		c.signedBy(removal(d, abd, ab, []string{"D"}, attachment), "D")
	}
	if kept := stored() - before; kept != statedb.MaxNotices || len(a.Status().Held) > 0 {
		t.Error(kept, a.Status().Held)
	}
	c.edit("A", func(m *fakeManager) {
		if m.verified != before+statedb.MaxNotices {
			t.Errorf("%d records were verified, and %d kept", m.verified, before+statedb.MaxNotices)
		}
	})
}

func TestTextOfANoticeIsReadOnlyUpToTheSizeOfAProposal(t *testing.T) {
	t.Parallel()
	_, a, _, d := finalBoxes(t)
	// The tests' payloads are tiny, and would take minutes to fill 2 MiB. So most of the limit counts as used.
	used := 2<<20/statedb.AttachmentPartBytes - 3
	rest := 2<<20 - used*statedb.AttachmentPartBytes
	for size, isRead := range map[int]bool{rest: true, rest + 2*statedb.AttachmentPartBytes: false} {
		mayRead := statedb.PayloadsOfAProposal()
		for range used {
			mayRead(nil)
		}
		name, err := statedb.Attach(t.Context(), d.Manager, abd, make([]byte, size))
		if err != nil {
			t.Fatal(err)
		}
		text, missing, err := statedb.ReadAttachment(t.Context(), a.Manager, abd, name, mayRead)
		if (len(text) == size) != isRead || missing != nil || err != nil {
			t.Error(size, len(text), missing, err)
		}
	}
}

func TestOutsiderCannotSuppressANotice(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	forged, real := removal(d, ad, []string{"A"}, []string{"D"}, make([]byte, 32)), removal(b, ab, []string{"A"}, []string{"B"}, common.Hash{1}.Bytes())
	forged.Decision.Proposal = real.Decision.Proposal
	c.signedBy(forged, "D")
	c.commit(a)
	c.signedBy(real, "B")
	c.commit(a)
	if all := a.Ledger.Registry.NoticesFor(a.Manager.LastIdentity()); len(all) != 2 {
		t.Error("notices:", len(all), all[0].Authors())
	}
}

func TestOneAuthorCannotSuppressANoticeThatAnotherHasSigned(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	attachment := make([]byte, 32)
	c.signedBy(removal(a, abd, []string{"B", "D"}, ab, attachment), "A")
	c.signedBy(removal(a, abd, []string{"D"}, ab, attachment), "A", "B")
	c.commit(d)
	if kept := d.Ledger.Registry.Unanswered(); len(kept) != 2 {
		t.Error(kept)
	}
}

// The operator approves a false notice by mistake, and declines it while the approval is on its way to a block.
func TestAnswerThatIsCorrectedBeforeTheNextBlockCounts(t *testing.T) {
	t.Parallel()
	for _, hasDeclinedBefore := range []bool{false, true} {
		t.Run(fmt.Sprint("declined before: ", hasDeclinedBefore), func(t *testing.T) {
			t.Parallel()
			c, a, _, _ := finalBoxes(t)
			notice := c.falseNotice(&wire.Proposal{Contracts: c.contracts[1:2], Before: abd}, common.Address{7})
			change := statedb.Notice{Decided: &wire.Decided{Motion: *notice}}.Address()
			c.signedBy(notice, "D")
			if c.commit(a); hasDeclinedBefore {
				c.answer(a, change, false)
			}
			var answers sync.WaitGroup
			port := c.patientPortOf(a).atOnce()
			vote := func(approves bool) {
				port.ask("quorumkit_votePartyChange", `["%v",%v]`, change, approves).want("", "0x...")
			}
			c.delaying(func() {
				answers.Go(func() { vote(true) })
				c.untilDelayed(1)
				before := gateOf(a).questions.Load()
				answers.Go(func() { vote(false) })
				c.until("the second request has passed the gate", func() bool { return gateOf(a).questions.Load() > before || t.Failed() })
			})()
			answers.Wait()
			c.untilChange(a, change, ledger.ChangeDeclined)
		})
	}
}
