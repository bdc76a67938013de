package logindex

import (
	"context"
	"fmt"

	"github.com/ethereum/go-ethereum/rpc"
)

// Start opens the index in a directory, and follows the geth with that socket until stop is called.
func Start(ctx context.Context, directory, socket string) (x *Index, stop func(), err error) {
	client, err := rpc.DialIPC(ctx, socket)
	if err != nil {
		return nil, nil, fmt.Errorf("log index: %w", err)
	}
	if x, err = Open(directory, gethChain{client}); err != nil {
		client.Close()
		return nil, nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		x.Follow(ctx, func(err error) { fmt.Printf("WARN the log index waits: %v\n", err) })
	}()
	return x, func() {
		cancel()
		<-done
		client.Close()
		x.Close()
	}, nil
}
