{{/* Values that have no effect in this release, or that would lock its pods out, as a list of messages. Values of a part
     that is switched off do not count. `quorumkit up` has checked the spec of a network directory itself. */}}
{{- define "quorumkit.mistakes" -}}
{{- $rpc := .Values.rpc -}}
{{- $ws := $rpc.ws | default dict -}}
{{- $network := .Values.network -}}
{{- $consortium := .Values.consortium | default dict -}}
{{- $peer := $consortium.service | default dict -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- $isPart := include "quorumkit.isPart" . -}}
{{- $hasPeerBalancer := and $isPart (ne (toString $peer.type) "ClusterIP") -}}
{{- $isOpen := has $rpc.type (list "NodePort" "LoadBalancer") -}}
{{- $hasBalancer := has "LoadBalancer" (list $rpc.type ($rpc.perNode | default dict).type) -}}
{{- /* Each rule: the value's path, whether it is set, whether it has an effect, and what it needs for that. */ -}}
{{- $rules := list
  (list "updateStrategy.partition" (int .Values.updateStrategy.partition) (eq .Values.updateStrategy.type "RollingUpdate") "updateStrategy.type RollingUpdate")
  (list "founded" (kindIs "bool" .Values.founded) (include "quorumkit.isSoleFounder" .) "a node that founds its network alone")
  (list "serviceAccount.annotations" $account.annotations $account.create "serviceAccount.create")
  (list "rpc.nodePort" $rpc.nodePort $isOpen "rpc.type NodePort or LoadBalancer")
  (list "rpc.ws.nodePort" (and $ws.enabled $ws.nodePort) (and $isOpen $ws.port) "rpc.ws.port, and rpc.type NodePort or LoadBalancer")
  (list "rpc.externalTrafficPolicy" (eq (toString $rpc.externalTrafficPolicy) "Local") $isOpen "rpc.type NodePort or LoadBalancer")
  (list "rpc.loadBalancerIP" $rpc.loadBalancerIP (eq $rpc.type "LoadBalancer") "rpc.type LoadBalancer")
  (list "rpc.loadBalancerClass" $rpc.loadBalancerClass $hasBalancer "rpc.type LoadBalancer")
  (list "rpc.loadBalancerSourceRanges" $rpc.loadBalancerSourceRanges $hasBalancer "rpc.type LoadBalancer")
  (list "rpc.operatorKey.existingSecret" ($rpc.operatorKey | default dict).existingSecret (include "quorumkit.isProtected" .) "rpc.apiKeys or rpc.tls")
  (list "ingress.path" (and .Values.ingress.enabled (ne (.Values.ingress.path | default "/") "/")) .Values.ingress.host "ingress.host")
  (list "consortium.peers" $consortium.peers $isPart "consortium.hosts or member.host")
  (list "consortium.service.type" (eq (toString $peer.type) "ClusterIP") $isPart "consortium.hosts or member.host")
  (list "consortium.service.annotations" $peer.annotations $isPart "consortium.hosts or member.host")
  (list "consortium.service.annotationsByPod" $peer.annotationsByPod $isPart "consortium.hosts or member.host")
  (list "consortium.service.loadBalancerClass" $peer.loadBalancerClass $hasPeerBalancer "peer Services of the type LoadBalancer")
  (list "consortium.service.loadBalancerSourceRanges" $peer.loadBalancerSourceRanges $hasPeerBalancer "peer Services of the type LoadBalancer")
  (list "consortium.service.podRanges" $peer.podRanges $peer.loadBalancerSourceRanges "consortium.service.loadBalancerSourceRanges")
-}}
{{- $kind := include "quorumkit.consensus" . -}}
{{- if not (or $network.id $network.consensus.isGuessed) -}}
{{- $rules = concat $rules (list
  (list "network.consensus.period" (ne (int $network.consensus.period) 1) (ne $kind "raft") "another consensus kind than raft")
  (list "network.consensus.emptyBlocks" (eq (toString $network.consensus.emptyBlocks) "false") (eq $kind "bft") "bft")
  (list "network.consensus.epoch" (ne (int $network.consensus.epoch) 30000) (has $kind (list "clique" "qbft" "ibft")) "clique, qbft or ibft")
  (list "network.consensus.requestTimeout" (ne (int $network.consensus.requestTimeout) 4) (has $kind (list "qbft" "ibft")) "qbft or ibft")
  (list "network.consensus.maxRequestTimeout" (ne (int $network.consensus.maxRequestTimeout) 30) (eq $kind "qbft") "qbft")
  (list "network.consensus.raftBlockTime" (ne (int $network.consensus.raftBlockTime) 50) (eq $kind "raft") "raft")
  (list "network.transactionManager" (eq (toString $network.transactionManager) "none") (not $network.privateTransactions) "network.privateTransactions false")
  (list "network.genesis.freeGas" (eq (toString $network.genesis.freeGas) "false") (eq $network.engine.kind "geth") "geth, as gas is always free with goquorum")
) -}}
{{- end -}}
{{- if include "quorumkit.invitation" . -}}
{{- $genesis := $network.genesis -}}
{{- $isPriced := or (ne (toString ($genesis.baseFee | default "0")) "0") (ne (toString ($genesis.gasPrice | default "0")) "0") -}}
{{- range $path, $isSet := dict
  "joinSecret.existingSecret" .Values.joinSecret.existingSecret "network.name" $network.name
  "network.chainId" (ne (int $network.chainId) 1337) "network.consensus.period" (ne (int $network.consensus.period) 1)
  "network.genesis" (or $genesis.gasLimit $genesis.freeGas $genesis.fork $genesis.alloc $genesis.predeploys $isPriced)
-}}
{{- $rules = append $rules (list $path $isSet false "no invitation: an invited node gets this from the network") -}}
{{- end -}}
{{- end -}}
{{- range $rules }}
{{- if and (index . 1) (not (index . 2)) }}
- {{ printf "%s: has an effect only with %s" (first .) (last .) | quote }}
{{- end }}
{{- end }}
{{- if and $hasPeerBalancer $peer.loadBalancerSourceRanges (gt (int .Values.replicaCount) 1) (not $peer.podRanges) }}
- "consortium.service.loadBalancerSourceRanges: would also shut out this release's own pods, which reach each other through these Services; set consortium.service.podRanges to their addresses"
{{- end }}
{{- end -}}

{{/* "true" if the cluster has neither the StatefulSet nor its first claim, or if there is no cluster. */}}
{{- define "quorumkit.isNew" -}}
{{- if not (or (include "quorumkit.present" . | fromJson) (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "quorumkit.firstClaim" .))) }}true{{ end -}}
{{- end -}}

{{/* Refuses mistakes in a new release. An existing release keeps working, and its notes list them. Without a
     cluster, the release may exist. */}}
{{- define "quorumkit.checkMistakes" -}}
{{- $mistakes := include "quorumkit.mistakes" . | fromYamlArray -}}
{{- if and $mistakes (include "quorumkit.hasCluster" .) (include "quorumkit.isNew" .) }}{{ fail (join "\n" $mistakes) }}{{ end -}}
{{- end -}}

{{/* The StatefulSet's annotation that takes the place of the notes if there is no cluster, as a map. It lists the
     mistakes, and the Secrets that each render creates anew. */}}
{{- define "quorumkit.cautions" -}}
{{- if not (include "quorumkit.hasCluster" .) -}}
{{- $cautions := include "quorumkit.mistakes" . | fromYamlArray -}}
{{- if not (or .Values.joinSecret.existingSecret (include "quorumkit.invitation" .)) -}}
{{- $cautions = append $cautions "joinSecret.existingSecret: set it, or each render has another join secret" -}}
{{- end -}}
{{- if and (include "quorumkit.createsApiKey" .) (include "quorumkit.usesApiKey" .) -}}
{{- $cautions = append $cautions "rpc.operatorKey.existingSecret: set it, or each render has another key" -}}
{{- end -}}
{{- with $cautions }}quorumkit.org/caution: {{ join "\n" . | toJson }}{{ end -}}
{{- end -}}
{{- end -}}
