{{- if and (include "quorumkit.isProtected" .) (not (.Values.rpc.operatorKey | default dict).existingSecret) -}}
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
  api-key: {{ dig "data" "api-key" (randAlphaNum 43 | b64enc) $present | quote }}
{{- end }}
