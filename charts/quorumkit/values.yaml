# All values of the chart. guides/values.md is generated from the comments that begin with `# --`; run `make docs`.

# -- Only for charts that depend on this chart with `condition: quorumkit.enabled`.
enabled: true
# -- Do not set it. It is missing from the defaults of earlier charts, which `helm upgrade --reuse-values` keeps.
defaultsVersion: 2

# -- Number of nodes. Nodes after the first `validators` are observers, which only follow the chain. For scaling down
# see `force.scaleDown`.
replicaCount: 10
# -- Number of validators in the genesis, from the first node on. Empty means `replicaCount` at the install. Never
# changes afterwards: an upgrade without it keeps the number, which is read from the cluster. Set it if charts are
# rendered without a cluster (`helm template`, Argo CD).
validators: null

# -- The label `app.kubernetes.io/name` of all resources. Empty means the chart's name. Never changes after the install.
nameOverride: ""
# -- Name of all resources, and prefix of the pods' names. Empty means the release's name.
fullnameOverride: ""
# -- Additional labels for all resources except the claims.
commonLabels: {}
# -- DNS domain of the cluster. Only needed so that JSON-RPC accepts requests to the services' full names.
clusterDomain: cluster.local

image:
  # -- Node image, as built by `quorumkit image build`.
  repository: quorumkit/node
  # -- Tag of the image. Empty means the tag for the chart's version and the client in `network.engine`.
  tag: ""
  # -- Digest of the image (`sha256:…`). Takes precedence over the tag.
  digest: ""
  # -- Image pull policy. Empty means `IfNotPresent`, and `Never` if the repository begins with `quorumkit/`: that is
  # the name of a local build, and this project does not own the namespace on Docker Hub.
  pullPolicy: ""
# -- Names of Secrets for pulling the image: `[{name: …}]`.
imagePullSecrets: []

network:
  # -- Name of the network in logs and metrics. Empty means the name of all resources. Never changes after the install.
  name: ""
  # -- Id of the network directory from which `quorumkit up` installs the chart (its file `network-id`). A label of the
  # StatefulSet and the claims, which distinguishes networks of the same name. Empty keeps the existing label.
  id: ""
  # -- EIP-155 chain id. Never changes after the install.
  chainId: 1337
  consensus:
    # -- `bft` or `clique`; with engine goquorum `qbft`, `ibft`, `raft` or `clique`. Empty means the consensus kind of
    # the existing release or claims, and for a new network bft with geth and qbft with goquorum. Never changes after
    # the install. Set it if charts are rendered without a cluster.
    kind: ""
    # -- Seconds between blocks (raft creates blocks only when there are transactions). Never changes after the install.
    period: 1
    # -- Whether BFT creates a block in each period even if there are no transactions. Never changes after the install.
    emptyBlocks: true
    # -- Number of blocks after which pending votes are dropped. Never changes after the install.
    epoch: 30000
    # -- Seconds that a round of QBFT or IBFT waits for its proposal. Never changes after the install.
    requestTimeout: 4
    # -- Maximum seconds that a round of QBFT waits, however long validators were offline. Never changes after the
    # install.
    maxRequestTimeout: 30
    # -- Milliseconds between two blocks of raft under load.
    raftBlockTime: 50
  engine:
    # -- Client: `geth` or `goquorum`. Never changes after the install.
    kind: geth
    # -- Version of the client, as in the image. Empty means 1.17.12 for geth, 1.13.15 for geth with clique, and 24.4.1
    # for goquorum.
    version: ""
    # -- `history` (only with bft): the state of every block, for calls, balances and traces. `archive`: the state of
    # every block, written to disk with the block. `pruned`: with bft, the state of the last 128 blocks; otherwise the
    # state is in memory for up to an hour, and if all clients are killed at once, the network loses these blocks. Empty
    # means history with bft, and archive otherwise.
    state: ""
    # -- Memory for the client's database cache, in MiB.
    cache: 128
    # -- Log level of the client: 3 for normal, 4 for more and 5 for all messages. Empty means the client's default, 3.
    verbosity: null
    # -- Additional flags of the client, each `--name` or `--name=value`, such as `--txpool.globalslots=20000`. Flags
    # that the chart or the node program sets are rejected.
    clientArguments: []
  # -- Private transactions with geth and bft: each node then has a transaction manager. They can be switched on later.
  # goquorum has them unless `transactionManager` is `none`.
  privateTransactions: false
  # -- Transaction manager of each goquorum client: `builtin`, which is Quorumkit's own, or `none`. Never changes after
  # the install.
  transactionManager: builtin
  genesis:
    # -- Maximum gas of a block. Empty means 1000000000 with bft, and 30000000 otherwise. Never changes after the
    # install.
    gasLimit: null
    # -- Whether transactions can always be free. With goquorum they always are. Empty means free with bft if no price
    # is set, and not free otherwise. Never changes after the install.
    freeGas: null
    # -- Base fee of the first block in wei per gas (EIP-1559), with bft. Never changes after the install.
    baseFee: "0"
    # -- Minimum tip for transactions in wei per gas, with bft.
    gasPrice: "0"
    # -- The rules that contracts follow from the first block on, with bft: `osaka` or `amsterdam`. Empty means `osaka`.
    # Never changes after the install; a running network changes its fork with `quorumkit rules set --fork`.
    fork: null
    # -- Initial balance of each validator's own account in wei. Write large numbers in quotes, or as "1000 ether".
    # Never changes after the install.
    nodeBalance: "1000000000000000000000"
    # -- Additional accounts with their balances in wei, both in quotes: `{"0x…": "1000"}`; or with `balance`, `nonce`,
    # `code` and `storage`, as in geth's genesis. Never changes after the install.
    alloc: {}
    # -- Well-known contracts at the addresses where tools expect them, such as `[multicall3,
    # deterministic_deployment_proxy]`. Never changes after the install.
    predeploys: []

# -- Fields of `quorumkit.yaml` that have no value in this chart, such as `{transaction_manager: {always_for: [node4]}}`.
# They go into the nodes' spec unchanged, and the nodes check them when they start. Write large numbers in quotes.
spec: {}

joinSecret:
  # -- Your own Secret with the join secret. Empty means that the chart creates one at the install, and keeps it in
  # upgrades.
  existingSecret: ""
  # -- Key in the Secret.
  key: join-secret

keys:
  # -- Key service that seals each node's keys from its next start on, with bft: `vault://HOST/transit/KEY`,
  # `pkcs11:token=…;object=…` or `command:PROGRAM`. With `vault://…?role=ROLE` the pods log in with their service
  # account. Empty leaves the keys as they are.
  seal: ""
  # -- Public half of an age key (`age1…`) that opens the keys too, if the service's key is lost.
  offline: ""
  # -- Ed25519 key with which a new node votes, and which never leaves its service; written like `keys.seal`. With
  # several nodes, put `{node}` into the key's name. An existing node moves there with `keys rotate`.
  validator: ""
  # -- Secret whose keys become the service's credentials, such as `VAULT_TOKEN` or `QUORUMKIT_PKCS11_PIN`.
  existingSecret: ""
  # -- Certificates of the authority that signed Vault's certificate, as PEM text (`--set-file`).
  ca: ""
  # -- Addresses of the service: a list of NetworkPolicy peers. Empty lets the pods reach Vault's port anywhere, and no
  # other service.
  to: []

backup:
  # -- Where each node puts its scheduled backups, with bft: `s3://BUCKET/FOLDER`, `gs://…`, `az://…`, or a directory on
  # one of `extraVolumes`. Empty means no backups.
  to: ""
  # -- Public halves of age keys (`age1…`), each of which opens the backups. Needed with `backup.to`.
  recipients: []
  # -- When to make a backup, as in cron, in UTC. Empty means `0 2 * * *`.
  schedule: ""
  # -- Number of each node's backups to keep. Empty means 14.
  keep: null
  # -- Secret whose keys become the store's credentials, such as `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and
  # `AWS_REGION`. `restore.from` uses it too, as it does the next three values.
  existingSecret: ""
  # -- URL of an S3 server other than Amazon's, such as `https://s3.example:9000`.
  endpoint: ""
  # -- Certificate of that server's private authority, in PEM: `--set-file backup.ca=ca.pem`.
  ca: ""
  # -- Addresses of the store: a list of NetworkPolicy peers. Empty lets the pods reach the port of `backup.endpoint`, or
  # 443, anywhere.
  peers: []

restore:
  # -- Where a pod with an empty volume finds its backup: a folder like `backup.to`, of which it takes the newest, or one
  # backup. Without a backup there, the pod does not start. A volume with data is never changed.
  from: ""
  # -- Secret with the private age key. Only the init container `restore` gets it, and only an empty volume needs it.
  existingSecret: ""
  # -- Key in the Secret.
  key: identity

member:
  # -- For a release that is one organisation's node in a network with invitations: the host name or IP address at which
  # the other members reach it. It must lead to the Service `POD-peer`, which `consortium.service` configures. Needs
  # `replicaCount: 1`.
  host: ""
  # -- Name of the member that founds a new network, such as `bank`. An invited member's name is in its invitation.
  name: ""
  invitation:
    # -- Secret with the invitation of `quorumkit members invite`, to join a network. Only the first start reads it.
    existingSecret: ""
    # -- Key in the Secret.
    key: invitation
  link:
    # -- One port with TLS for all traffic between members, such as 443; 0 for five ports. Empty means five, but a node
    # that a member with a link has invited then has its link on port 9546.
    port: null
    # -- HTTP proxy for connections to the other members' links: `http://HOST:PORT` or `http://USER@HOST:PORT`.
    proxy: ""
    # -- Secret with the key `password`, for the proxy's user.
    proxySecret: ""
    # -- Secret with `tls.crt` and `tls.key`: your certificate for `member.host`. Empty means that the link makes its own.
    certificateSecret: ""
    # -- Secret with `ca.crt`: the authority that must have issued the certificates of all other members.
    authoritySecret: ""

# -- For a node that founds its network alone: whether it has done so. If it has, a pod with an empty volume waits for its
# backup, and founds no second ledger. Empty means that the node notes this itself in the ConfigMap `NAME-founded`, for
# which it gets a Role and a token. If you cannot allow that, install with `false`, and then set `true`.
founded: null

consortium:
  # -- For a network in several clusters: the host name or IP address of every node of every organisation, from node1
  # on. Empty means that this release is the whole network.
  hosts: []
  # -- Number of this release's first node. Never changes after the install.
  firstNode: 1
  # -- Addresses of all organisations' nodes, including this release's: a list of NetworkPolicy peers. Empty opens the
  # peer ports to every address, and lets a member's node dial every address and TCP port.
  peers: []
  service:
    # -- Type of each node's Service `POD-peer`, to which its host must lead: `LoadBalancer` or `ClusterIP`.
    type: LoadBalancer
    # -- Annotations of these Services.
    annotations: {}
    # -- Further annotations by pod, such as a fixed address or a DNS name: `{mynet-0: {…}}`.
    annotationsByPod: {}
    # -- With LoadBalancer: allowed addresses, as CIDRs. Empty means all.
    loadBalancerSourceRanges: []
    # -- With `loadBalancerSourceRanges` and several nodes: the addresses of this cluster's pods, as CIDRs. They are
    # allowed too, as the release's own nodes also reach each other through these Services.
    podRanges: []
    # -- With LoadBalancer: its class. Empty means the cluster's default.
    loadBalancerClass: ""

persistence:
  # -- Size of each node's volume. Empty means 40Gi, which lasts a year with a block every second; or 10Gi, as in earlier
  # releases, if the chart is rendered without a cluster. An existing StatefulSet keeps its size.
  size: ""
  # -- StorageClass of the volumes. Empty means the cluster's default; `-` means none, for existing volumes.
  storageClass: ""
  # -- Access modes of the volumes.
  accessModes: [ReadWriteOnce]
  # -- Annotations of the claims.
  annotations: {}
  # -- Labels of the volumes that the claims may use (selector of the claims).
  selector: {}
  # -- Your own claim, for a single node. For several nodes, existing claims with the names `data-NAME-0` and so on are
  # used, where NAME is the name of all resources.
  existingClaim: ""
  # -- Whether the StatefulSet's claim template has the label `quorumkit.org/consensus`. Only needed if charts are
  # rendered without a cluster, and the cluster refuses to update the StatefulSet. Empty means that it has the label for
  # all consensus kinds except clique with geth and qbft.
  consensusLabel: null
  # -- What happens to the claims at `helm uninstall`: `Retain` keeps keys and chain, `Delete` deletes them.
  whenDeleted: Retain
  # -- What happens to the claims of nodes that are removed by scaling down.
  whenScaled: Retain

updateStrategy:
  # -- `OnDelete`: a pod is updated when you delete it, so you control the pace. `RollingUpdate`: Kubernetes updates the
  # pods one by one, the last pod first.
  type: OnDelete
  # -- With `RollingUpdate`, only the pods whose names end in this number or a higher one are updated.
  partition: 0
# -- Seconds that a pod must be in sync before the next one is updated.
minReadySeconds: 10
# -- Seconds for a pod to stop: slightly more than the node program's own limit for its client.
terminationGracePeriodSeconds: 75

# -- Resources of the nodes' pods. A node without transactions used 115 to 140 MiB and 1 % of a processor, with BFT 150
# to 165 MiB and 5 %. State, cache and calls need more. The limit allows for many large transactions at once, which
# cannot be prevented if gas is free.
resources:
  requests:
    cpu: 100m
    memory: 384Mi
  limits:
    memory: 1536Mi

serviceAccount:
  # -- Create a ServiceAccount for the pods. Only a founder needs permissions in the cluster (see `founded`), but some
  # clouds grant permissions by its annotations.
  create: false
  # -- Name of the ServiceAccount; with `create: false` the name of an existing one. Empty means the name of all
  # resources, or the namespace's default ServiceAccount.
  name: ""
  # -- Annotations of the ServiceAccount.
  annotations: {}
  # -- Mount the ServiceAccount's token into the pods. The node program does not need it, but your own containers may.
  automount: false

# -- User and group of the pods. If you change the user, `fsGroup` must allow it to write to the volume.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise the kubelet would make the keys readable for the group at each start.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# -- Security context of the containers. It fulfils the Pod Security Standard `restricted`, and allows writing only to
# volumes.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

probes:
  # -- Succeeds once the nodes have agreed on the genesis and the client runs; the other two probes wait for it. A first
  # start waits for all validators, so the limit is half an hour.
  startup:
    periodSeconds: 1
    timeoutSeconds: 5
    failureThreshold: 1800
  # -- Succeeds while the node is in sync with its peers, and they accept its keys. The RPC Service uses only ready
  # nodes.
  readiness:
    periodSeconds: 2
    timeoutSeconds: 5
    failureThreshold: 3
  # -- Succeeds while the node program answers. The node program restarts its client itself, without a restart of the
  # pod.
  liveness:
    periodSeconds: 10
    timeoutSeconds: 5
    failureThreshold: 6

podDisruptionBudget:
  # -- Keep enough validators running for new blocks while cluster nodes are drained: more than half of them, two thirds
  # with QBFT and IBFT, and more than two thirds with BFT.
  enabled: true
  # -- Keep this number or percentage of validators running instead.
  minAvailable: null
  # -- Or allow this number or percentage of validators to be evicted at once.
  maxUnavailable: null
  # -- `AlwaysAllow` allows the eviction of pods that are not ready; `IfHealthyBudget` allows it only while enough other
  # pods are ready.
  unhealthyPodEvictionPolicy: AlwaysAllow
  # -- Annotations of the PodDisruptionBudget.
  annotations: {}

# -- How to spread the pods over hosts and zones: `soft` (as far as possible), `hard` (never two pods on one host) or
# `none`.
spread: soft
# -- Labels that cluster nodes must have.
nodeSelector: {}
# -- Tolerations of the pods.
tolerations: []
# -- Replaces the pod anti-affinity that `spread` creates.
affinity: {}
# -- Replaces the topology spread constraints that `spread` creates.
topologySpreadConstraints: []
# -- PriorityClass of the pods.
priorityClassName: ""
# -- RuntimeClass of the pods.
runtimeClassName: ""
# -- Scheduler of the pods. Empty means the cluster's default.
schedulerName: ""
# -- DNS policy of the pods. Empty means `ClusterFirst`. The pods find each other through the cluster's DNS.
dnsPolicy: ""
# -- DNS settings of the pods.
dnsConfig: {}
# -- Additional lines in the pods' /etc/hosts: `[{ip: …, hostnames: […]}]`.
hostAliases: []
# -- Annotations of the StatefulSet.
annotations: {}
# -- Additional annotations of the pods.
podAnnotations: {}
# -- Additional labels of the pods.
podLabels: {}

# -- Additional environment variables of the node program: `[{name: …, value: …}]`. They override the chart's variables
# of the same name.
extraEnv: []
# -- Secrets and ConfigMaps whose keys become environment variables of the node program: `[{secretRef: {name: …}}]`.
envFrom: []
# -- Environment variables whose values the chart stores in a Secret: `{NAME: value}`. A pod gets changes when it is
# recreated.
secretEnv: {}
# -- Containers that run before the node's container, or next to it with `restartPolicy: Always`. A container without a
# `securityContext` gets the node's. Templates are evaluated here, in the other containers, in volumes and in variables.
initContainers: []
# -- Containers that run next to the node's container, with the same rules. The node's volume is `data`, and the
# client's files are in `/node/data`. Everybody who can read the volume can act as the node.
extraContainers: []
# -- Additional volumes of the pods.
extraVolumes: []
# -- Mounts of these volumes in the node's container. The paths /node, /tmp, /etc/quorumkit and /etc/quorumkit-* are in
# use.
extraVolumeMounts: []
# -- Additional ports of the node's container: `[{name: …, containerPort: …}]`.
extraContainerPorts: []
# -- Additional ports of the JSON-RPC Service: `[{name: …, port: …, targetPort: …}]`. See `networkPolicy.extraIngress`.
extraPorts: []

rpc:
  # -- Type of the shared JSON-RPC Service: `ClusterIP`, `NodePort` or `LoadBalancer`. Everybody who can reach it can
  # spend the ether of the nodes' accounts. It leads to any node, so it is not for private transactions.
  type: ClusterIP
  # -- Port of the Service.
  port: 8545
  # -- `ClientIP` sends all requests of a client to the same node, so that the client sees its own transactions.
  sessionAffinity: ClientIP
  # -- Annotations of the Service.
  annotations: {}
  # -- Additional labels of the Service.
  labels: {}
  # -- IP address of the Service in the cluster; `None` creates a headless Service. Empty means that Kubernetes chooses
  # one.
  clusterIP: ""
  # -- With NodePort and LoadBalancer: port on every cluster node. Empty means that Kubernetes chooses one.
  nodePort: null
  # -- With NodePort and LoadBalancer: `Local` keeps the clients' addresses, and uses only pods on the cluster node that
  # received the request.
  externalTrafficPolicy: Cluster
  # -- With LoadBalancer: allowed client addresses, as CIDRs. Empty means all.
  loadBalancerSourceRanges: []
  # -- With LoadBalancer: its class. Empty means the cluster's default.
  loadBalancerClass: ""
  # -- With LoadBalancer: its IP address, if the cluster's load balancer supports this field.
  loadBalancerIP: ""
  # -- Additional host names for which JSON-RPC accepts requests. Those of the Services and the Ingress are always
  # accepted.
  hostNames: []
  # -- Additional paths below which JSON-RPC answers, such as `/rpc` behind your own reverse proxy. Those of the Ingress
  # always work. Only with geth.
  pathPrefixes: []
  # -- Require an API key or a token for every request. Only with geth.
  apiKeys: false
  jwt:
    # -- The claim `iss` of the identity provider whose tokens work like API keys. Needs `rpc.apiKeys`.
    issuer: ""
    # -- URL of the provider's public keys.
    jwksUrl: ""
    # -- Certificates of the authority that signed that URL's certificate, as PEM text (`--set-file`). Empty means the
    # public authorities.
    ca: ""
    # -- The audience that a node requires. Empty means `{network}/{node}`, with the names of both.
    audience: ""
    # -- The claim with the audience. Empty means `aud`.
    audienceClaim: ""
    # -- The claims with the scopes, such as `roles` or `realm_access.roles`. Empty means `scope` and `scp`.
    scopeClaims: []
    # -- The text before the name of a right in a scope. `null` means `quorumkit:`.
    scopePrefix: null
    # -- Addresses of the provider: a list of NetworkPolicy peers. Empty lets the pods reach the URL's port anywhere.
    to: []
  tls:
    # -- Secret of the type `kubernetes.io/tls`, with which the nodes themselves serve TLS. Only with geth.
    existingSecret: ""
  operatorKey:
    # -- Your own Secret with the key `api-key`, which gives `helm test` and the dashboard all rights on the nodes. Only
    # with API keys or TLS. Empty means that the chart creates one.
    existingSecret: ""
  perNode:
    # -- Create a Service for each node, `POD-rpc`, with the port `rpc.port`.
    enabled: true
    # -- Type of these Services. `LoadBalancer` uses `rpc.loadBalancerClass` and `rpc.loadBalancerSourceRanges`.
    type: ClusterIP
    # -- Annotations of these Services.
    annotations: {}
  http:
    # -- API modules over HTTP. Modules that can change the node must also be in `rpc.dangerousModules`.
    modules: [eth, net, web3, txpool]
    # -- Origins of web pages that may call JSON-RPC from a browser (CORS), such as `https://app.example`; `*` allows
    # all pages.
    origins: []
  ws:
    # -- Enable WebSocket, on the same port as HTTP.
    enabled: false
    # -- Additional port of the Service for WebSocket, usually 8546. Empty means none.
    port: null
    # -- With NodePort and LoadBalancer: port for WebSocket on every cluster node.
    nodePort: null
    # -- API modules over WebSocket.
    modules: [eth, net, web3, txpool]
    # -- Origins of web pages that may connect. Programs other than browsers send no origin, and are always allowed.
    origins: []
  # -- Modules other than `eth`, `net`, `web3` and `txpool` that you explicitly allow. Everybody who can reach JSON-RPC
  # can then stop the node with `admin`, read and rewind its chain with `debug`, use its keys with `personal`, and vote
  # with `clique`.
  dangerousModules: []

networkPolicy:
  # -- Allow only the network's own pods to reach the peer and exchange ports.
  enabled: true
  # -- Additional clients that may use JSON-RPC: a list of NetworkPolicy peers. The default is every pod in the
  # namespace.
  rpcFrom:
    - podSelector: {}
  # -- Clients that may read health and metrics: a list of NetworkPolicy peers. The default is every pod in the cluster.
  healthFrom:
    - namespaceSelector: {}
  # -- Additional rules for incoming connections, for example to your own containers: a list of NetworkPolicy ingress
  # rules.
  extraIngress: []
  # -- Allow the pods to connect only to each other, to DNS, and to the nodes and services that other values name.
  restrictEgress: true
  # -- Additional rules for outgoing connections: a list of NetworkPolicy egress rules.
  extraEgress: []

ingress:
  # -- Create an Ingress for JSON-RPC. Configure authentication in the Ingress, and add its controller to
  # `networkPolicy.rpcFrom`.
  enabled: false
  # -- IngressClass.
  className: ""
  # -- Annotations of the Ingress.
  annotations: {}
  # -- Host names with their paths: `[{host: …, paths: [/]}]`. A path is a string, or `{path: …, pathType: Prefix}`.
  hosts: []
  # -- Certificates: `[{secretName: …, hosts: […]}]`.
  tls: []
  # -- A single host name, as an alternative to `hosts`.
  host: ""
  # -- Path for `host`.
  path: /
  # -- Secret with the certificate for `host`. Empty means no TLS.
  tlsSecret: ""
  perNode:
    # -- Create an Ingress for each node, with the host `POD.DOMAIN`. Empty means true if the network has private
    # transactions or `domain` is set.
    enabled: null
    # -- Domain of the nodes' hosts. Empty means the first host of the shared Ingress. With a domain and no such host,
    # there is no shared Ingress.
    domain: ""
    # -- Secret with a certificate for `*.DOMAIN`. Empty means `POD-rpc-tls` for each node if the shared Ingress has
    # TLS, and otherwise no TLS.
    tlsSecret: ""
    # -- Annotations in addition to `ingress.annotations`, by pod, such as each party's authentication: `{mynet-0: {…}}`.
    annotations: {}

serviceMonitor:
  # -- Create a ServiceMonitor for the Prometheus Operator.
  enabled: false
  # -- Namespace of the ServiceMonitor. Empty means the release's.
  namespace: ""
  # -- Interval between scrapes.
  interval: 15s
  # -- Timeout of a scrape. Empty means Prometheus' default.
  scrapeTimeout: ""
  # -- Labels by which your Prometheus selects the ServiceMonitor.
  labels: {}
  # -- Annotations of the ServiceMonitor.
  annotations: {}
  # -- Relabelings of the targets: a list of Prometheus relabelings.
  relabelings: []
  # -- Relabelings of the samples.
  metricRelabelings: []

prometheusRule:
  # -- Create alerts for the Prometheus Operator: no blocks, a fork, too few peers, a disk that fills up, and others.
  enabled: false
  # -- Namespace of the PrometheusRule. Empty means the release's.
  namespace: ""
  # -- Labels by which your Prometheus selects the PrometheusRule.
  labels: {}
  # -- Annotations of the PrometheusRule.
  annotations: {}

dashboard:
  # -- Create a ConfigMap with a Grafana dashboard, for Grafana's sidecar.
  enabled: false
  # -- Namespace of the ConfigMap. Empty means the release's.
  namespace: ""
  # -- Labels by which Grafana's sidecar selects the ConfigMap.
  labels: {grafana_dashboard: "1"}
  # -- Annotations of the ConfigMap, for example for the dashboard's folder.
  annotations: {}

dashboardPod:
  # -- Run `quorumkit dashboard` in a pod with a Service, without actions: `kubectl port-forward service/NAME-dashboard
  # 4545`.
  enabled: false
  # -- Additional clients that may open the dashboard, besides `kubectl port-forward`: a list of NetworkPolicy peers.
  from: []
  # -- Additional host names for which the dashboard accepts requests, for example of your own Ingress.
  hostNames: []
  # -- Resources of the dashboard's pod.
  resources:
    requests: {cpu: 20m, memory: 96Mi}
    limits: {memory: 256Mi}
  # -- Annotations of the dashboard's pod.
  podAnnotations: {}
  # -- Additional labels of the dashboard's pod.
  podLabels: {}

test:
  # -- Time limit in seconds for each half of `helm test`: until its transactions are in a block, and until all nodes
  # have that block.
  timeout: 120
  # -- Delete the test's pod after it has passed. `helm test --logs` then finds no log, and reports a failure.
  deletePassed: false
  # -- Resources of the test's pod.
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}
  # -- Annotations of the test's pod.
  podAnnotations: {}
  # -- Additional labels of the test's pod.
  podLabels: {}

force:
  # -- Scale down without votes to remove validators, even below the number that new blocks need. The chain then stops
  # until the validators are back.
  scaleDown: false
  # -- Upgrade to another image without first checking whether its client can run the network.
  image: false
