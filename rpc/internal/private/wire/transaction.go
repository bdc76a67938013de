package wire

import (
	"errors"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

// MarkerAddress is the recipient of all markers, the same as GoQuorum's.
var MarkerAddress = common.HexToAddress("0x7a")

// Transaction is a private transaction, as its payload has it.
type Transaction struct {
	From    common.Address
	Nonce   uint64
	To      *common.Address // nil creates a contract
	Data    []byte
	Gas     uint64
	Parties []string // keys of all parties in their transaction managers, sorted
	Version int      // of the payload, which selects the rules of execution; set by Prepare

	// The following fields need payload version 2.

	// Signed is a transaction that a user has signed for the chain id of the parties. It provides To, Data and Gas, and
	// runs with its own sender and nonce. From and Nonce remain those of the marker.
	Signed     []byte
	GroupChain bool     // the opcode CHAINID returns the chain id of the parties; implied by Signed
	Message    bool     // To is an account: the data is delivered, and nothing runs
	Mandatory  []string // parties that cannot be removed from the contracts that the transaction creates

	ChainID  *big.Int // if set, Prepare refuses the transaction unless its parties have this chain id
	HasNonce bool     // the client has chosen Nonce

	// The following fields need payload version 4.
	Seen      uint64 // the transaction reads only those contracts with more parties that had these parties after this block
	StoredKey []byte // proves that Data is what a transaction from /storeraw was signed for

	Raw bool // the payload is bare data, so only Data is set; see Reader.Payload

	Overrides   Overrides // of a call
	IsTrial     bool      // the call only estimates what a transaction would do
	IsPending   bool      // the call runs in the next block
	AtBlockTime bool      // a call that names its block runs at that block's time, even while the chain makes no blocks
}

// Result is the result of a call that changes nothing.
type Result struct {
	Return  []byte
	GasUsed uint64
	Err     error  // why the call failed; nil if it succeeded
	Revert  []byte // data that the contract reverted with
}

// Receipt is the receipt of a private transaction.
type Receipt struct {
	Transaction common.Hash
	Index       uint
	Block       uint64      `rlp:"-"` // the store has it once for all receipts of the block
	BlockHash   common.Hash `rlp:"-"`
	From        common.Address
	To          *common.Address `rlp:"nil"`
	Contract    *common.Address `rlp:"nil"` // the contract that was created
	Status      uint64
	GasUsed     uint64
	Logs        []*types.Log
	Reason      string      // why the transaction failed; parties appear as keys, see tm.Client.WithNames
	Revert      []byte      // data that the contract reverted with
	Signed      []byte      `rlp:"optional"` // Transaction.Signed, if it used its nonce
	Group       common.Hash `rlp:"optional"` // hash of the parties, if the marker has their tag
	FirstLog    uint        `rlp:"optional"` // number of the public logs and of that group's logs before it in the block
}

// Fail sets the reason of a receipt, unless it is nil.
func (r *Receipt) Fail(reason error) *Receipt {
	if reason != nil {
		r.Reason = reason.Error()
	}
	return r
}

// SignedFor returns the transaction that a user has signed for the group with a chain id, or nil if the receipt has none.
func (r *Receipt) SignedFor(chainID uint64) *types.Transaction {
	tx := new(types.Transaction)
	if chainID == 0 || tx.UnmarshalBinary(r.Signed) != nil || tx.ChainId().Uint64() != chainID {
		return nil
	}
	return tx
}

// Contracts returns the contracts that the receipt says something about.
func (r *Receipt) Contracts() (found []common.Address) {
	for _, contract := range []*common.Address{r.To, r.Contract} {
		if contract != nil {
			found = append(found, *contract)
		}
	}
	for _, log := range r.Logs {
		found = append(found, log.Address)
	}
	return found
}

// NeedsRole reports whether a transaction needs a role that consensus cannot check. Consensus sees only the marker, which is
// a call by the marker's sender.
func (t *Transaction) NeedsRole() bool { return t.To == nil || t.Signed != nil }

// Spared returns the account whose next nonce the client has taken, if any; see Publisher.
func (t *Transaction) Spared() (account common.Address) {
	if t.HasNonce {
		account = t.From
	}
	return account
}

// UnpackSigned sets the fields that the signed transaction provides.
func (t *Transaction) UnpackSigned() error {
	var tx types.Transaction
	if err := tx.UnmarshalBinary(t.Signed); err != nil {
		return err
	}
	t.To, t.Data, t.Gas, t.GroupChain = tx.To(), tx.Data(), tx.Gas(), true
	return nil
}

// Signer checks the signed transaction against the chain id of its parties, and returns its sender and nonce.
func (t *Transaction) Signer(groupID *big.Int) (common.Address, uint64, error) {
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
