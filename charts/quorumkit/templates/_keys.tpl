{{/* The spec's section `keys`, as a map; empty if the nodes use no key service. */}}
{{- define "quorumkit.keysSpec" -}}
{{- $keys := .Values.keys | default dict -}}
{{- if and (not $keys.seal) (or $keys.offline (and $keys.to (not $keys.validator))) }}
{{- fail "keys.offline, keys.to: only with keys.seal" }}
{{- end }}
{{- if or $keys.seal $keys.validator }}
{{- if ne (include "quorumkit.consensus" .) "bft" }}
{{- fail (printf "keys.%s: only with the consensus kind bft" (ternary "seal" "validator" (not (empty $keys.seal)))) }}
{{- end }}
keys:
  {{- range $name := list "seal" "offline" "validator" }}
  {{- with get $keys $name }}
  {{ $name }}: {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* "true" if the nodes log in to Vault with the token of their service account. */}}
{{- define "quorumkit.logsInWithAccount" -}}
{{- $keys := .Values.keys | default dict -}}
{{- $pattern := "^vault:.*[?&]role=" -}}
{{- if or (regexMatch $pattern ($keys.seal | default "")) (regexMatch $pattern ($keys.validator | default "")) }}true{{ end -}}
{{- end -}}

{{/* Egress rule for the key services: Vault's ports, or every port of `keys.to` if another service needs that. */}}
{{- define "quorumkit.keysEgress" -}}
{{- $keys := .Values.keys | default dict -}}
{{- $rule := dict -}}
{{- $ports := list -}}
{{- $hasOther := false -}}
{{- range compact (list $keys.seal $keys.validator) -}}
{{- if hasPrefix "vault:" . -}}
{{- $port := regexFind ":[0-9]+$" (urlParse (replace "{node}" "node" .)).host | trimPrefix ":" | default "8200" | int -}}
{{- $ports = append $ports (dict "protocol" "TCP" "port" $port) | uniq -}}
{{- else }}{{ $hasOther = true }}{{ end -}}
{{- end -}}
{{- if and $ports (not (and $hasOther $keys.to)) }}{{ $_ := set $rule "ports" $ports }}{{ end -}}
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
