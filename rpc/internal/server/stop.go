package server

import (
	"context"
	"sync"
	"time"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// The node program kills this program 5 s after it has asked it to stop.
const (
	finishTime = time.Second     // for requests to end by themselves
	answerTime = 2 * time.Second // for those that were then interrupted
)

var errStopping = jsonrpc.Errorf(jsonrpc.CodeServer, "the node is stopping; nothing was done")

// requests are the requests that a server is answering.
type requests struct {
	open      sync.RWMutex    // each holds it for reading
	ctx       context.Context // ends when they must wait no longer
	interrupt func()
}

// begin returns false if the server is stopping. Otherwise the caller calls end once it has written the response.
func (r *requests) begin() bool { return r.open.TryRLock() }
func (r *requests) end()        { r.open.RUnlock() }

// Stop refuses new requests, and returns once the others have their answers. A client whose connection was only closed could
// not tell whether its transaction was sent.
func (s *Server) Stop() {
	answered := make(chan struct{})
	go func() {
		s.requests.open.Lock()
		close(answered)
	}()
	defer time.AfterFunc(finishTime, s.requests.interrupt).Stop()
	select {
	case <-answered:
	case <-time.After(finishTime + answerTime):
	}
}

// refuseAll returns the response to a message that arrives on an open connection while the server stops.
func refuseAll(reqs []*jsonrpc.Request, isBatch bool) []byte {
	responses := make([][]byte, len(reqs))
	for i, req := range reqs {
		if !req.IsNotification() {
			responses[i] = req.Response(nil, errStopping)
		}
	}
	if isBatch {
		return jsonrpc.Join(responses)
	}
	return responses[0]
}
