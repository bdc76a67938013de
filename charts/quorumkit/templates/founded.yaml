{{- if include "quorumkit.marksFounding" . -}}
{{- $name := include "quorumkit.name" . -}}
# The founder writes the digest of its genesis here, and from then on waits for its backup if its volume is empty. The
# chart sets no data, so that applying it again leaves the digest alone.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founded
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-founded
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-founded]
    verbs: [get, patch]
  # A StatefulSet that is older than the ConfigMap has founded its network with an earlier chart.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name | quote }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-founded
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-founded}
subjects:
  # Without a namespace it is the binding's own, which `helm template` may not know.
  - kind: ServiceAccount
    name: {{ include "quorumkit.serviceAccount" . | default "default" | quote }}
{{- end }}
