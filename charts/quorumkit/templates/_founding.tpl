{{/* "true" if the release's first node founds the network alone. With an empty volume it has nobody to tell it that the
     network exists. */}}
{{- define "quorumkit.isSoleFounder" -}}
{{- if and (eq (include "quorumkit.validators" .) "1") (eq (include "quorumkit.firstIndex" .) "0") (not (include "quorumkit.invitation" .)) }}true{{ end -}}
{{- end -}}

{{/* "true" if the founder notes in the ConfigMap `NAME-founded` that its network exists. */}}
{{- define "quorumkit.marksFounding" -}}
{{- if and (kindIs "invalid" .Values.founded) (include "quorumkit.isSoleFounder" .) }}true{{ end -}}
{{- end -}}

{{/* The node program's option `--founded`; empty if it needs none. */}}
{{- define "quorumkit.founded" -}}
{{- if include "quorumkit.marksFounding" . -}}
kubernetes:{{ include "quorumkit.name" . }}
{{- else if and .Values.founded (include "quorumkit.isSoleFounder" .) -}}
true
{{- end -}}
{{- end -}}
