{{- if include "quorumkit.isPart" . -}}
{{- $service := .Values.consortium.service | default dict -}}
{{- $type := $service.type | default "LoadBalancer" -}}
{{- range $pod := include "quorumkit.pods" . | fromYamlArray }}
---
# The address of one node for the other organisations. It has neither JSON-RPC nor the ports for health and votes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-peer
  labels:
    {{- include "quorumkit.labelsOf" (dict "top" $ "component" "node-peer") | nindent 4 }}
  {{- with include "quorumkit.annotations" (list $service.annotations (get ($service.annotationsByPod | default dict) $pod)) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  type: {{ $type }}
  # Nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  {{- if eq $type "LoadBalancer" }}
  # Keeps the callers' addresses, which the NetworkPolicy and the nodes' rate limits use.
  externalTrafficPolicy: Local
  {{- with $service.loadBalancerClass }}
  loadBalancerClass: {{ . | quote }}
  {{- end }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- concat . ($service.podRanges | default list) | uniq | toYaml | nindent 4 }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "quorumkit.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    {{- range $name, $port := include "quorumkit.peerPorts" $ | fromYaml }}
    - {name: {{ $name }}, port: {{ include "quorumkit.linkPort" $ | default $port }}, targetPort: {{ $name }}}
    {{- end }}
{{- end }}
{{- end }}
