{{/* Scheduling fields of pods, for nodes and tests. */}}
{{- define "quorumkit.placement" -}}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- with .Values.runtimeClassName }}
runtimeClassName: {{ . | quote }}
{{- end }}
{{- with .Values.schedulerName }}
schedulerName: {{ . | quote }}
{{- end }}
{{- with .Values.dnsPolicy }}
dnsPolicy: {{ . }}
{{- end }}
{{- with .Values.dnsConfig }}
dnsConfig:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.hostAliases }}
hostAliases:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with include "quorumkit.texts" (.Values.nodeSelector | default dict) | fromYaml }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.podSecurityContext }}
securityContext:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* Name of the pods' service account; empty means the namespace's default account, whose token is not mounted. */}}
{{- define "quorumkit.serviceAccount" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- if $account.create -}}
{{ $account.name | default (include "quorumkit.name" .) }}
{{- else -}}
{{ $account.name | default "" }}
{{- end -}}
{{- end -}}

{{/* Containers from users, as a list. Evaluates templates in them. Containers without a security context get the
     node's. */}}
{{- define "quorumkit.containers" -}}
{{- $top := .top -}}
{{- $field := .field -}}
{{- $containers := list -}}
{{- range .containers -}}
{{- $container := tpl (toYaml .) $top | fromYaml -}}
{{- if or (eq $container.name "node") (and (eq $container.name "restore") (include "quorumkit.restoreFrom" $top)) -}}
{{- fail (printf "%s: the name %s is reserved for the chart's container" $field $container.name) -}}
{{- end -}}
{{- if and (not (hasKey $container "securityContext")) $top.Values.securityContext -}}
{{- $_ := set $container "securityContext" $top.Values.securityContext -}}
{{- end -}}
{{- $containers = append $containers $container -}}
{{- end -}}
{{- with $containers }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/* Volumes from users. */}}
{{- define "quorumkit.volumes" -}}
{{- range .Values.extraVolumes -}}
{{- if has .name (list "quorumkit-cluster" "quorumkit-restore" "data" "spec" "join" "operator" "rpc-tls" "tmp") -}}
{{- fail (printf "extraVolumes: the name %s is reserved for a volume of the chart" .name) -}}
{{- end -}}
{{- end -}}
{{- with .Values.extraVolumes }}{{ tpl (toYaml .) $ }}{{ end -}}
{{- end -}}

{{- define "quorumkit.secretEnv" -}}{{ include "quorumkit.name" . }}-env{{- end -}}

{{/* Environment variables of the node program: the chart's, `secretEnv` and `extraEnv`, which takes precedence. */}}
{{- define "quorumkit.env" -}}
{{- $peers := include "quorumkit.peersService" . -}}
{{- $name := include "quorumkit.name" . -}}
{{- $extra := list -}}
{{- $named := dict -}}
{{- range .Values.extraEnv -}}
{{- $variable := tpl (toYaml .) $ | fromYaml -}}
{{- if hasKey $variable "value" }}{{ $_ := set $variable "value" (include "quorumkit.text" $variable.value) }}{{ end -}}
{{- if hasKey $named $variable.name -}}
{{- fail (printf "extraEnv: %s is listed twice" $variable.name) -}}
{{- end -}}
{{- $_ := set $named $variable.name true -}}
{{- $extra = append $extra $variable -}}
{{- end -}}
{{- $env := list (dict "name" "POD_NAME" "valueFrom" (dict "fieldRef" (dict "fieldPath" "metadata.name"))) -}}
{{- $names := list (list "QUORUMKIT_PEER_PREFIX" (printf "%s-" $name)) (list "QUORUMKIT_PEER_SUFFIX" (printf ".%s" $peers)) -}}
{{- if include "quorumkit.isMember" . -}}
{{- $names = list -}}
{{- else if include "quorumkit.hosts" . -}}
{{- $names = list (list "QUORUMKIT_PEERS" (include "quorumkit.hosts" .)) -}}
{{- end -}}
{{- $admission := list "QUORUMKIT_JOIN_SECRET_FILE" "/etc/quorumkit-join/secret" -}}
{{- if include "quorumkit.invitation" . -}}
{{- $admission = list "QUORUMKIT_INVITATION_FILE" "/etc/quorumkit-join/invitation" -}}
{{- end -}}
{{- if (.Values.keys | default dict).ca -}}
{{- $names = append $names (list "VAULT_CACERT" "/etc/quorumkit/vault-ca.crt") -}}
{{- end -}}
{{- with include "quorumkit.founded" . -}}
{{- $names = append $names (list "QUORUMKIT_FOUNDED" .) -}}
{{- end -}}
{{- range concat (list
  (list "QUORUMKIT_NODE_NAME" "$(POD_NAME)")
  (list "QUORUMKIT_SPEC" "/etc/quorumkit/quorumkit.yaml")
  $admission
) $names (list
  (list "QUORUMKIT_FIRST_INDEX" "0")
  (list "QUORUMKIT_EXCHANGE_BIND" "0.0.0.0:9546")
  (list "QUORUMKIT_P2P_BIND" "0.0.0.0:30303")
  (list "QUORUMKIT_HEALTH" "0.0.0.0:9545")
  (list "QUORUMKIT_REMOTE" "0.0.0.0:9547")
  (list "QUORUMKIT_REMOTE_KEY_FILE" "/etc/quorumkit-operator/key")
  (list "QUORUMKIT_RPC_BIND" "0.0.0.0:8545")
  (list "QUORUMKIT_RPC_URL" (printf "http://$(POD_NAME).%s.%s.svc:8545" $peers .Release.Namespace))
  (list "QUORUMKIT_RPC_NAMES" (include "quorumkit.rpcNames" .))
) -}}
{{- if not (hasKey $named (first .)) -}}
{{- $env = append $env (dict "name" (first .) "value" (last .)) -}}
{{- end -}}
{{- end -}}
{{- range print (include "quorumkit.operatorKeyEnv" .) (include "quorumkit.storeEnv" .) | fromYamlArray -}}
{{- if not (hasKey $named .name) }}{{ $env = append $env . }}{{ end -}}
{{- end -}}
{{- range $variable, $_ := .Values.secretEnv -}}
{{- if not (hasKey $named $variable) -}}
{{- $env = append $env (dict "name" $variable "valueFrom" (dict "secretKeyRef" (dict "name" (include "quorumkit.secretEnv" $) "key" $variable))) -}}
{{- end -}}
{{- end -}}
{{- toYaml (concat $env $extra) -}}
{{- end -}}

{{/* Claim of the first node. */}}
{{- define "quorumkit.firstClaim" -}}
{{ .Values.persistence.existingClaim | default (printf "data-%s-%s" (include "quorumkit.name" .) (include "quorumkit.firstIndex" .)) }}
{{- end -}}

{{- define "quorumkit.checkClaims" -}}
{{- if and .Values.persistence.existingClaim (gt (int .Values.replicaCount) 1) -}}
{{- fail (printf "persistence.existingClaim: a claim has the keys and chain of one node, not of %d; leave it empty to use existing claims with the names data-%s-0, and so on" (int .Values.replicaCount) (include "quorumkit.name" .)) -}}
{{- end -}}
{{- end -}}

{{/* Hosts of the Ingress with their paths, as a list: `host` with `path`, and then `hosts`. */}}
{{- define "quorumkit.ingressHosts" -}}
{{- $ingress := .Values.ingress | default dict -}}
{{- $hosts := list -}}
{{- if $ingress.enabled -}}
{{- with $ingress.host -}}
{{- $hosts = append $hosts (dict "host" . "paths" (list (dict "path" ($ingress.path | default "/") "pathType" "Prefix"))) -}}
{{- end -}}
{{- range $ingress.hosts -}}
{{- $paths := list -}}
{{- range .paths | default (list "/") -}}
{{- if kindIs "string" . -}}
{{- $paths = append $paths (dict "path" . "pathType" "Prefix") -}}
{{- else -}}
{{- $paths = append $paths (dict "path" (.path | default "/") "pathType" (.pathType | default "Prefix")) -}}
{{- end -}}
{{- end -}}
{{- $hosts = append $hosts (dict "host" .host "paths" $paths) -}}
{{- end -}}
{{- end -}}
{{- with $hosts }}{{ toYaml . }}{{ end -}}
{{- end -}}
