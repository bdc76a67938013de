// Package private runs the private transactions of the contracts that this node is a party of.
//
// A private transaction is an ordinary public one, the marker, whose data is the hash of a payload. Only the parties'
// transaction managers have the payload. Each party runs it on go-ethereum's EVM, in the order of the chain, with the private
// state over the public state of the node's geth.
//
// A [Node] connects the packages below this one, and its [Sender] checks and delivers this node's transactions. The tests here run
// whole nodes. rpc/README.md follows one transaction through the packages.
package private
