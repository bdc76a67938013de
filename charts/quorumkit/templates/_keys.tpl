{{/* The spec's section `keys`, as a map; empty if the nodes' keys are not sealed. */}}
{{- define "quorumkit.keysSpec" -}}
{{- $keys := .Values.keys | default dict -}}
{{- if $keys.seal }}
{{- if ne (include "quorumkit.consensus" .) "bft" }}{{ fail "keys.seal: only with the consensus kind bft" }}{{ end }}
keys:
  seal: {{ toJson $keys.seal }}
  {{- with $keys.offline }}
  offline: {{ toJson . }}
  {{- end }}
{{- else if or $keys.offline $keys.to }}
{{- fail "keys.offline, keys.to: only with keys.seal" }}
{{- end }}
{{- end -}}

{{/* "true" if the nodes log in to Vault with the token of their service account. */}}
{{- define "quorumkit.logsInWithAccount" -}}
{{- if regexMatch "^vault:.*[?&]role=" ((.Values.keys | default dict).seal | default "") }}true{{ end -}}
{{- end -}}

{{/* Egress rule for the key service: Vault's port, or every port of `keys.to`. */}}
{{- define "quorumkit.keysEgress" -}}
{{- $keys := .Values.keys | default dict -}}
{{- $rule := dict -}}
{{- if hasPrefix "vault:" ($keys.seal | default "") -}}
{{- $port := regexFind ":[0-9]+$" (urlParse $keys.seal).host | trimPrefix ":" | default "8200" | int -}}
{{- $_ := set $rule "ports" (list (dict "protocol" "TCP" "port" $port)) -}}
{{- end -}}
{{- with $keys.to }}{{ $_ := set $rule "to" . }}{{ end -}}
{{- with $rule }}{{ toYaml (list .) }}{{ end -}}
{{- end -}}

{{/* Sources of the node program's environment, as a list: the credentials of the key service and of the object store,
     and `envFrom`. */}}
{{- define "quorumkit.envFrom" -}}
{{- $sources := .Values.envFrom | default list -}}
{{- range compact (list (.Values.backup | default dict).existingSecret (.Values.keys | default dict).existingSecret) -}}
{{- $sources = prepend $sources (dict "secretRef" (dict "name" .)) -}}
{{- end -}}
{{- with $sources }}{{ tpl (toYaml .) $ }}{{ end -}}
{{- end -}}
