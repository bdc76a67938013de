apiVersion: v2
name: quorumkit
description: A permissioned Ethereum network, one pod per node
type: application
version: 0.4.0-dev0
appVersion: 0.4.0.dev0-geth1.17.12
# The disruption budget selects validators by the pod index label, which Kubernetes sets since 1.28.
kubeVersion: ">=1.28.0-0"
keywords: [ethereum, quorum, permissioned, bft, blockchain]
