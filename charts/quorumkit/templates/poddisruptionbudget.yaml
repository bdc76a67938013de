{{- $pods := int (include "quorumkit.ownValidators" .) -}}
{{- /* A member's release does not know the other validators, and a budget for its one pod would block every drain. */ -}}
{{- if and .Values.podDisruptionBudget.enabled $pods (not (include "quorumkit.isMember" .)) -}}
{{- $budget := .Values.podDisruptionBudget -}}
{{- $least := not (kindIs "invalid" $budget.minAvailable) -}}
{{- $most := not (kindIs "invalid" $budget.maxUnavailable) -}}
{{- if and $least $most -}}
{{- fail "podDisruptionBudget: minAvailable and maxUnavailable cannot both be set" -}}
{{- end -}}
{{- $validators := int (include "quorumkit.validators" .) -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "quorumkit.name" . }}-validators
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
  {{- with include "quorumkit.annotations" (list $budget.annotations) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  # Always a number: for a percentage or maxUnavailable, Kubernetes would count all pods of the StatefulSet, including
  # observers.
  {{- if $most }}
  minAvailable: {{ sub $pods (include "quorumkit.share" (list $budget.maxUnavailable $pods)) | max 0 }}
  {{- else if $least }}
  minAvailable: {{ include "quorumkit.share" (list $budget.minAvailable $pods) }}
  {{- else if include "quorumkit.isPart" . }}
  # This release's share of the validators that may fail, rounded down, as all clusters may be drained at once.
  minAvailable: {{ sub $pods (div (mul (sub $validators (include "quorumkit.quorum" .)) $pods) $validators) }}
  {{- else }}
  minAvailable: {{ include "quorumkit.quorumOf" (list . $pods) }}
  {{- end }}
  # Pods that are not ready may be evicted, as blocks do not depend on them.
  unhealthyPodEvictionPolicy: {{ $budget.unhealthyPodEvictionPolicy | default "AlwaysAllow" }}
  selector:
    matchLabels:
      {{- include "quorumkit.selector" . | nindent 6 }}
      app.kubernetes.io/component: node
    matchExpressions:
      - key: apps.kubernetes.io/pod-index
        operator: In
        values:
          {{- range until $validators }}
          - {{ . | quote }}
          {{- end }}
{{- end }}
