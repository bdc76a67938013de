package rpctest

import (
	"encoding/json"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
)

// Completed returns a fake geth's result for eth_fillTransaction and eth_signTransaction: the transaction without a signature.
func Completed(params string) string {
	var args []struct {
		To          *common.Address
		Nonce, Gas  *hexutil.Uint64
		Data, Input *hexutil.Bytes
	}
	if json.Unmarshal([]byte(params), &args) != nil || len(args) == 0 {
		return ""
	}
	fields := &types.LegacyTx{To: args[0].To}
	if args[0].Nonce != nil {
		fields.Nonce = uint64(*args[0].Nonce)
	}
	if args[0].Gas != nil {
		fields.Gas = uint64(*args[0].Gas)
	}
	for _, data := range []*hexutil.Bytes{args[0].Data, args[0].Input} {
		if data != nil {
			fields.Data = *data
		}
	}
	tx := types.NewTx(fields)
	raw, _ := tx.MarshalBinary()
	text, _ := tx.MarshalJSON()
	return fmt.Sprintf(`"result":{"raw":"%v","tx":%s}`, hexutil.Bytes(raw), text)
}
