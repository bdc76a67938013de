{{/* Names of the nodes' pods, as a list. */}}
{{- define "quorumkit.pods" -}}
{{- range untilStep (int (include "quorumkit.firstIndex" .)) (int (include "quorumkit.endIndex" .)) 1 }}
- {{ printf "%s-%d" (include "quorumkit.name" $) . | quote }}
{{- end }}
{{- end -}}

{{/* "true" if each node has its own Service, POD-rpc. */}}
{{- define "quorumkit.hasNodeServices" -}}
{{- if ne (toString (.Values.rpc.perNode | default dict).enabled) "false" }}true{{ end -}}
{{- end -}}

{{/* Domain of the nodes' own Ingresses, whose hosts are POD.DOMAIN; empty if the nodes have none. */}}
{{- define "quorumkit.nodeDomain" -}}
{{- $perNode := .Values.ingress.perNode | default dict -}}
{{- $enabled := $perNode.enabled -}}
{{- if kindIs "invalid" $enabled -}}
{{- $enabled = or $perNode.domain (and (include "quorumkit.hasManager" .) (include "quorumkit.hasNodeServices" .)) -}}
{{- end -}}
{{- if and .Values.ingress.enabled $enabled -}}
{{- if not (include "quorumkit.hasNodeServices" .) -}}
{{- fail "ingress.perNode: needs the nodes' own Services; set rpc.perNode.enabled=true" -}}
{{- end -}}
{{- $firstHost := include "quorumkit.ingressHosts" . | fromYamlArray | first | default dict -}}
{{- $perNode.domain | default $firstHost.host | default "" -}}
{{- end -}}
{{- end -}}

{{/* "true" if the nodes' own Ingresses use TLS. They do whenever the shared Ingress does. */}}
{{- define "quorumkit.nodesUseTls" -}}
{{- if or (.Values.ingress.perNode | default dict).tlsSecret .Values.ingress.tlsSecret .Values.ingress.tls }}true{{ end -}}
{{- end -}}

{{/* Annotation of the shared Service and Ingress in a network with private transactions, as a map. */}}
{{- define "quorumkit.sharedWarning" -}}
{{- if include "quorumkit.hasManager" . -}}
quorumkit.org/warning: Not for private transactions, as it leads to any node. Use the address of your own node.
{{- end -}}
{{- end -}}

{{/* Host names for JSON-RPC. The client rejects requests for other names, to protect against web pages. */}}
{{- define "quorumkit.rpcNames" -}}
{{- $names := list "localhost" -}}
{{- $namespace := .Release.Namespace -}}
{{- $domain := .Values.clusterDomain -}}
{{- range $service := list (include "quorumkit.rpcService" .) "$(POD_NAME)-rpc" (printf "$(POD_NAME).%s" (include "quorumkit.peersService" .)) -}}
{{- $names = concat $names (list $service (printf "%s.%s" $service $namespace) (printf "%s.%s.svc" $service $namespace) (printf "%s.%s.svc.%s" $service $namespace $domain)) -}}
{{- end -}}
{{- range include "quorumkit.ingressHosts" . | fromYamlArray -}}
{{- $names = append $names .host -}}
{{- end -}}
{{- with include "quorumkit.nodeDomain" . -}}
{{- $names = append $names (printf "$(POD_NAME).%s" .) -}}
{{- end -}}
{{- concat $names (.Values.rpc.hostNames | default list) | uniq | join "," -}}
{{- end -}}
