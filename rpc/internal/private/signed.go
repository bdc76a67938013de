package private

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
)

// To a wallet, each group of parties looks like a chain of its own. The group's chain id keeps a signed transaction from
// being replayed in public or in another group. The group's range of nonces keeps the addresses of new contracts apart.

func groupSeed(chainID *big.Int, parties []string) []byte {
	id, group := common.BigToHash(chainID), partiesHash(union(parties))
	return crypto.Keccak256([]byte("quorumkit private group"), id[:], group[:])
}

// GroupChainID returns the chain id that users sign with for these parties. It is below MetaMask's limit.
func GroupChainID(chainID *big.Int, parties []string) *big.Int {
	return new(big.Int).SetUint64(1<<50 | binary.BigEndian.Uint64(groupSeed(chainID, parties))>>14)
}

// FirstNonce returns the nonce of an account's first signed transaction for these parties. It is below 2^53, the limit of
// JavaScript's integers.
func FirstNonce(chainID *big.Int, parties []string) uint64 {
	return 1<<52 | binary.BigEndian.Uint64(groupSeed(chainID, parties)[8:])>>36<<24
}

func groupNonceKey(parties common.Hash, account common.Address) []byte {
	return key(nonceKey, parties[:], account[:])
}

// groupNonce returns the nonce of an account's next signed transaction for these parties.
func (s *privateState) groupNonce(chainID *big.Int, parties []string, account common.Address) (uint64, error) {
	value, err := s.read(groupNonceKey(partiesHash(parties), account))
	if err != nil || len(value) == 0 {
		return FirstNonce(chainID, parties), err
	}
	return binary.BigEndian.Uint64(value), nil
}

// unpackSigned sets the fields that the signed transaction provides.
func (t *Transaction) unpackSigned() error {
	var tx types.Transaction
	if err := tx.UnmarshalBinary(t.Signed); err != nil {
		return err
	}
	t.To, t.Data, t.Gas, t.GroupChain = tx.To(), tx.Data(), tx.Gas(), true
	return nil
}

// signer checks the signed transaction and returns its sender and nonce.
func (t *Transaction) signer(chainID *big.Int) (common.Address, uint64, error) {
	var tx types.Transaction
	err := tx.UnmarshalBinary(t.Signed)
	switch groupID := GroupChainID(chainID, t.Parties); {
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

// asExecuted returns a copy of a transaction with the sender and nonce that it runs with.
func (c *chain) asExecuted(t *Transaction) (Transaction, error) {
	executed := *t
	if t.Signed == nil {
		return executed, nil
	}
	config, err := c.chainConfig()
	if err == nil {
		executed.From, executed.Nonce, err = t.signer(config.ChainID)
	}
	return executed, err
}

// admitSigned checks a signed transaction, uses up its nonce, and replaces the marker's sender and nonce in t with its own.
func (s *privateState) admitSigned(t *privateTransaction, chainID *big.Int) (refusal, err error) {
	sender, nonce, refusal := t.signer(chainID)
	if refusal != nil {
		return refusal, nil
	}
	// The chain has checked the marker's nonce, so a transaction with the same sender and nonce needs no counter.
	if sender != t.From || nonce != t.Nonce {
		next, err := s.groupNonce(chainID, t.Parties, sender)
		if err != nil {
			return nil, err
		}
		if nonce != next {
			return fmt.Errorf("the transaction has nonce %d, and the next nonce of %v is %d", nonce, sender, next), nil
		}
		s.changes[string(groupNonceKey(partiesHash(t.Parties), sender))] = number(next + 1)
	}
	t.From, t.Nonce = sender, nonce
	s.setAlias(crypto.Keccak256Hash(t.Signed), t.marker)
	return nil, nil
}

func (s *privateState) setAlias(alias, hash common.Hash) {
	s.changes[string(key(aliasKey, alias[:]))] = hash[:]
}
