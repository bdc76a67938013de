{{- $pod := .Values.dashboardPod | default dict -}}
{{- if $pod.enabled -}}
{{- $name := printf "%s-dashboard" (include "quorumkit.name" .) -}}
{{- $pods := include "quorumkit.selector" . -}}
# Runs `quorumkit dashboard`. It queries the nodes over HTTP, and has no volume and no permissions in the cluster.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "quorumkit.labelsOf" (dict "top" . "component" "dashboard") | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- $pods | nindent 6 }}
      app.kubernetes.io/component: dashboard
  template:
    metadata:
      labels:
        {{- include "quorumkit.mergedLabels" (dict "top" . "component" "dashboard" "more" (dict "dashboardPod.podLabels" $pod.podLabels)) | nindent 8 }}
      {{- with include "quorumkit.annotations" (list $pod.podAnnotations) }}
      {{- . | nindent 6 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with include "quorumkit.placement" . | trim }}
      {{- . | nindent 6 }}
      {{- end }}
      containers:
        - name: dashboard
          image: {{ include "quorumkit.image" . | quote }}
          imagePullPolicy: {{ include "quorumkit.pullPolicy" . }}
          command: [quorumkit, dashboard]
          args:
            - --address=0.0.0.0
            - --port=4545
            {{- $service := printf "%s.%s" $name .Release.Namespace }}
            - {{ printf "--names=%s" (join "," (concat (list $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain)) ($pod.hostNames | default list))) }}
            {{- range include "quorumkit.pods" . | fromYamlArray }}
            {{- $node := printf "http://%s.%s" . (include "quorumkit.peersService" $) }}
            - --rpc={{ $node }}:8545
            - --health={{ $node }}:9545
            {{- end }}
          {{- with include "quorumkit.operatorKeyEnv" . }}
          env:
            {{- . | nindent 12 }}
          {{- end }}
          ports:
            - name: page
              containerPort: 4545
          readinessProbe:
            httpGet:
              path: /
              port: page
          livenessProbe:
            httpGet:
              path: /
              port: page
            periodSeconds: 30
            timeoutSeconds: 5
          resources:
            {{- toYaml ($pod.resources | default (dict "requests" (dict "cpu" "20m" "memory" "96Mi") "limits" (dict "memory" "256Mi"))) | nindent 12 }}
          {{- with .Values.securityContext }}
          securityContext:
            {{- toYaml . | nindent 12 }}
          {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "quorumkit.labelsOf" (dict "top" . "component" "dashboard") | nindent 4 }}
spec:
  type: ClusterIP
  selector:
    {{- $pods | nindent 4 }}
    app.kubernetes.io/component: dashboard
  ports:
    - {name: page, port: 4545, targetPort: page}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- $pods | nindent 6 }}
      app.kubernetes.io/component: dashboard
  policyTypes:
    - Ingress
    - Egress
  {{- with $pod.from }}
  ingress:
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - {protocol: TCP, port: page}
  {{- end }}
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- $pods | nindent 14 }}
              app.kubernetes.io/component: node
      ports:
        - {protocol: TCP, port: rpc}
        - {protocol: TCP, port: health}
    {{- include "quorumkit.dnsEgress" . | nindent 4 }}
{{- end }}
{{- end }}
