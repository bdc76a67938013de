{{- if include "quorumkit.createsApiKey" . -}}
{{- $name := include "quorumkit.apiKeySecret" . -}}
{{- $present := lookup "v1" "Secret" .Release.Namespace $name -}}
# The key with which `helm test` and the dashboard use JSON-RPC. Created only once, as running pods keep their key.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
type: Opaque
data:
  {{- if include "quorumkit.usesApiKey" . }}
  api-key: {{ dig "data" "api-key" "" $present | default (randAlphaNum 43 | b64enc) | quote }}
  {{- else }}
  # No pod needs it, so each node makes up a key of its own, and all renders are equal.
  api-key: ""
  {{- end }}
{{- end }}
