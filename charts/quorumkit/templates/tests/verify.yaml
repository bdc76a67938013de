{{- if include "quorumkit.hasTest" . -}}
{{- $name := include "quorumkit.name" . -}}
{{- $pods := include "quorumkit.pods" . | fromYamlArray -}}
{{- $test := .Values.test | default dict -}}
# `helm test`: creates a contract through the first node, and reads it from all nodes.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-verify
  labels:
    {{- include "quorumkit.labelsOf" (dict "top" . "component" "test" "more" (dict "test.podLabels" $test.podLabels)) | nindent 4 }}
  # The pod is kept for its log (`helm test --logs`) until the next test. With `deletePassed` it is deleted after it has
  # passed; Helm can show its log only before that.
  {{- $ours := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
  {{- if $test.deletePassed }}
  {{- $_ := set $ours "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- $_ := set $ours "helm.sh/hook-output-log-policy" "hook-succeeded,hook-failed" }}
  {{- end }}
  {{- include "quorumkit.annotations" (list $test.podAnnotations $ours) | nindent 2 }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "quorumkit.placement" . | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  containers:
    - name: verify
      image: {{ include "quorumkit.image" . | quote }}
      imagePullPolicy: {{ include "quorumkit.pullPolicy" . }}
      command: [quorumkit, verify, --timeout, {{ int $test.timeout | default 120 | quote }}]
      args:
        {{- range $pods }}
        - --rpc=http://{{ . }}.{{ include "quorumkit.peersService" $ }}:8545
        {{- if include "quorumkit.hasManager" $ }}
        - --health=http://{{ . }}.{{ include "quorumkit.peersService" $ }}:9545
        {{- end }}
        {{- end }}
        {{- range ((.Values.spec | default dict).transaction_manager | default dict).always_for }}
        {{- $pod := printf "%s-%d" $name (sub (toString . | trimPrefix "node" | int) 1) }}
        {{- if has $pod $pods }}
        - --always-for=http://{{ $pod }}.{{ include "quorumkit.peersService" $ }}:8545
        {{- end }}
        {{- end }}
      {{- with include "quorumkit.operatorKeyEnv" . }}
      env:
        {{- . | nindent 8 }}
      {{- end }}
      resources:
        {{- toYaml ($test.resources | default (dict "requests" (dict "cpu" "50m" "memory" "64Mi") "limits" (dict "memory" "256Mi"))) | nindent 8 }}
      {{- with .Values.securityContext }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
