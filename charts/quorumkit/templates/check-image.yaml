{{- if include "quorumkit.checksImage" . -}}
{{- $image := include "quorumkit.image" . -}}
# Runs before an upgrade that changes the image. The image must have a client that can run the network, otherwise the
# pods would crash one after the other.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "quorumkit.name" . }}-check-image
  labels:
    {{- include "quorumkit.labelsOf" (dict "top" . "component" "operator") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "quorumkit.placement" . | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  containers:
    - name: check-image
      image: {{ $image | quote }}
      imagePullPolicy: {{ include "quorumkit.pullPolicy" . }}
      # Images before 0.3.0 do not have this command. Their pods report the problem.
      command: [sh, -c, 'quorumkit image check --help >/dev/null 2>&1 || exit 0; exec quorumkit image check "$@"', sh]
      args:
        - --engine={{ .Values.network.engine.kind }}
        - --consensus={{ include "quorumkit.consensus" . }}
        - {{ printf "--name=%s" $image | quote }}
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        requests: {cpu: 50m, memory: 64Mi}
        limits: {memory: 256Mi}
      {{- with .Values.securityContext }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
