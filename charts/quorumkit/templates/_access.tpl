{{/* Name of the Secret with the certificate of JSON-RPC; empty without TLS. */}}
{{- define "quorumkit.tlsSecret" -}}{{ (.Values.rpc.tls | default dict).existingSecret | default "" }}{{- end -}}

{{/* "true" if JSON-RPC refuses a plain request without a key. */}}
{{- define "quorumkit.isProtected" -}}
{{- if or .Values.rpc.apiKeys (include "quorumkit.tlsSecret" .) }}true{{ end -}}
{{- end -}}

{{- define "quorumkit.apiKeySecret" -}}
{{ (.Values.rpc.operatorKey | default dict).existingSecret | default (printf "%s-api-key" (include "quorumkit.name" .)) }}
{{- end -}}

{{- define "quorumkit.createsApiKey" -}}
{{- if and (include "quorumkit.isProtected" .) (not (.Values.rpc.operatorKey | default dict).existingSecret) }}true{{ end -}}
{{- end -}}

{{/* "true" if the chart has the pod of `helm test`. `helm template | kubectl apply` would run it at once, and it must not
     deploy its contract on a shared ledger unasked. */}}
{{- define "quorumkit.hasTest" -}}
{{- if or (not (include "quorumkit.isPart" .)) (include "quorumkit.hasCluster" .) }}true{{ end -}}
{{- end -}}

{{/* "true" if another pod needs the operator's key for JSON-RPC. */}}
{{- define "quorumkit.usesApiKey" -}}
{{- if or (include "quorumkit.hasTest" .) (.Values.dashboardPod | default dict).enabled }}true{{ end -}}
{{- end -}}

{{/* The variable with the key that the nodes accept from `helm test` and the dashboard, as a list; empty if they need
     no key. */}}
{{- define "quorumkit.operatorKeyEnv" -}}
{{- if include "quorumkit.isProtected" . -}}
- name: QUORUMKIT_OPERATOR_API_KEY
  valueFrom:
    secretKeyRef: {name: {{ include "quorumkit.apiKeySecret" . | quote }}, key: api-key}
{{- end -}}
{{- end -}}

{{/* The spec's settings for API keys, tokens and TLS, as a map. */}}
{{- define "quorumkit.access" -}}
{{- $jwt := .Values.rpc.jwt | default dict -}}
{{- if and (include "quorumkit.isProtected" .) (ne .Values.network.engine.kind "geth") -}}
{{- fail (printf "rpc.apiKeys, rpc.tls: not with %s; use network.engine.kind geth" .Values.network.engine.kind) -}}
{{- end -}}
{{- if .Values.rpc.apiKeys }}
api_keys: true
{{- end }}
{{- if compact (values (omit $jwt "to")) }}
{{- if not (and .Values.rpc.apiKeys $jwt.issuer $jwt.jwksUrl) -}}
{{- fail "rpc.jwt: needs rpc.jwt.issuer, rpc.jwt.jwksUrl and rpc.apiKeys=true" -}}
{{- end }}
jwt:
  issuer: {{ toJson $jwt.issuer }}
  jwks_url: {{ toJson $jwt.jwksUrl }}
  {{- range $field, $value := dict "audience" $jwt.audience "audience_claim" $jwt.audienceClaim "scope_claims" $jwt.scopeClaims }}
  {{- with $value }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- if kindIs "string" $jwt.scopePrefix }}
  scope_prefix: {{ toJson $jwt.scopePrefix }}
  {{- end }}
  {{- if $jwt.ca }}
  ca: /etc/quorumkit/jwks-ca.crt
  {{- end }}
{{- end }}
{{- if include "quorumkit.tlsSecret" . }}
tls: {certificate: /etc/quorumkit-tls/tls.crt, key: /etc/quorumkit-tls/tls.key}
{{- end }}
{{- end -}}

{{/* Egress rule for fetching the identity provider's keys. A NetworkPolicy cannot name a host, only its port. */}}
{{- define "quorumkit.jwksEgress" -}}
{{- $jwt := .Values.rpc.jwt | default dict -}}
{{- if hasPrefix "https:" ($jwt.jwksUrl | default "") -}}
- ports:
    - {protocol: TCP, port: {{ regexFind ":[0-9]+$" (urlParse $jwt.jwksUrl).host | trimPrefix ":" | default 443 }}}
  {{- with $jwt.to }}
  to:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end -}}
{{- end -}}
