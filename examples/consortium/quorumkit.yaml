# Four members, of which one may fail, and a regulator.
name: consortium
chain_id: 4711
nodes:
  validators: 4
  observers: 1
consensus:
  kind: bft
  period: 2
transaction_manager:
  # The regulator's node is a party of every private contract.
  always_for: [node5]
