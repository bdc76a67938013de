{{/* Fields of the spec that the chart sets, each with the value that it comes from. */}}
{{- define "quorumkit.specFields" -}}
name: network.name
chain_id: network.chainId
nodes: replicaCount and validators
consensus.kind: network.consensus.kind
consensus.period: network.consensus.period
consensus.empty_blocks: network.consensus.emptyBlocks
consensus.epoch: network.consensus.epoch
consensus.request_timeout: network.consensus.requestTimeout
consensus.max_request_timeout: network.consensus.maxRequestTimeout
consensus.raft_block_time: network.consensus.raftBlockTime
engine.kind: network.engine.kind
engine.version: network.engine.version
engine.state: network.engine.state
engine.cache: network.engine.cache
engine.verbosity: network.engine.verbosity
engine.client_arguments: network.engine.clientArguments
engine.binary: image
engine.cometbft: image
engine.image: image
transaction_manager.kind: network.transactionManager
genesis.gas_limit: network.genesis.gasLimit
genesis.free_gas: network.genesis.freeGas
genesis.base_fee: network.genesis.baseFee
genesis.gas_price: network.genesis.gasPrice
genesis.fork: network.genesis.fork
genesis.node_balance: network.genesis.nodeBalance
genesis.alloc: network.genesis.alloc
genesis.accounts: network.genesis.alloc
genesis.predeploys: network.genesis.predeploys
rpc.host_names: rpc.hostNames
rpc.path_prefixes: rpc.pathPrefixes
rpc.dangerous_modules: rpc.dangerousModules
rpc.api_keys: rpc.apiKeys
rpc.jwt: rpc.jwt
rpc.tls: rpc.tls.existingSecret
rpc.http.modules: rpc.http.modules
rpc.http.origins: rpc.http.origins
rpc.ws.enabled: rpc.ws.enabled
rpc.ws.modules: rpc.ws.modules
rpc.ws.origins: rpc.ws.origins
monitoring: serviceMonitor, prometheusRule and dashboard
dashboard: dashboardPod.enabled
member: member
keys: keys
backup: backup
{{- end -}}

{{/* Fails if the value `spec` has a field that the chart sets. The chart derives ports, labels and checks from its own
     values, so the spec must not differ from them. */}}
{{- define "quorumkit.checkSpec" -}}
{{- $spec := .Values.spec | default dict -}}
{{- range $path, $value := include "quorumkit.specFields" . | fromYaml -}}
{{- $field := $spec -}}
{{- range splitList "." $path -}}
{{- $field = ternary $field dict (kindIs "map" $field) -}}
{{- $field = index $field . -}}
{{- end -}}
{{- if not (kindIs "invalid" $field) -}}
{{- fail (printf "spec.%s: set %s instead" $path $value) -}}
{{- end -}}
{{- end -}}
{{- range list "format" "runtime" "identities" "gateway" "ports" "compose" "kubernetes" -}}
{{- if hasKey $spec . }}{{ fail (printf "spec.%s: cannot be set in the chart" .) }}{{ end -}}
{{- end -}}
{{- if and $spec.transaction_manager (not (include "quorumkit.hasManager" .)) -}}
{{- fail "spec.transaction_manager: the nodes have no transaction manager; set network.privateTransactions=true" -}}
{{- end -}}
{{- range ($spec.transaction_manager | default dict).always_for -}}
{{- if gt (toString . | trimPrefix "node" | int) (include "quorumkit.validators" $ | int) -}}
{{- fail (printf "spec.transaction_manager.always_for: %s is not one of the validators in the genesis; other pods join later, and cannot be named here" .) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* A map as YAML, one line for each field that is not null. The values are JSON, which keeps texts as they are. */}}
{{- define "quorumkit.fields" -}}
{{- $lines := list -}}
{{- range $field, $value := . -}}
{{- if not (kindIs "invalid" $value) }}{{ $lines = append $lines (printf "%s: %s" $field (toJson $value)) }}{{ end -}}
{{- end -}}
{{- join "\n" $lines -}}
{{- end -}}

{{/* Text of the spec that the cluster has now; empty if there is none. */}}
{{- define "quorumkit.presentSpec" -}}
{{- $spec := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-spec" (include "quorumkit.name" .)) -}}
{{- dig "data" "quorumkit.yaml" "" $spec -}}
{{- end -}}

{{/* `engine.state` in the spec of an earlier upgrade, as nodes with an older image may not support a new default. If it
     is not set there, each node program has its own default. */}}
{{- define "quorumkit.keptState" -}}
{{- regexFind "(?m)^  state: .*$" (include "quorumkit.presentSpec" .) | trimPrefix "  state: " -}}
{{- end -}}

{{/* `engine.version` in the spec of an earlier upgrade if the pods keep their image, whose client is not this chart's
     default. */}}
{{- define "quorumkit.keptVersion" -}}
{{- $containers := dig "spec" "template" "spec" "containers" list (include "quorumkit.present" . | fromJson) -}}
{{- if and $containers (eq (first $containers).image (include "quorumkit.image" .)) -}}
{{- include "quorumkit.presentSpec" . | fromYaml | dig "engine" "version" "" -}}
{{- end -}}
{{- end -}}

{{/* Spec of the network, the same on all nodes. Nodes after the validators join later, so the spec has no observers.
     Texts from users are in quotes, as JSON, which is valid YAML. Fields that older node programs do not know are only
     included if they are set. If neither the values nor a cluster determine the consensus kind, it is left out with all
     fields that depend on it: existing nodes then keep their kind, and new ones use the defaults. The fields of
     the value `spec` follow the chart's own in each section. */}}
{{- define "quorumkit.spec" -}}
{{- $kind := include "quorumkit.consensus" . -}}
{{- $isGuessed := .Values.network.consensus.isGuessed -}}
{{- $engine := include "quorumkit.engine" . | fromJson -}}
{{- $network := .Values.network -}}
{{- $more := .Values.spec | default dict -}}
{{- include "quorumkit.checkSpec" . -}}
format: 1
name: {{ $network.name | default (include "quorumkit.name" .) | toJson }}
runtime: kubernetes
chain_id: {{ int64 $network.chainId }}
nodes:
  validators: {{ include "quorumkit.validators" . }}
  observers: 0
consensus:
  {{- if not $isGuessed }}
  kind: {{ $kind }}
  {{- end }}
  period: {{ int64 $network.consensus.period }}
  {{- if eq (toString $network.consensus.emptyBlocks) "false" }}
  empty_blocks: false
  {{- end }}
  epoch: {{ int64 $network.consensus.epoch }}
  {{- if has "qbft" (splitList " " (get (include "quorumkit.engines" . | fromJson) $network.engine.kind).all) }}
  request_timeout: {{ int64 $network.consensus.requestTimeout }}
  max_request_timeout: {{ int64 $network.consensus.maxRequestTimeout }}
  raft_block_time: {{ int64 $network.consensus.raftBlockTime }}
  {{- end }}
  {{- with include "quorumkit.fields" ($more.consensus | default dict) }}
  {{- . | nindent 2 }}
  {{- end }}
engine:
  kind: {{ $network.engine.kind }}
  {{- if or $network.engine.version (not $isGuessed) }}
  version: {{ $network.engine.version | default (include "quorumkit.keptVersion" .) | default $engine.version | toString | toJson }}
  {{- end }}
  {{- with $network.engine.state | default (include "quorumkit.keptState" .) }}
  state: {{ . }}
  {{- end }}
  cache: {{ int64 $network.engine.cache }}
  {{- with $network.engine.verbosity }}
  verbosity: {{ int . }}
  {{- end }}
  {{- with include "quorumkit.clientArguments" . | fromYamlArray }}
  client_arguments: {{ toJson . }}
  {{- end }}
  {{- with include "quorumkit.fields" ($more.engine | default dict) }}
  {{- . | nindent 2 }}
  {{- end }}
{{- if $more.transaction_manager }}
transaction_manager: {{ merge (dict "kind" "builtin") $more.transaction_manager | toJson }}
{{- else if or $engine.privateByDefault (include "quorumkit.hasManager" .) }}
transaction_manager: {{ if include "quorumkit.hasManager" . }}{kind: builtin}{{ else }}null{{ end }}
{{- end }}
genesis:
  {{- if or $network.genesis.gasLimit (not $isGuessed) }}
  gas_limit: {{ int64 ($network.genesis.gasLimit | default $engine.gasLimit) }}
  {{- end }}
  {{- if or $network.genesis.freeGas (and $engine.freeGas (kindIs "bool" $network.genesis.freeGas)) }}
  free_gas: {{ $network.genesis.freeGas }}
  {{- end }}
  {{- range $field, $wei := dict "base_fee" $network.genesis.baseFee "gas_price" $network.genesis.gasPrice }}
  {{- $amount := include "quorumkit.amount" ($wei | default "0") }}
  {{- if not (has ($amount | replace "\"" "") (list "" "0")) }}
  {{ $field }}: {{ $amount }}
  {{- end }}
  {{- end }}
  {{- with $network.genesis.fork }}
  fork: {{ . }}
  {{- end }}
  node_balance: {{ include "quorumkit.amount" $network.genesis.nodeBalance }}
  {{- with include "quorumkit.alloc" . | fromYaml }}
  alloc:
    {{- range $account, $wei := . }}
    {{ $account | toJson }}: {{ if kindIs "map" $wei }}{{ toJson $wei }}{{ else }}{{ include "quorumkit.amount" $wei }}{{ end }}
    {{- end }}
  {{- end }}
  {{- with $network.genesis.predeploys }}
  predeploys: {{ toJson . }}
  {{- end }}
  {{- with include "quorumkit.fields" ($more.genesis | default dict) }}
  {{- . | nindent 2 }}
  {{- end }}
{{- with merge (include "quorumkit.rpc" . | fromYaml) (include "quorumkit.access" . | fromYaml) ($more.rpc | default dict) }}
rpc: {{ toJson . }}
{{- end }}
{{- with include "quorumkit.fields" (merge (omit $more "consensus" "engine" "transaction_manager" "genesis" "rpc") (include "quorumkit.memberSpec" . | fromYaml) (include "quorumkit.keysSpec" . | fromYaml) (include "quorumkit.backupSpec" . | fromYaml)) }}
{{ . }}
{{- end }}
{{- end -}}
