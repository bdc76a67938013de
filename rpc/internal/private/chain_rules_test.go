package private

import (
	"strings"
	"testing"

	"quorumkit.invalid/rpc/internal/private/evm"
)

func TestOnlyUnknownRulesOfTheChainAreRefused(t *testing.T) {
	for rules, refusal := range map[string]string{
		`{"chainId":7,"londonBlock":0,"osakaTime":0,"amsterdamTime":9223372036854775807}`: "",
		`{"chainId":7,"laterTime":null,"enableLater":false,"laterAddress":"0x00"}`:        "",
		`{"chainId":7,"laterTime":0}`:      "the rule laterTime",
		`{"chainId":7,"laterBlock":12}`:    "the rule laterBlock",
		`{"chainId":7,"enableLater":true}`: "the rule enableLater",
		`null`:                             "does not tell",
	} {
		_, err := evm.ParseChainRules([]byte(rules))
		if (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
			t.Errorf("%s: got %v, want %q", rules, err, refusal)
		}
	}
}
