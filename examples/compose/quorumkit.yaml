# A shared test network in containers.
name: staging
runtime: compose
chain_id: 4712
nodes:
  validators: 4
consensus:
  kind: bft
rpc:
  ws: {enabled: true}
# One URL for all nodes: http://127.0.0.1:8540
gateway: true
# http://127.0.0.1:4545
dashboard: true
# Prometheus and Grafana
monitoring: true
