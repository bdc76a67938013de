{{- include "quorumkit.checkMember" . -}}
{{- include "quorumkit.checkConsortium" . -}}
{{- include "quorumkit.checkScale" . -}}
{{- include "quorumkit.checkGenesis" . -}}
{{- include "quorumkit.checkClaims" . -}}
{{- include "quorumkit.checkBackup" . -}}
{{- include "quorumkit.checkMistakes" . -}}
{{- $name := include "quorumkit.name" . -}}
{{- $peers := include "quorumkit.peersService" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
    quorumkit.org/validators: {{ include "quorumkit.validators" . | quote }}
    quorumkit.org/consensus: {{ include "quorumkit.consensus" . | quote }}
    {{- with include "quorumkit.networkId" . }}
    quorumkit.org/network: {{ . | quote }}
    {{- end }}
  {{- with include "quorumkit.annotations" (list .Values.annotations (include "quorumkit.cautions" . | fromYaml)) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  serviceName: {{ $peers }}
  replicas: {{ int .Values.replicaCount }}
  {{- with int (include "quorumkit.firstIndex" .) }}
  ordinals: {start: {{ . }}}
  {{- end }}
  # Before the first block, every pod waits for all others, so the pods must start in parallel.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  updateStrategy:
    type: {{ .Values.updateStrategy.type }}
    {{- if eq .Values.updateStrategy.type "RollingUpdate" }}
    rollingUpdate:
      {{- /* Kubernetes counts from the first pod of the release, not from 0 (kubernetes/kubernetes#128529). */}}
      partition: {{ sub .Values.updateStrategy.partition (include "quorumkit.firstIndex" .) | max 0 }}
    {{- end }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .Values.persistence.whenDeleted }}
    whenScaled: {{ .Values.persistence.whenScaled }}
  selector:
    matchLabels:
      {{- include "quorumkit.selector" . | nindent 6 }}
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        {{- include "quorumkit.mergedLabels" (dict "top" . "component" "node" "more" (dict "podLabels" .Values.podLabels)) | nindent 8 }}
      {{- $ours := dict "kubectl.kubernetes.io/default-container" "node" }}
      {{- $_ := set $ours "quorumkit.org/spec" (include "quorumkit.spec" . | sha256sum | trunc 16) }}
      {{- include "quorumkit.annotations" (list $ours .Values.podAnnotations) | nindent 6 }}
    spec:
      automountServiceAccountToken: {{ or (.Values.serviceAccount | default dict).automount (include "quorumkit.logsInWithAccount" .) false }}
      {{- with include "quorumkit.serviceAccount" . }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      # Otherwise a Service with a name like `quorumkit-…` would set variables that look like those of the node program.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- with include "quorumkit.placement" . | trim }}
      {{- . | nindent 6 }}
      {{- end }}
      {{- $own := include "quorumkit.containers" (dict "top" . "field" "initContainers" "containers" .Values.initContainers) }}
      {{- /* The user's containers come first, as one of them may be the way to the store. */}}
      {{- with compact (list $own (include "quorumkit.restoreContainer" .)) }}
      initContainers:
        {{- join "\n" . | nindent 8 }}
      {{- end }}
      containers:
        - name: node
          image: {{ include "quorumkit.image" . | quote }}
          imagePullPolicy: {{ include "quorumkit.pullPolicy" . }}
          {{- if include "quorumkit.hosts" . }}
          # The node's number is one more than the number in the pod's name. Kubernetes turns $$ into $.
          command: [sh, -c, 'exec quorumkit node run "$$@" --ordinal "$$(($${POD_NAME##*-} + 1))"', sh]
          {{- end }}
          args: [/node, --exchange]
          env:
            {{- include "quorumkit.env" . | nindent 12 }}
          {{- with include "quorumkit.envFrom" . }}
          envFrom:
            {{- . | nindent 12 }}
          {{- end }}
          ports:
            - name: rpc
              containerPort: 8545
            - name: health
              containerPort: 9545
            - name: remote
              containerPort: 9547
            {{- range $name, $port := include "quorumkit.peerPorts" . | fromYaml }}
            - name: {{ $name }}
              containerPort: {{ $port }}
            {{- end }}
            {{- with .Values.extraContainerPorts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.probes.startup }}
          startupProbe:
            httpGet:
              path: /startz
              port: health
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.probes.readiness }}
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.probes.liveness }}
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
            {{- toYaml . | nindent 12 }}
          {{- end }}
          # Shows the node program's last message in the pod's status.
          terminationMessagePolicy: FallbackToLogsOnError
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.securityContext }}
          securityContext:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: data
              mountPath: /node
            - name: spec
              mountPath: /etc/quorumkit
              readOnly: true
            - name: join
              mountPath: /etc/quorumkit-join
              readOnly: true
            # Each pod has access to its own key only, so that no pod can make others vote.
            - name: operator
              mountPath: /etc/quorumkit-operator/key
              subPathExpr: $(POD_NAME)
              readOnly: true
            - name: tmp
              mountPath: /tmp
            {{- if include "quorumkit.linkFiles" . }}
            - name: quorumkit-link
              mountPath: /etc/quorumkit-link
              readOnly: true
            {{- end }}
            {{- if include "quorumkit.tlsSecret" . }}
            # Without a subPath, so that a renewed certificate reaches the running pod.
            - name: rpc-tls
              mountPath: /etc/quorumkit-tls
              readOnly: true
            {{- end }}
            {{- if include "quorumkit.marksFounding" . }}
            - name: quorumkit-cluster
              mountPath: /etc/quorumkit-cluster
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- tpl (toYaml .) $ | nindent 12 }}
            {{- end }}
        {{- with include "quorumkit.containers" (dict "top" . "field" "extraContainers" "containers" .Values.extraContainers) }}
        {{- . | nindent 8 }}
        {{- end }}
      volumes:
        - name: spec
          configMap:
            name: {{ $name }}-spec
        - name: join
          secret:
            {{- if include "quorumkit.invitation" . }}
            secretName: {{ include "quorumkit.invitation" . | quote }}
            # Only the first start reads the invitation.
            optional: true
            defaultMode: 0440
            items:
              - key: {{ .Values.member.invitation.key | default "invitation" | quote }}
                path: invitation
            {{- else }}
            secretName: {{ include "quorumkit.joinSecret" . | quote }}
            defaultMode: 0440
            items:
              - key: {{ .Values.joinSecret.key | quote }}
                path: secret
            {{- end }}
        - name: operator
          secret:
            secretName: {{ include "quorumkit.operatorSecret" . | quote }}
            defaultMode: 0440
        - name: tmp
          emptyDir:
            sizeLimit: 64Mi
        {{- with include "quorumkit.linkFiles" . }}
        - name: quorumkit-link
          projected:
            defaultMode: 0440
            sources:
              {{- trim . | nindent 14 }}
        {{- end }}
        {{- with include "quorumkit.tlsSecret" . }}
        - name: rpc-tls
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- if include "quorumkit.marksFounding" . }}
        - name: quorumkit-cluster
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
              - downwardAPI:
                  items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]
        {{- end }}
        {{- if include "quorumkit.restoreFrom" . }}
        - name: quorumkit-restore
          secret:
            secretName: {{ .Values.restore.existingSecret | quote }}
            # Only a start with an empty volume reads the private key.
            optional: true
            defaultMode: 0440
            items:
              - key: {{ .Values.restore.key | default "identity" | quote }}
                path: identity
        {{- end }}
        {{- with .Values.persistence.existingClaim }}
        - name: data
          persistentVolumeClaim:
            claimName: {{ . | quote }}
        {{- end }}
        {{- with include "quorumkit.volumes" . }}
        {{- . | nindent 8 }}
        {{- end }}
      {{- if .Values.affinity }}
      affinity:
        {{- toYaml .Values.affinity | nindent 8 }}
      {{- else if ne .Values.spread "none" }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.spread "hard" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "quorumkit.selector" . | nindent 18 }}
                  app.kubernetes.io/component: node
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "quorumkit.selector" . | nindent 20 }}
                    app.kubernetes.io/component: node
          {{- end }}
      {{- end }}
      {{- if .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml .Values.topologySpreadConstraints | nindent 8 }}
      {{- else if ne .Values.spread "none" }}
      topologySpreadConstraints:
        {{- range $key := list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - maxSkew: 1
          topologyKey: {{ $key }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "quorumkit.selector" $ | nindent 14 }}
              app.kubernetes.io/component: node
        {{- end }}
      {{- end }}
  {{- if not .Values.persistence.existingClaim }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          {{- include "quorumkit.selector" . | nindent 10 }}
          quorumkit.org/validators: {{ include "quorumkit.validators" . | quote }}
          {{- with include "quorumkit.claimsConsensus" . }}
          quorumkit.org/consensus: {{ . | quote }}
          {{- end }}
          {{- with include "quorumkit.claimsNetworkId" . }}
          quorumkit.org/network: {{ . | quote }}
          {{- end }}
        {{- with include "quorumkit.annotations" (list .Values.persistence.annotations) }}
        {{- . | nindent 8 }}
        {{- end }}
      spec:
        accessModes:
          {{- toYaml .Values.persistence.accessModes | nindent 10 }}
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ ternary "" . (eq . "-") | quote }}
        {{- end }}
        {{- with .Values.persistence.selector }}
        selector:
          {{- toYaml . | nindent 10 }}
        {{- end }}
        resources:
          requests:
            storage: {{ include "quorumkit.claimsSize" . | quote }}
  {{- end }}
