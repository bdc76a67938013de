package methods

import "quorumkit.invalid/rpc/internal/jsonrpc"

// paramCounts has the number of required and of possible parameters of geth's methods that this program may answer itself.
var paramCounts = map[string]struct{ required, possible int }{
	"eth_call":                   {1, 4},
	"eth_estimateGas":            {1, 4},
	"eth_getBlockReceipts":       {1, 1},
	"eth_getCode":                {1, 2},
	"eth_getStorageAt":           {2, 3},
	"eth_getTransactionByHash":   {1, 1},
	"eth_getTransactionCount":    {1, 2},
	"eth_getTransactionReceipt":  {1, 1},
	"eth_sendRawTransaction":     {1, 1},
	"eth_sendRawTransactionSync": {1, 2},
	"eth_sendTransaction":        {1, 1},
}

// checkParamCount returns geth's error if a request has too few or too many parameters (rpc/json.go).
func checkParamCount(req *jsonrpc.Request) error {
	counts, ok := paramCounts[req.Method]
	if !ok || req.PrivateField != "" { // a route has a better error for private fields in the wrong place
		return nil
	}
	if err := req.DecodeParams(); err != nil {
		return err
	}
	switch n := req.NumParams(); {
	case n < counts.required:
		return jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "missing value for required argument %d", n)
	case n > counts.possible:
		return jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "too many arguments, want at most %d", counts.possible)
	}
	return nil
}
