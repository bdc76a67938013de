package private_test

import (
	"sync"
	"testing"
)

func TestOrderedURLNumbersAllLogsTogetherOrWaits(t *testing.T) {
	t.Parallel()
	for state, reason := range map[string]string{"current": "", "other held": "held", "stopped": "stopped"} {
		s := serve(t, state)
		var asking sync.WaitGroup // a refusal takes some seconds
		for _, tc := range [][4]string{
			{"eth_getLogs", `[{"blockHash":"BLOCK"}]`, "#.logIndex", `["0x0","0x1","0x2","0x3"]`},
			{"eth_getLogs", `[{"fromBlock":"NUMBER","address":"PUBLIC"}]`, "#.logIndex", `["0x0","0x3"]`},
			{"eth_getFilterLogs", `["FILTER"]`, "#.logIndex", `["0x2"]`},
			{"eth_getBlockReceipts", `["BLOCK"]`, "#.logs.#.logIndex", `[["0x0"],["0x1"],["0x2"],["0x3"]]`},
			{"eth_getTransactionReceipt", byHash, "logs.#.logIndex", `["0x2"]`},
			{"eth_getPrivateTransactionReceipt", byHash, "logs.#.logIndex", `["0x2"]`},
			{"eth_getTransactionReceipt", `["` + s.Block.Transactions()[3].Hash().Hex() + `"]`, "logs.#.logIndex", `["0x3"]`},
		} {
			asking.Go(func() {
				answer := s.ask("/ordered", tc[0], tc[1])
				if answer.Get("error.data.reason").Str != reason || reason == "" && answer.Get("result."+tc[2]).Raw != tc[3] {
					t.Error(state, tc, answer.Get("error"), answer.Get("result."+tc[2]))
				}
			})
		}
		asking.Wait()
	}
}
