package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"

	"quorumkit.invalid/rpc/internal/filler"
)

// fill runs `quorumkit-rpc fill CHAINDATA BLOCKS`. The node program shows its lines as the node's progress.
func fill(ctx context.Context, args []string) error {
	if len(args) != 2 {
		return errors.New("usage: quorumkit-rpc fill CHAINDATA BLOCKS")
	}
	last, err := strconv.ParseUint(args[1], 10, 63)
	if err != nil {
		return err
	}
	return filler.Fill(ctx, args[0], last, func(done uint64) { fmt.Printf("INFO writing filler blocks: %d of %d\n", done, last) })
}

// recoverChain runs `quorumkit-rpc recover CHAINDATA RESULT RECOVERY...`. Each recovery is JSON. It writes the number of
// those that the chain has to the file RESULT.
func recoverChain(args []string) error {
	if len(args) < 3 {
		return errors.New("usage: quorumkit-rpc recover CHAINDATA RESULT RECOVERY...")
	}
	recoveries := make([]filler.Recovery, len(args)-2)
	for i, text := range args[2:] {
		if err := json.Unmarshal([]byte(text), &recoveries[i]); err != nil {
			return err
		}
	}
	count, err := filler.Recover(args[0], recoveries)
	if err != nil {
		return err
	}
	return os.WriteFile(args[1], []byte(strconv.Itoa(count)), 0o600)
}
