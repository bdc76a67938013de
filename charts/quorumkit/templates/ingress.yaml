{{- if .Values.ingress.enabled -}}
{{- $hosts := include "quorumkit.ingressHosts" . | fromYamlArray -}}
{{- if not (or $hosts (include "quorumkit.nodeDomain" .)) -}}
{{- fail "ingress.hosts: the Ingress needs a host name (ingress.host, or a list in ingress.hosts), because JSON-RPC only accepts known host names" -}}
{{- end -}}
{{- if $hosts -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "quorumkit.rpcService" . }}
  labels:
    {{- include "quorumkit.labels" . | nindent 4 }}
  {{- with include "quorumkit.annotations" (list (include "quorumkit.sharedWarning" . | fromYaml) .Values.ingress.annotations) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- if or .Values.ingress.tlsSecret .Values.ingress.tls }}
  tls:
    {{- with .Values.ingress.tlsSecret }}
    - secretName: {{ . | quote }}
      hosts: [{{ required "ingress.tlsSecret: is of ingress.host, which is empty; give ingress.tls with ingress.hosts" $.Values.ingress.host | quote }}]
    {{- end }}
    {{- with .Values.ingress.tls }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
  rules:
    {{- range $hosts }}
    - host: {{ .host | quote }}
      http:
        paths:
          {{- range .paths }}
          - path: {{ .path | quote }}
            pathType: {{ .pathType }}
            backend:
              service:
                name: {{ include "quorumkit.rpcService" $ }}
                port:
                  name: rpc
          {{- end }}
    {{- end }}
{{- end }}
{{- end }}
