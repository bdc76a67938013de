{{/* The values `member.link` as JSON. A release of an earlier chart may have none. */}}
{{- define "quorumkit.link" -}}{{ (.Values.member | default dict).link | default dict | toJson }}{{- end -}}

{{/* The link's port as the other members dial it; empty without one. The pod has no root, and listens on 8443. */}}
{{- define "quorumkit.linkPort" -}}
{{ with int (include "quorumkit.link" . | fromJson).port }}{{ . }}{{ end }}
{{- end -}}

{{/* The spec's section `member.link`; empty if no value asks for it. */}}
{{- define "quorumkit.linkSpec" -}}
{{- $link := include "quorumkit.link" . | fromJson -}}
{{- if not (kindIs "invalid" $link.port) }}
port: {{ int $link.port }}
{{- end }}
{{- if $link.port }}
listen_port: 8443
{{- end }}
{{- with $link.proxy }}
proxy: {{ toJson . }}
{{- end }}
{{- if $link.proxySecret }}
proxy_password_file: /etc/quorumkit-link/password
{{- end }}
{{- if $link.certificateSecret }}
certificate: /etc/quorumkit-link/tls.crt
key: /etc/quorumkit-link/tls.key
{{- end }}
{{- if $link.authoritySecret }}
authority: /etc/quorumkit-link/ca.crt
{{- end }}
{{- end -}}

{{/* The sources of the volume with those files. */}}
{{- define "quorumkit.linkFiles" -}}
{{- $link := include "quorumkit.link" . | fromJson -}}
{{- range $value, $keys := dict "proxySecret" (list "password") "certificateSecret" (list "tls.crt" "tls.key") "authoritySecret" (list "ca.crt") }}
{{- with get $link $value }}
- secret:
    name: {{ . | quote }}
    items:
      {{- range $keys }}
      - {key: {{ . }}, path: {{ . }}}
      {{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The NetworkPolicy's rule for the proxy, whose address `consortium.peers` does not have. */}}
{{- define "quorumkit.proxyEgress" -}}
{{- with (include "quorumkit.link" . | fromJson).proxy -}}
- ports:
    - {protocol: TCP, port: {{ trimSuffix "/" . | regexFind "[0-9]+$" }}}
{{- end -}}
{{- end -}}

{{- define "quorumkit.checkLink" -}}
{{- $link := include "quorumkit.link" . | fromJson -}}
{{- $proxy := $link.proxy | default "" -}}
{{- if and (include "quorumkit.linkSpec" .) (not (and (include "quorumkit.isMember" .) (eq (include "quorumkit.consensus" .) "bft"))) -}}
{{- fail "member.link: only with member.host and the consensus kind bft" -}}
{{- else if and $proxy (not (regexMatch "^(http://)?([^:@/ ]+@)?[^@/ ]+:[0-9]+/?$" $proxy)) -}}
{{- fail "member.link.proxy: must be http://HOST:PORT or http://USER@HOST:PORT; the password belongs into member.link.proxySecret" -}}
{{- else if eq (contains "@" $proxy) (empty $link.proxySecret) -}}
{{- fail "member.link.proxySecret: needed together with a user in member.link.proxy (http://USER@HOST:PORT)" -}}
{{- end -}}
{{- end -}}
