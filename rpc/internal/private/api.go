// Package private runs the private transactions of the contracts that this node is a party of.
//
// A private transaction is an ordinary public one, the marker, whose data is the hash of a payload. Only the parties'
// transaction managers have the payload. Each party runs it on go-ethereum's EVM, in the order of the chain, with the private
// state of this package over the public state of the node's geth.
//
// A [Node] has one part for each subject. The [Executor] runs blocks and writes the ledger, which all others only read. The
// agreement compares digests with the other parties. The [Reader] answers the questions that the [Gate] lets through, the
// [Sender] checks and delivers this node's transactions, [Changes] plans changes of parties, and the [Keeper] makes the decisions
// that the parties put on the chain.
package private

import (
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
	storedKey []byte // proves that Data is what a transaction from /storeraw was signed for

	Raw bool // the payload is bare data, so only Data is set; see Reader.Payload

	Overrides   Overrides // of a call
	IsTrial     bool      // the call only estimates what a transaction would do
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

// Block is a block whose private transactions have run.
type Block struct {
	Number   uint64
	Hash     common.Hash
	Logs     []*types.Log // with the hashes of their markers; see LogsOn
	Receipts []*Receipt
	Removed  bool // the block was undone, as the chain or a payload changed
}

// Status is the state of a node.
type Status struct {
	Progress
	Held     []Hold     `json:"held"`
	NotFinal []NotFinal `json:"notFinal"`
	Lacking  []Lacking  `json:"lacking"`
	Failing  []string   `json:"failing"` // changes of parties and votes that keep failing
}

// Lacking is a member that has not confirmed some of this node's payloads.
type Lacking struct {
	Party    string `json:"party"`
	Name     string `json:"name"`
	Payloads int    `json:"payloads"`
	Since    int64  `json:"since"`
}
