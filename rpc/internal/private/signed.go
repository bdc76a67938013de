package private

import (
	"errors"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
)

// unpackSigned sets the fields that the signed transaction provides.
func (t *Transaction) unpackSigned() error {
	var tx types.Transaction
	if err := tx.UnmarshalBinary(t.Signed); err != nil {
		return err
	}
	t.To, t.Data, t.Gas, t.GroupChain = tx.To(), tx.Data(), tx.Gas(), true
	return nil
}

// signer checks the signed transaction against the chain id of its parties, and returns its sender and nonce.
func (t *Transaction) signer(groupID *big.Int) (common.Address, uint64, error) {
	var tx types.Transaction
	err := tx.UnmarshalBinary(t.Signed)
	switch {
	case err != nil:
	case tx.Type() > types.DynamicFeeTxType:
		err = fmt.Errorf("a private transaction cannot have type %d", tx.Type())
	case !tx.Protected() || tx.ChainId().Cmp(groupID) != 0:
		err = fmt.Errorf("the transaction is not signed for the chain id of its parties, %v", groupID)
	case tx.Value().Sign() != 0:
		err = errors.New("a private transaction cannot send ether")
	default:
		sender, err := types.Sender(types.NewLondonSigner(groupID), &tx)
		if err != nil {
			err = errors.New("the transaction has an invalid signature")
		}
		return sender, tx.Nonce(), err
	}
	return common.Address{}, 0, err
}

// unusedNonce stands in for a nonce that is not taken yet, so that the address of a new contract is free.
const unusedNonce = 1 << 62

// asExecuted returns a copy of a transaction with the sender and nonce that it runs with.
func (s *Sender) asExecuted(t *Transaction) (Transaction, error) {
	executed := *t
	if t.Signed == nil {
		if !t.HasNonce {
			executed.Nonce = unusedNonce
		}
		return executed, nil
	}
	g, err := s.latestGroup(t.Parties)
	if err == nil {
		executed.From, executed.Nonce, err = t.signer(g.ChainID)
	}
	return executed, err
}

// admitSigned checks a signed transaction, uses up its nonce, and replaces the marker's sender and nonce in t with its own.
func (s *privateState) admitSigned(t *privateTransaction, chainID *big.Int) (refusal, err error) {
	g, err := s.group(s.addGroup(t.Parties))
	if err != nil {
		return nil, err
	}
	sender, nonce, refusal := t.signer(g.chainID(chainID))
	if refusal != nil {
		return refusal, nil
	}
	// The chain has checked the marker's nonce, so a transaction with the same sender and nonce needs no counter.
	if sender != t.From || nonce != t.Nonce {
		next, err := s.nonce(chainID, g, sender)
		if err != nil {
			return nil, err
		}
		if nonce != next {
			return fmt.Errorf("the transaction has nonce %d, and the next nonce of %v is %d", nonce, sender, next), nil
		}
		s.changes[string(g.nonceKey(sender))] = number(next + 1)
	}
	t.From, t.Nonce = sender, nonce
	s.setAlias(crypto.Keccak256Hash(t.Signed), t.marker)
	return nil, nil
}

func (s *privateState) setAlias(alias, hash common.Hash) {
	s.changes[string(key(aliasKey, alias[:]))] = hash[:]
}
