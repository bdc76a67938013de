package outbox

import (
	"math/big"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/ethconfig"
)

func offering(feeCap, tip int64) func(*types.DynamicFeeTx) {
	return func(tx *types.DynamicFeeTx) { tx.GasFeeCap, tx.GasTipCap = big.NewInt(feeCap), big.NewInt(tip) }
}

func TestPriceThatNoBlockEverTakesIsRefused(t *testing.T) {
	t.Parallel()
	const tip = 1e9
	n := newNode(t, Settings{MinTip: tip}, func(eth *ethconfig.Config) { eth.Miner.GasPrice = big.NewInt(tip) })
	for _, price := range []int64{tip, tip + lowestBaseFee - 1} {
		refusal := n.call("eth_sendRawTransaction", rawOf(transfer(aliceKey, 0, offering(price, tip)))).Get("error.message").Str
		if !strings.Contains(refusal, "never less than 1000000007; nothing was sent") {
			t.Errorf("%d: %s", price, refusal)
		}
	}
	lowest := transfer(aliceKey, 0, offering(tip+lowestBaseFee, tip))
	n.send(lowest)
	n.want(lowest, "pending", "it offers 1000000007 wei for gas, and a block needs")
	n.mine(lowest) // once the base fee has fallen
}
