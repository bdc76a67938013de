# Host names of the nodes. Nodes must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorumkit.peersService" . }}
  labels:
    {{- include "quorumkit.labelsOf" (dict "top" . "component" "peers") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "quorumkit.selector" . | nindent 4 }}
    app.kubernetes.io/component: node
  ports:
    - {name: rpc, port: 8545, targetPort: rpc}
    - {name: health, port: 9545, targetPort: health}
    {{- range $name, $port := include "quorumkit.peerPorts" . | fromYaml }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}}
    {{- end }}
---
# JSON-RPC of any node that is in sync. Not for private transactions: node-rpc.yaml has a Service for each node.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorumkit.rpcService" . }}
  labels:
    {{- include "quorumkit.labelsOf" (dict "top" . "component" "rpc" "more" (dict "rpc.labels" .Values.rpc.labels)) | nindent 4 }}
  {{- with include "quorumkit.annotations" (list (include "quorumkit.sharedWarning" . | fromYaml) .Values.rpc.annotations) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  {{- $rpc := .Values.rpc }}
  {{- $open := has $rpc.type (list "NodePort" "LoadBalancer") }}
  type: {{ $rpc.type }}
  {{- with $rpc.clusterIP }}
  clusterIP: {{ . | quote }}
  {{- end }}
  sessionAffinity: {{ $rpc.sessionAffinity }}
  {{- if $open }}
  {{- with $rpc.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- end }}
  {{- if eq $rpc.type "LoadBalancer" }}
  {{- with $rpc.loadBalancerIP }}
  loadBalancerIP: {{ . | quote }}
  {{- end }}
  {{- with $rpc.loadBalancerClass }}
  loadBalancerClass: {{ . | quote }}
  {{- end }}
  {{- with $rpc.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "quorumkit.selector" . | nindent 4 }}
    app.kubernetes.io/component: node
  ports:
    - name: rpc
      port: {{ int $rpc.port }}
      targetPort: rpc
      {{- if and $open $rpc.nodePort }}
      nodePort: {{ int $rpc.nodePort }}
      {{- end }}
    {{- $ws := $rpc.ws | default dict }}
    {{- if and $ws.enabled $ws.port }}
    {{- if eq (int $ws.port) (int $rpc.port) }}
    {{- fail "rpc.ws.port: is the same as rpc.port, which also accepts WebSocket connections; leave it empty" }}
    {{- end }}
    - name: ws
      port: {{ int $ws.port }}
      targetPort: rpc
      {{- if and $open $ws.nodePort }}
      nodePort: {{ int $ws.nodePort }}
      {{- end }}
    {{- end }}
    {{- with .Values.extraPorts }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
