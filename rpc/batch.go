package main

import (
	"bytes"
	"context"
	"sync"
)

// chunk is how many requests of a batch are answered at once. It bounds by how much a batch can exceed the size of its answer.
const chunk = 50

// independent are the methods whose requests do not affect each other, so that neighbours in a batch can run concurrently.
var independent = map[string]bool{
	"eth_call": true, "eth_estimateGas": true, "eth_getCode": true, "eth_getStorageAt": true, "eth_fillTransaction": true,
	"eth_getTransactionReceipt": true, "eth_getPrivateTransactionReceipt": true,
}

// answerBatch gives the answer to a batch: none where it holds nothing but notifications.
func (s *service) answerBatch(ctx context.Context, calls []request) []byte {
	if len(calls) == 0 {
		return errorf(codeRequest, "empty batch").answer(null)
	}
	if s.limits.calls > 0 && len(calls) > s.limits.calls {
		return listOf([][]byte{errorf(codeRequest, "batch too large").answer(calls[0].id())})
	}
	answers := s.answerInOrder(ctx, calls)
	s.geth.publishRefused(ctx, calls, answers)
	for i := range calls {
		if calls[i].isNotification() {
			answers[i] = nil
		}
	}
	return listOf(answers)
}

// answerInOrder answers requests group by group, so that each request sees the effects of those before it. A group is a run of
// requests for geth, a run of one independent method, or a single request.
func (s *service) answerInOrder(ctx context.Context, calls []request) [][]byte {
	answers, works := make([][]byte, len(calls)), make([]work, len(calls))
	first, size := 0, 0
	finishGroup := func(end int) {
		s.answerGroup(ctx, calls[first:end], works[first:end], answers[first:end])
		for ; first < end; first++ {
			size += len(answers[first])
		}
	}
	for i := range calls {
		call := &calls[i]
		if works[first] != nil && (call.Method != calls[first].Method || !independent[call.Method]) || i-first == chunk {
			finishGroup(i)
		}
		if s.limits.answers > 0 && size > s.limits.answers {
			answers[i] = errorf(codeTooLarge, "response too large").answer(call.id())
			continue
		}
		if answers[i], works[i] = s.settleUnsubscribed(call); works[i] != nil && works[first] == nil {
			finishGroup(i)
		}
	}
	finishGroup(len(calls))
	return answers
}

// answerGroup fills in the missing answers: by the requests' work, and the rest by one message to geth.
func (s *service) answerGroup(ctx context.Context, calls []request, works []work, answers [][]byte) {
	var working sync.WaitGroup
	for i, work := range works {
		if work != nil {
			working.Go(func() { answers[i] = work.answer(ctx, &calls[i]) })
		}
	}
	working.Wait()
	var public []request
	var places []int
	for i := range calls {
		if answers[i] == nil {
			public, places = append(public, calls[i]), append(places, i)
		}
	}
	if public == nil {
		return
	}
	found, err := s.geth.askAll(ctx, public)
	for i, place := range places {
		if err != nil {
			answers[place] = failureOf(err).answer(public[i].id())
		} else {
			answers[place] = found[i]
		}
	}
}

// listOf joins JSON values to an array on one line. It leaves out nil values, and returns nil if there are no others.
func listOf(values [][]byte) (text []byte) {
	for _, value := range values {
		if value != nil {
			text = append(append(text, ','), bytes.TrimSpace(value)...)
		}
	}
	if text == nil {
		return nil
	}
	text[0] = '['
	return append(text, "]\n"...)
}
