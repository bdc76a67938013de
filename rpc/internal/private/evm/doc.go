// Package evm reads blocks and the public state from geth, and runs one private transaction on go-ethereum's EVM.
package evm
