{{/* The spec's settings for JSON-RPC that differ from its defaults. */}}
{{- define "quorumkit.rpc" -}}
{{- $safe := list "eth" "net" "web3" "txpool" -}}
{{- $http := .Values.rpc.http | default dict -}}
{{- $ws := .Values.rpc.ws | default dict -}}
{{- $dangerous := .Values.rpc.dangerousModules | default list -}}
{{- $modules := dict "http" ($http.modules | default $safe) "ws" ($ws.modules | default $safe) -}}
{{- $kind := .Values.network.engine.kind -}}
{{- $known := (include "quorumkit.engine" . | fromJson).apiModules -}}
{{- range $part, $served := $modules -}}
{{- range $module := $served -}}
{{- if not (has $module $known) -}}
{{- fail (printf "rpc.%s.modules: %s has no module %s" $part $kind $module) -}}
{{- end -}}
{{- if not (has $module (concat $safe $dangerous)) -}}
{{- fail (printf "rpc.%s.modules: with %s, anyone who can reach JSON-RPC can change the node; to enable it anyway, also list it in rpc.dangerousModules" $part $module) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $spec := dict -}}
{{- $httpSpec := dict -}}
{{- if ne (toJson $modules.http) (toJson $safe) }}{{ $_ := set $httpSpec "modules" $modules.http }}{{ end -}}
{{- with $http.origins }}{{ $_ := set $httpSpec "origins" . }}{{ end -}}
{{- with $httpSpec }}{{ $_ := set $spec "http" . }}{{ end -}}
{{- if $ws.enabled -}}
{{- $_ := set $spec "ws" (dict "enabled" true "modules" $modules.ws "origins" ($ws.origins | default list)) -}}
{{- end -}}
{{- $consented := list -}}
{{- range $module := $dangerous -}}
{{- if not (has $module $known) -}}
{{- fail (printf "rpc.dangerousModules: %s has no module %s" $kind $module) -}}
{{- end -}}
{{- if or (has $module $modules.http) (and $ws.enabled (has $module $modules.ws)) }}{{ $consented = append $consented $module }}{{ end -}}
{{- end -}}
{{- with $consented }}{{ $_ := set $spec "dangerous_modules" . }}{{ end -}}
{{- with include "quorumkit.pathPrefixes" . | fromYamlArray }}{{ $_ := set $spec "path_prefixes" . }}{{ end -}}
{{- with $spec }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/* Paths below which JSON-RPC answers too, as a list: `rpc.pathPrefixes`, and the plain paths of the Ingress, which
     passes them on. GoQuorum serves JSON-RPC itself, so its Ingress must rewrite the path. */}}
{{- define "quorumkit.pathPrefixes" -}}
{{- $paths := .Values.rpc.pathPrefixes | default list -}}
{{- if eq .Values.network.engine.kind "geth" -}}
{{- range include "quorumkit.ingressHosts" . | fromYamlArray -}}
{{- range .paths -}}
{{- $path := trimSuffix "/" .path -}}
{{- if and (regexMatch "^(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)+$" $path) (not (regexMatch "^/(private|graphql)(/|$)" $path)) -}}
{{- $paths = append $paths $path -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- else if $paths -}}
{{- fail (printf "rpc.pathPrefixes: not with %s; use network.engine.kind geth" .Values.network.engine.kind) -}}
{{- end -}}
{{- with uniq $paths }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/* Additional flags of the client, as a list. The node program rejects flags that it sets itself; the chart rejects
     them too, before any pod is created. */}}
{{- define "quorumkit.clientArguments" -}}
{{- $ours := printf "^--(%s)(=|$)" (include "quorumkit.engine" . | fromJson).ourFlags -}}
{{- with .Values.network.engine.clientArguments -}}
{{- range . -}}
{{- if regexMatch $ours . -}}
{{- fail (printf "network.engine.clientArguments: %s is set by the chart or the node program" (regexFind "^[^=]+" .)) -}}
{{- end -}}
{{- end -}}
{{- toYaml . -}}
{{- end -}}
{{- end -}}

{{/* Additional accounts, with balances or other fields of a genesis account. */}}
{{- define "quorumkit.alloc" -}}
{{- $alloc := dict -}}
{{- $known := dict -}}
{{- range $account, $wei := .Values.network.genesis.alloc | default dict -}}
{{- if not (regexMatch "^0x[0-9a-fA-F]{40}$" $account) -}}
{{- fail (printf "network.genesis.alloc: %s is not an account address (0x and 40 hexadecimal digits; quote it in YAML, which otherwise reads it as a number)" $account) -}}
{{- end -}}
{{- with get $known (lower $account) -}}
{{- fail (printf "network.genesis.alloc: %s and %s are the same account" . $account) -}}
{{- end -}}
{{- $_ := set $known (lower $account) $account -}}
{{- if kindIs "map" $wei -}}
{{- $_ := set $alloc $account $wei -}}
{{- else -}}
{{- $_ := set $alloc $account (include "quorumkit.text" $wei) -}}
{{- end -}}
{{- end -}}
{{- with $alloc }}{{ toYaml . }}{{ end -}}
{{- end -}}
