# Every optional part.
replicaCount: 5
fullnameOverride: bank
image:
  repository: registry.example/quorumkit/node
  digest: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
imagePullSecrets:
  - name: registry
network:
  name: bank-of-examples
  chainId: 20261124
  consensus: {kind: clique, period: 5, epoch: 1000}
  engine: {state: pruned, cache: 512}
  genesis:
    gasLimit: 100000000
    nodeBalance: "0"
    alloc:
      "0x00000000000000000000000000000000000000aa": "1000000000000000000000000000"
      "0x00000000000000000000000000000000000000bb":
        balance: "1 ether"
        code: "0x6001"
        storage: {"0x01": "0x02"}
    predeploys: [multicall3]
persistence:
  size: 100Gi
  storageClass: fast
  annotations: {backup.example/daily: "true"}
nodeSelector: {kubernetes.io/os: linux}
tolerations:
  - {key: dedicated, operator: Equal, value: quorum, effect: NoSchedule}
priorityClassName: system-cluster-critical
podAnnotations: {example/annotation: "1"}
podLabels: {team: ledger}
extraEnv:
  - {name: TZ, value: UTC}
rpc:
  type: LoadBalancer
  port: 80
  sessionAffinity: None
  annotations: {service.example/internal: "true"}
  hostNames: [rpc.example]
networkPolicy:
  rpcFrom:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: apps}
  healthFrom: []
ingress:
  enabled: true
  className: nginx
  host: quorum.example
  tlsSecret: quorum-tls
  perNode:
    enabled: true
    annotations:
      bank-1: {ingress.example/auth-secret: second-bank}
serviceMonitor:
  enabled: true
  labels: {release: prometheus}
prometheusRule:
  enabled: true
  labels: {release: prometheus}
dashboard:
  enabled: true
  annotations: {grafana_folder: Ledgers}
dashboardPod:
  enabled: true
  hostNames: [look.example]
  from:
    - podSelector: {}
