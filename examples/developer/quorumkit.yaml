# One node for developing contracts. Get ether for your account with `quorumkit faucet ADDRESS`.
name: developer
chain_id: 31337
nodes:
  validators: 1
consensus:
  kind: bft
  # A block for each transaction, at once, and no other blocks.
  period: 0
  empty_blocks: false
genesis:
  predeploys: [multicall3, deterministic_deployment_proxy]
rpc:
  # Serves WebSocket, and allows web pages on this machine.
  developer: true
ports:
  rpc: 8545
