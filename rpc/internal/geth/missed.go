package geth

import (
	"bytes"

	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// noteMissed remembers the lowest block for which a client got null. geth answers so for a damaged block too.
func (c *Client) noteMissed(req *jsonrpc.Request, response []byte) {
	if req.Method != "eth_getBlockByNumber" && req.Method != "eth_getBlockReceipts" || !bytes.HasSuffix(response, []byte(`"result":null}`+"\n")) {
		return
	}
	number, err := hexutil.DecodeUint64(req.FirstParam().Str)
	if known := c.missed.Load(); err == nil && (known == 0 || number < known) {
		c.missed.Store(number)
	}
}

// TakeMissedBlock returns the lowest block for which a client got null since the last call, or 0.
func (c *Client) TakeMissedBlock() uint64 { return c.missed.Swap(0) }
