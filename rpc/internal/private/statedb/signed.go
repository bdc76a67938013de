package statedb

import (
	"errors"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// UnusedNonce stands in for a nonce that is not taken yet, so that the address of a new contract is free.
const UnusedNonce = 1 << 62

// AdmitSigned checks a signed transaction, uses up its nonce, and replaces the marker's sender and nonce in t with its own.
func (r *Results) AdmitSigned(t *Placed, chainID *big.Int) (refusal, err error) {
	s := r.State
	g, err := s.Group(s.AddGroup(t.Parties))
	if err != nil {
		return nil, err
	}
	sender, nonce, refusal := t.Signer(g.ChainID(chainID))
	if refusal != nil {
		return refusal, nil
	}
	if hasPassedOn, err := s.registry.hasPassedOn(s, g, t.Parties); hasPassedOn || err != nil {
		return errors.New("the chain id has gone to other parties"), err
	}
	// The chain has checked the marker's nonce, so a transaction with the same sender and nonce needs no counter.
	if sender != t.From || nonce != t.Nonce {
		next, err := s.Nonce(chainID, g, sender)
		if err != nil {
			return nil, err
		}
		if nonce != next {
			return fmt.Errorf("the transaction has nonce %d, and the next nonce of %v is %d", nonce, sender, next), nil
		} else if refusal := CheckNonce(g.FirstNonce(chainID), nonce); refusal != nil {
			return refusal, nil
		}
		s.changes[string(g.nonceKey(sender))] = wire.Number(next + 1)
	}
	t.From, t.Nonce = sender, nonce
	if hasLost, err := s.registry.HasLost(s, g); hasLost || err != nil {
		return nil, err // the hash belongs to the chain of another group
	}
	// A hash keeps its first receipt, even if a cheat has got another group the same chain id, and repeats the transaction there. But
	// a late payload can change what has run before a group was final, so such an entry has a leading zero, and gives way to a final one.
	alias := keyOf(aliasKey, crypto.Keccak256(t.Signed))
	first, err := s.read(alias)
	if s.registry.Standing(g.Parties).IsFinalAfter(s.Block) && len(first) != common.HashLength {
		s.changes[string(alias)] = t.Marker.Bytes()
	} else if len(first) == 0 {
		s.changes[string(alias)] = append([]byte{0}, t.Marker[:]...)
	}
	return nil, err
}

func (s *State) SetAlias(alias, hash common.Hash) {
	s.changes[string(keyOf(aliasKey, alias[:]))] = hash[:]
}
