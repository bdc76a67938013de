# Follows the settings of `quorumkit connect --to env`.
if [ "$SIGNER" = node ]; then
    signer=(--unlocked --from "$(cast rpc eth_accounts | tr -d '[]"')")
else
    signer=(--private-key "$PRIVATE_KEY")
fi
deploy() { cast send "${signer[@]}" --create "$1" | awk '$1 == "contractAddress" { print $2 }'; }

implementation=$(deploy "$IMPLEMENTATION")
proxy=$(deploy "${PROXY/ADDRESS/${implementation#0x}}")
cast send "${signer[@]}" "$proxy" 'add(uint256)' 7 >/dev/null
event=$(cast logs --from-block 0 --address "$proxy" | awk '$1 == "data:" { print $2 }')
echo "$proxy" "$(cast to-dec "$event")" "$(cast call "$proxy" 'total()(uint256)')"
