{{- if include "quorumkit.hasNodeServices" . -}}
{{- $service := .Values.rpc.perNode | default dict -}}
{{- $ingress := .Values.ingress.perNode | default dict -}}
{{- $domain := include "quorumkit.nodeDomain" . -}}
{{- $pods := include "quorumkit.pods" . | fromYamlArray -}}
{{- $labels := include "quorumkit.labelsOf" (dict "top" . "component" "node-rpc") -}}
{{- /* A misspelt name would leave a node without the authentication that its annotations configure. */ -}}
{{- range $pod, $_ := $ingress.annotations -}}
{{- if not (regexMatch (printf "^%s-(0|[1-9][0-9]*)$" (include "quorumkit.name" $)) $pod) -}}
{{- fail (printf "ingress.perNode.annotations: %s is not the name of a pod, such as %s" $pod (first $pods)) -}}
{{- end -}}
{{- end -}}
{{- range $pod := $pods }}
---
# JSON-RPC of one node, while it is in sync.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-rpc
  labels:
    {{- $labels | nindent 4 }}
  {{- with include "quorumkit.annotations" (list $service.annotations) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  {{- if eq (toString $service.type) "LoadBalancer" }}
  {{- with $.Values.rpc.loadBalancerClass }}
  loadBalancerClass: {{ . | quote }}
  {{- end }}
  {{- with $.Values.rpc.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "quorumkit.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - {name: rpc, port: {{ int $.Values.rpc.port }}, targetPort: rpc}
{{- if $domain }}
---
# One Ingress for each node, so that each party can have its own authentication.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $pod }}-rpc
  labels:
    {{- $labels | nindent 4 }}
  {{- with include "quorumkit.annotations" (list $.Values.ingress.annotations (get ($ingress.annotations | default dict) $pod)) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  {{- with $.Values.ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- if include "quorumkit.nodesUseTls" $ }}
  tls:
    - secretName: {{ $ingress.tlsSecret | default (printf "%s-rpc-tls" $pod) | quote }}
      hosts: [{{ printf "%s.%s" $pod $domain | quote }}]
  {{- end }}
  rules:
    - host: {{ printf "%s.%s" $pod $domain | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ $pod }}-rpc
                port:
                  name: rpc
{{- end }}
{{- end }}
{{- end }}
