package main

import (
	"bufio"
	"context"
	"io"
	"strings"
)

// limits bound what a client can ask for; 0 stands for no limit.
type limits struct {
	calls   int   // in a batch
	answers int   // bytes that a batch is answered with
	body    int64 // bytes of an HTTP request
}

// service answers requests for one kind of client.
type service struct {
	geth   *backend
	rules  rules
	limits limits
}

// settle is like the method of `rules`, and adds the work for public requests that geth alone would not answer well.
func (s *service) settle(call *request) ([]byte, work) {
	text, own := s.rules.settle(call)
	if text != nil {
		return text, nil
	}
	public := s.signFree(call)
	if public == nil {
		public = s.longLogs(call)
	}
	if own == nil {
		return nil, public
	} else if public == nil {
		return nil, own
	}
	return nil, func(ctx context.Context) (any, error) {
		result, err := own(ctx)
		if err == errPublic {
			return public(ctx)
		}
		return result, err
	}
}

// settleUnsubscribed is like settle, for a request that cannot subscribe: over HTTP, or in a batch.
func (s *service) settleUnsubscribed(call *request) ([]byte, work) {
	text, work := s.settle(call)
	if text == nil && strings.HasSuffix(call.Method, subscribes) {
		return errorf(codeMethod, notSubscribing).answer(call.id()), nil
	}
	return text, work
}

// answerOne writes the answer to a request that is no subscription.
func (s *service) answerOne(ctx context.Context, call *request, to io.Writer) {
	text, work := s.settleUnsubscribed(call)
	if text == nil && work == nil {
		work = s.publishOne(call)
	}
	if work != nil {
		text = work.answer(ctx, call)
	}
	if call.isNotification() {
		if text == nil {
			s.geth.ask(ctx, call.appendTo(nil), nil)
		}
		return
	}
	if text == nil && call.isQuick() {
		var err error
		if text, err = s.geth.answerTo(ctx, call); err != nil {
			text = failureOf(err).answer(call.id())
		}
	}
	if text == nil {
		var begun bool
		err := s.geth.ask(ctx, call.appendTo(nil), func(answers *bufio.Reader) error {
			if _, err := answers.Peek(1); err != nil {
				return err
			}
			begun = true
			return copyAnswer(to, answers)
		})
		if err == nil || begun {
			return
		}
		text = failureOf(err).answer(call.id())
	}
	to.Write(text)
}
