{{- if not (or .Values.joinSecret.existingSecret (include "quorumkit.invitation" .)) -}}
{{- $name := include "quorumkit.joinSecret" . -}}
{{- $present := lookup "v1" "Secret" .Release.Namespace $name -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
type: Opaque
data:
  # Created only once, as running pods cannot get another secret.
  {{ .Values.joinSecret.key | quote }}: {{ dig "data" .Values.joinSecret.key (randAlphaNum 43 | b64enc) $present | quote }}
{{- end }}
---
{{- $name := include "quorumkit.operatorSecret" . }}
{{- $present := lookup "v1" "Secret" .Release.Namespace $name }}
# A key for each pod, with which the chart's hooks make it vote. Without a cluster there are no hooks and no keys, so
# that all renders are equal.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
type: Opaque
{{- if include "quorumkit.hasCluster" . }}
data:
  {{- range $pod := include "quorumkit.pods" . | fromYamlArray }}
  {{ $pod }}: {{ dig "data" $pod (randAlphaNum 43 | b64enc) $present | quote }}
  {{- end }}
{{- end }}
