package geth_test

import (
	"errors"
	"testing"

	"quorumkit.invalid/rpc/internal/geth"
)

func TestRefusalsHaveOneCause(t *testing.T) {
	cases := []struct {
		text                     string
		isPoolFull, isNonceTaken bool
	}{
		{"transaction underpriced", true, false},
		{"txpool is full", true, false},
		{"replacement transaction underpriced", false, true},
		{"nonce too low: next nonce 3, tx nonce 2", false, true},
		{"insufficient funds for gas * price + value", false, false},
	}
	for _, c := range cases {
		err := errors.New(c.text)
		if geth.IsPoolFull(err) != c.isPoolFull || geth.IsNonceTaken(err) != c.isNonceTaken {
			t.Errorf("%q: pool full %v, nonce taken %v", c.text, geth.IsPoolFull(err), geth.IsNonceTaken(err))
		}
	}
}
