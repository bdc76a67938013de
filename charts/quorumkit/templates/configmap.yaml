apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorumkit.name" . }}-spec
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
data:
  quorumkit.yaml: |
    {{- include "quorumkit.spec" . | nindent 4 }}
  {{- with (.Values.rpc.jwt | default dict).ca }}
  jwks-ca.crt: {{ toJson . }}
  {{- end }}
  {{- with (.Values.keys | default dict).ca }}
  vault-ca.crt: {{ toJson . }}
  {{- end }}
