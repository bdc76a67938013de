{{- if .Values.networkPolicy.enabled -}}
{{- $pods := include "quorumkit.selector" . -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quorumkit.name" . | quote }}
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- $pods | nindent 6 }}
      app.kubernetes.io/component: node
  policyTypes:
    - Ingress
    {{- if .Values.networkPolicy.restrictEgress }}
    - Egress
    {{- end }}
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- $pods | nindent 14 }}
              app.kubernetes.io/component: node
      ports:
        {{- range $name, $_ := include "quorumkit.peerPorts" . | fromYaml }}
        - {protocol: TCP, port: {{ $name }}}
        {{- end }}
    - from:
        - podSelector:
            matchLabels:
              {{- $pods | nindent 14 }}
      ports:
        - {protocol: TCP, port: health}
    - from:
        - podSelector:
            matchLabels:
              {{- $pods | nindent 14 }}
              app.kubernetes.io/component: operator
      ports:
        - {protocol: TCP, port: remote}
    - from:
        - podSelector:
            matchLabels:
              {{- $pods | nindent 14 }}
        {{- with .Values.networkPolicy.rpcFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {protocol: TCP, port: rpc}
    {{- with .Values.networkPolicy.healthFrom }}
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - {protocol: TCP, port: health}
    {{- end }}
    {{- if include "quorumkit.isPart" . }}
    {{- include "quorumkit.consortiumRule" (list . "from") | nindent 4 }}
    {{- end }}
    {{- with .Values.networkPolicy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- if .Values.networkPolicy.restrictEgress }}
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- $pods | nindent 14 }}
              app.kubernetes.io/component: node
    {{- include "quorumkit.dnsEgress" . | nindent 4 }}
    {{- if include "quorumkit.isPart" . }}
    {{- include "quorumkit.consortiumRule" (list . "to") | nindent 4 }}
    {{- end }}
    {{- if include "quorumkit.marksFounding" . }}
    # The cluster's API, for the ConfigMap `NAME-founded`. Its address is in no pod or namespace that a policy can name.
    - ports:
        - {protocol: TCP, port: 443}
        - {protocol: TCP, port: 6443}
        - {protocol: TCP, port: 8443}
        - {protocol: TCP, port: 16443}
    {{- end }}
    {{- with include "quorumkit.jwksEgress" . }}
    {{- . | nindent 4 }}
    {{- end }}
    {{- with include "quorumkit.proxyEgress" . }}
    {{- . | nindent 4 }}
    {{- end }}
    {{- with include "quorumkit.keysEgress" . }}
    {{- . | nindent 4 }}
    {{- end }}
    {{- with include "quorumkit.storeEgress" . }}
    {{- . | nindent 4 }}
    {{- end }}
    {{- with .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
---
# Pods of `helm test` and of hooks. They accept no connections, and need access to the nodes if a policy of the
# namespace forbids all others.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quorumkit.name" . }}-verify
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- $pods | nindent 6 }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [test, operator]}
  policyTypes:
    - Ingress
    - Egress
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- $pods | nindent 14 }}
              app.kubernetes.io/component: node
      ports:
        - {protocol: TCP, port: rpc}
        - {protocol: TCP, port: health}
        - {protocol: TCP, port: remote}
    {{- include "quorumkit.dnsEgress" . | nindent 4 }}
{{- end }}
{{- define "quorumkit.dnsEgress" -}}
# DNS of the cluster, at any address. OpenShift uses port 5353.
- ports:
    - {protocol: UDP, port: 53}
    - {protocol: TCP, port: 53}
    - {protocol: UDP, port: 5353}
    - {protocol: TCP, port: 5353}
{{- end }}
