# Seven validators, of which two may fail, each on its own host.
name: ledger
runtime: kubernetes
chain_id: 4713
nodes:
  validators: 7
  observers: 2
consensus:
  kind: bft
  period: 2
# Needs the Prometheus Operator.
monitoring: true
kubernetes:
  namespace: ledger
  # Replace it with your image: quorumkit image build --tag NAME && docker push NAME
  image: registry.example/quorumkit/node:1
  storage: 100Gi
  values:
    spread: hard
