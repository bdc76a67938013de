{{- if include "quorumkit.votesOut" . -}}
{{- $name := include "quorumkit.name" . -}}
{{- $peers := include "quorumkit.peersService" . -}}
# Before pods are deleted by scaling down, the validators among them are removed by vote. If blocks might stop without
# them, this hook fails, and so does the upgrade.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-vote-out
  labels:
    {{- include "quorumkit.labelsOf" (dict "top" . "component" "operator") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "quorumkit.placement" . | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  containers:
    - name: vote-out
      image: {{ include "quorumkit.image" . | quote }}
      imagePullPolicy: {{ include "quorumkit.pullPolicy" . }}
      command: [quorumkit, node, vote-out]
      args:
        - --of={{ include "quorumkit.shrinksFrom" . }}
        - --keep={{ int .Values.replicaCount }}
        - --peer-prefix={{ $name }}-
        - --peer-suffix=.{{ $peers }}
        - --spec=/etc/quorumkit/quorumkit.yaml
        - --keys=/etc/quorumkit-operator
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        requests: {cpu: 50m, memory: 64Mi}
        limits: {memory: 256Mi}
      {{- with .Values.securityContext }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        - name: spec
          mountPath: /etc/quorumkit
          readOnly: true
        - name: operator
          mountPath: /etc/quorumkit-operator
          readOnly: true
  volumes:
    - name: spec
      configMap:
        name: {{ $name }}-spec
    - name: operator
      secret:
        secretName: {{ include "quorumkit.operatorSecret" . | quote }}
        defaultMode: 0440
{{- end }}
