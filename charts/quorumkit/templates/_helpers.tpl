{{- define "quorumkit.name" -}}
{{- $name := .Values.fullnameOverride | default .Release.Name -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $name) -}}
{{- fail (printf "%q: a network's name has 1 to 40 lower-case letters, digits and '-', and starts with a letter: choose another release name, or set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "quorumkit.peersService" -}}{{ include "quorumkit.name" . }}-peers{{- end -}}

{{- define "quorumkit.rpcService" -}}{{ include "quorumkit.name" . }}-rpc{{- end -}}

{{- define "quorumkit.joinSecret" -}}
{{ .Values.joinSecret.existingSecret | default (printf "%s-join" (include "quorumkit.name" .)) }}
{{- end -}}

{{- define "quorumkit.operatorSecret" -}}{{ include "quorumkit.name" . }}-operator{{- end -}}

{{- define "quorumkit.image" -}}
{{- if .Values.image.digest -}}
{{ .Values.image.repository }}@{{ .Values.image.digest }}
{{- else -}}
{{- $version := regexFind "^[^-]+" .Chart.AppVersion -}}
{{- $tag := include "quorumkit.text" (.Values.image.tag | default "") -}}
{{ .Values.image.repository }}:{{ $tag | default (printf "%s-%s%s" $version .Values.network.engine.kind (include "quorumkit.engineVersion" .)) }}
{{- end -}}
{{- end -}}

{{/* Pull policy of the node image. Kubernetes would look for a name such as quorumkit/node on Docker Hub, where the
     namespace is not this project's, so by default such an image is never pulled. `helm upgrade --reuse-values`
     keeps the defaults of an earlier chart, whose IfNotPresent is not the user's choice. */}}
{{- define "quorumkit.pullPolicy" -}}
{{- $policy := .Values.image.pullPolicy -}}
{{- $isEarlierDefault := and (not .Values.defaultsVersion) (eq (toString $policy) "IfNotPresent") -}}
{{- if and $policy (not $isEarlierDefault) -}}
{{ $policy }}
{{- else -}}
{{ ternary "Never" "IfNotPresent" (hasPrefix "quorumkit/" .Values.image.repository) }}
{{- end -}}
{{- end -}}

{{/* Properties of the client with the consensus kind (_engines.tpl), as JSON. */}}
{{- define "quorumkit.engine" -}}
{{ get (get (include "quorumkit.engines" . | fromJson) .Values.network.engine.kind) (include "quorumkit.consensus" .) | toJson }}
{{- end -}}

{{- define "quorumkit.engineVersion" -}}
{{ .Values.network.engine.version | default (include "quorumkit.engine" . | fromJson).version }}
{{- end -}}

{{/* The consensus kind, which the client must support. If none is set, an existing network keeps its kind, even if the
     default has changed since. */}}
{{- define "quorumkit.consensus" -}}
{{- $engine := .Values.network.engine.kind -}}
{{- $by := get (include "quorumkit.engines" . | fromJson) $engine -}}
{{- $known := splitList " " $by.all -}}
{{- $kind := .Values.network.consensus.kind -}}
{{- if not $kind -}}
{{- $kept := include "quorumkit.keptConsensus" . -}}
{{- $kind = ternary $kept (first $known) (has $kept $known) -}}
{{- if not (or $kept (lookup "v1" "ConfigMap" .Release.Namespace "kube-root-ca.crt")) -}}
{{- $_ := set .Values.network.consensus "isGuessed" true -}}
{{- end -}}
{{- end -}}
{{- if not (has $kind $known) -}}
{{- fail (printf "network.consensus.kind: %s does not support %s (supported: %s)" $engine $kind (join ", " $known)) -}}
{{- end -}}
{{- /* Stored, so that the cluster is queried only once. */ -}}
{{- $_ := set .Values.network.consensus "kind" $kind -}}
{{- $kind -}}
{{- end -}}

{{/* "true" if each client has a transaction manager. `network.transactionManager` alone cannot switch it on: it is
     `builtin` in the values of earlier releases even for clients that had none. */}}
{{- define "quorumkit.hasManager" -}}
{{- $engine := include "quorumkit.engine" . | fromJson -}}
{{- $isAsked := .Values.network.privateTransactions -}}
{{- if and $isAsked (not $engine.privateTransactions) -}}
{{- fail (printf "network.privateTransactions: not with consensus kind %s of %s; use bft" (include "quorumkit.consensus" .) .Values.network.engine.kind) -}}
{{- end -}}
{{- if and $isAsked (eq .Values.network.engine.state "pruned") (not $engine.privateByDefault) -}}
{{- fail "network.engine.state: private transactions read the public state of older blocks, which `pruned` does not keep; use history or archive" -}}
{{- end -}}
{{- if $engine.privateByDefault -}}
{{- if ne .Values.network.transactionManager "none" }}true{{ end -}}
{{- else if $isAsked -}}
true
{{- end -}}
{{- end -}}

{{/* Ports that only the network's own pods may reach, by name. An invited node learns from the network whether it has a
     transaction manager. */}}
{{- define "quorumkit.peerPorts" -}}
{{- if include "quorumkit.linkPort" . -}}
link: 8443
{{- else -}}
p2p: 30303
exchange: 9546
{{- range $name, $port := (include "quorumkit.engine" . | fromJson).ports }}
{{ $name }}: {{ $port }}
{{- end }}
{{- if or (include "quorumkit.hasManager" .) (include "quorumkit.invitation" .) }}
tm: 9001
{{- end }}
{{- end }}
{{- end -}}

{{- define "quorumkit.selector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default .Chart.Name | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* "true" if the chart can read the cluster, which it cannot under `helm template` and Argo CD. The second lookup is for
     a namespace that Helm has yet to create. */}}
{{- define "quorumkit.hasCluster" -}}
{{- if or (lookup "v1" "ConfigMap" .Release.Namespace "kube-root-ca.crt") (lookup "v1" "Namespace" "" "default") }}true{{ end -}}
{{- end -}}

{{/* The existing StatefulSet; an empty map before the install, or if the chart is rendered without a cluster. */}}
{{- define "quorumkit.present" -}}
{{ lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorumkit.name" .) | toJson }}
{{- end -}}

{{/* Number of validators in the genesis. It is stored in a label of the StatefulSet and the claims, for upgrades, and
     for an install with the claims of an earlier release. */}}
{{- define "quorumkit.validators" -}}
{{- $set := include "quorumkit.present" . | fromJson -}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "quorumkit.firstClaim" .) -}}
{{- $label := "quorumkit.org/validators" -}}
{{- $kept := (dig "metadata" "labels" $label "" $set) | default (dig "metadata" "labels" $label "" $claim) -}}
{{- if kindIs "invalid" .Values.validators -}}
{{- $kept | default (int .Values.replicaCount) -}}
{{- else if and $kept (ne (int $kept) (int .Values.validators)) -}}
{{- fail (printf "validators: this network was created with %s, and the genesis cannot change to %d: leave validators unset, or delete the claims to start over" $kept (int .Values.validators)) -}}
{{- else -}}
{{- int .Values.validators -}}
{{- end -}}
{{- end -}}

{{/* Consensus kind of the existing network; empty if there is none. It is stored in the same labels, and in the spec of
     an earlier chart. Claims of an earlier chart without the label have the default kind of that chart. */}}
{{- define "quorumkit.keptConsensus" -}}
{{- $set := include "quorumkit.present" . | fromJson -}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "quorumkit.firstClaim" .) -}}
{{- $label := "quorumkit.org/consensus" -}}
{{- $kept := (dig "metadata" "labels" $label "" $set) | default (dig "metadata" "labels" $label "" $claim) -}}
{{- if and $set (not $kept) -}}
{{- $kept = regexFind "(?m)^consensus:\n  kind: .*$" (include "quorumkit.presentSpec" .) | regexFind "[a-z]+$" -}}
{{- end -}}
{{- if or $kept (not (or $set (dig "metadata" "labels" "quorumkit.org/validators" "" $claim))) -}}
{{- $kept -}}
{{- else -}}
{{- get (get (include "quorumkit.engines" . | fromJson) .Values.network.engine.kind) "unmarked" -}}
{{- end -}}
{{- end -}}

{{/* Consensus kind for the label of new claims; empty if they get no label. A StatefulSet's claim template can never
     change, so the existing template's label is used. Without a cluster, the label must be the same as in the release
     that created the StatefulSet: 0.1.0 supported only clique, and set no label. So the kind that is assumed for claims
     without the label gets no label. */}}
{{- define "quorumkit.claimsConsensus" -}}
{{- $set := include "quorumkit.present" . | fromJson -}}
{{- if $set -}}
{{- $template := first ($set.spec.volumeClaimTemplates | default (list dict)) -}}
{{- dig "metadata" "labels" "quorumkit.org/consensus" "" $template -}}
{{- else -}}
{{- $kind := include "quorumkit.consensus" . -}}
{{- $isLabelled := .Values.persistence.consensusLabel -}}
{{- if kindIs "invalid" $isLabelled -}}
{{- $isLabelled = ne $kind (get (get (include "quorumkit.engines" . | fromJson) .Values.network.engine.kind) "unmarked") -}}
{{- end -}}
{{- if $isLabelled }}{{ $kind }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Network id in the labels of the existing claims and StatefulSet. Fails if `network.id` differs, or if there are
     claims with an id and none is set, as they belong to another network then. */}}
{{- define "quorumkit.networkId" -}}
{{- $set := include "quorumkit.present" . | fromJson -}}
{{- $claimName := include "quorumkit.firstClaim" . -}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claimName -}}
{{- $label := "quorumkit.org/network" -}}
{{- $kept := (dig "metadata" "labels" $label "" $set) | default (dig "metadata" "labels" $label "" $claim) -}}
{{- $given := .Values.network.id -}}
{{- if and $kept $given (ne $kept $given) -}}
{{- fail (printf "network.id: the name %s is in use by the network %s, not %s: choose another name" (include "quorumkit.name" .) $kept $given) -}}
{{- else if and $kept (not $given) (not $set) -}}
{{- fail (printf "network.id: the claim %s exists already, with keys and chain of the network %s: set network.id=%s to continue that network, delete its claims to start over, or choose another name" $claimName $kept $kept) -}}
{{- end -}}
{{- $given | default $kept -}}
{{- end -}}

{{/* Network id for the label of new claims. A StatefulSet's claim template never changes. */}}
{{- define "quorumkit.claimsNetworkId" -}}
{{- $set := include "quorumkit.present" . | fromJson -}}
{{- if $set -}}
{{- $template := first ($set.spec.volumeClaimTemplates | default (list dict)) -}}
{{- dig "metadata" "labels" "quorumkit.org/network" "" $template -}}
{{- else -}}
{{- include "quorumkit.networkId" . -}}
{{- end -}}
{{- end -}}

{{/* Size of new claims. A StatefulSet's claim template never changes. Without a cluster, the default must be that of the
     release that may have created the StatefulSet. */}}
{{- define "quorumkit.claimsSize" -}}
{{- $template := first (dig "spec" "volumeClaimTemplates" (list dict) (include "quorumkit.present" . | fromJson)) -}}
{{- $size := dig "spec" "resources" "requests" "storage" "" $template | default .Values.persistence.size -}}
{{- if $size -}}
{{- $size -}}
{{- else if include "quorumkit.hasCluster" . -}}
40Gi
{{- else -}}
10Gi
{{- end -}}
{{- end -}}

{{/* Number of validators that blocks need. Clique: a signer may seal one of any floor(N/2)+1 consecutive blocks
     (EIP-225). raft: a majority. QBFT and IBFT: ceil(2N/3). BFT: more than two thirds. */}}
{{- define "quorumkit.quorum" -}}
{{- include "quorumkit.quorumOf" (list . (include "quorumkit.validators" .)) -}}
{{- end -}}

{{/* The same for another number of validators. The argument is a list with the chart's scope and that number. */}}
{{- define "quorumkit.quorumOf" -}}
{{- $validators := int (last .) -}}
{{- $kind := include "quorumkit.consensus" (first .) -}}
{{- if has $kind (list "qbft" "ibft") -}}
{{- div (add (mul 2 $validators) 2) 3 -}}
{{- else if eq $kind "bft" -}}
{{- add (div (mul 2 $validators) 3) 1 -}}
{{- else -}}
{{- add (div $validators 2) 1 -}}
{{- end -}}
{{- end -}}

{{/* Number of pods, from a number or a percentage of a total, rounded up as in Kubernetes. The argument is a list with
     both. */}}
{{- define "quorumkit.share" -}}
{{- $share := toString (first .) -}}
{{- if hasSuffix "%" $share -}}
{{- div (add (mul (trimSuffix "%" $share | int) (last .)) 99) 100 -}}
{{- else -}}
{{- int $share -}}
{{- end -}}
{{- end -}}

{{/* Fails if a value changes that is in the genesis, as restarted pods would reject the change. Compares with the spec
     in the ConfigMap. Without a cluster, only the pods themselves can reject it. */}}
{{- define "quorumkit.checkGenesis" -}}
{{- $name := include "quorumkit.name" . -}}
{{- $present := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-spec" $name) -}}
{{- $was := dig "data" "quorumkit.yaml" "" $present -}}
{{- if and $was (include "quorumkit.present" . | fromJson) -}}
{{- $is := include "quorumkit.spec" . -}}
{{- $fields := dict "name: " "network.name" "chain_id: " "network.chainId" "  node_balance: " "network.genesis.nodeBalance" "  gas_limit: " "network.genesis.gasLimit" -}}
{{- $kind := include "quorumkit.consensus" . -}}
{{- if ne $kind "raft" -}}
{{- $fields = merge $fields (dict "  period: " "network.consensus.period") -}}
{{- end -}}
{{- if not (has $kind (list "raft" "bft")) -}}
{{- $fields = merge $fields (dict "  epoch: " "network.consensus.epoch") -}}
{{- end -}}
{{- if has $kind (list "qbft" "ibft") -}}
{{- $fields = merge $fields (dict "  request_timeout: " "network.consensus.requestTimeout") -}}
{{- end -}}
{{- if eq $kind "qbft" -}}
{{- $fields = merge $fields (dict "  max_request_timeout: " "network.consensus.maxRequestTimeout") -}}
{{- end -}}
{{- range $part := list "consensus" "engine" -}}
{{- $pattern := printf "(?m)^%s:\n  kind: .*$" $part -}}
{{- $old := regexFind $pattern $was -}}
{{- $new := regexFind $pattern $is -}}
{{- if and $old (ne $old $new) -}}
{{- fail (printf "network.%s.kind: this network was created with %s, and cannot change to %s: undo the change, or create another network" $part (regexFind "[a-z0-9]+$" $old) (regexFind "[a-z0-9]+$" $new)) -}}
{{- end -}}
{{- end -}}
{{- range $key, $value := $fields -}}
{{- $pattern := printf "(?m)^%s.*$" $key -}}
{{- $old := regexFind $pattern $was | trimPrefix $key | trimAll "\"" -}}
{{- $new := regexFind $pattern $is | trimPrefix $key | trimAll "\"" -}}
{{- if and $old (ne $old $new) -}}
{{- fail (printf "%s: this network was created with %s, and cannot change to %s: undo the change, or create another network" $value $old $new) -}}
{{- end -}}
{{- end -}}
{{- $alloc := "\n  alloc:(\n    [^\n]*)*" -}}
{{- if ne (regexFind $alloc $was | trim) (regexFind $alloc $is | trim) -}}
{{- fail "network.genesis.alloc: the accounts in the genesis cannot change: undo the change, or create another network" -}}
{{- end -}}
{{- if ne (contains "\n  fork: amsterdam" $was) (contains "\n  fork: amsterdam" $is) -}}
{{- fail "network.genesis.fork: the fork of the first block cannot change: undo the change, and vote for a fork with `quorumkit rules set --fork`" -}}
{{- end -}}
{{- $predeploys := "\n  predeploys: [^\n]*" -}}
{{- if ne (regexFind $predeploys $was) (regexFind $predeploys $is) -}}
{{- fail "network.genesis.predeploys: the contracts in the genesis cannot change: undo the change, or create another network" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Current number of pods if the release is scaled down; otherwise empty. */}}
{{- define "quorumkit.shrinksFrom" -}}
{{- $was := dig "spec" "replicas" 0 (include "quorumkit.present" . | fromJson) | int -}}
{{- if gt $was (int .Values.replicaCount) }}{{ $was }}{{ end -}}
{{- end -}}

{{/* "true" if a hook votes to remove the validators among the pods to delete. With raft, the members themselves decide
     who votes, and releases of earlier charts have no keys for the hook. */}}
{{- define "quorumkit.votesOut" -}}
{{- if and (include "quorumkit.shrinksFrom" .) (not .Values.force.scaleDown) (not (include "quorumkit.isMember" .)) (ne (include "quorumkit.consensus" .) "raft") -}}
{{- if lookup "v1" "Secret" .Release.Namespace (include "quorumkit.operatorSecret" .) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* "true" if an upgrade changes the image: a hook then checks whether the client can run the network. */}}
{{- define "quorumkit.checksImage" -}}
{{- $set := include "quorumkit.present" . | fromJson -}}
{{- $isAsked := and $set (not .Values.force.image) -}}
{{- range .Values.extraEnv -}}
{{- if eq .name "QUORUMKIT_ENGINE_BINARY" }}{{ $isAsked = false }}{{ end -}}
{{- end -}}
{{- if $isAsked -}}
{{- $images := dict -}}
{{- range $set.spec.template.spec.containers }}{{ $_ := set $images .name .image }}{{ end -}}
{{- if ne $images.node (include "quorumkit.image" .) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{- define "quorumkit.checkScale" -}}
{{- $replicas := int .Values.replicaCount -}}
{{- $validators := int (include "quorumkit.validators" .) -}}
{{- $quorum := int (include "quorumkit.quorum" .) -}}
{{- if or .Values.force.scaleDown (include "quorumkit.isPart" .) -}}
{{- else if and (include "quorumkit.isNew" .) (lt $replicas $validators) -}}
{{- fail (printf "replicaCount: a new network of %d validators needs all of them, not only %d nodes" $validators $replicas) -}}
{{- else if and (include "quorumkit.shrinksFrom" .) (lt $replicas $quorum) (not (include "quorumkit.votesOut" .)) -}}
{{- fail (printf "replicaCount: blocks need %d of the %d validators, so %d nodes would stop the chain: vote validators out first, or set force.scaleDown=true" $quorum $validators $replicas) -}}
{{- end -}}
{{- end -}}
