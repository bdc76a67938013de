{{/* "true" if this release has only a part of the network's nodes. */}}
{{- define "quorumkit.isPart" -}}{{ if or (include "quorumkit.hosts" .) (include "quorumkit.isMember" .) }}true{{ end }}{{- end -}}

{{/* Hosts of all nodes in a network whose releases agree on them beforehand, separated by commas; otherwise empty. */}}
{{- define "quorumkit.hosts" -}}{{ join "," ((.Values.consortium | default dict).hosts | default list) }}{{- end -}}

{{/* Index of the release's first pod. A pod's index is its node's number less one, in every release. */}}
{{- define "quorumkit.firstIndex" -}}{{ sub ((.Values.consortium | default dict).firstNode | default 1) 1 }}{{- end -}}

{{/* Index after the release's last pod. */}}
{{- define "quorumkit.endIndex" -}}{{ add (include "quorumkit.firstIndex" .) .Values.replicaCount }}{{- end -}}

{{/* Number of the release's pods that are validators in the genesis. */}}
{{- define "quorumkit.ownValidators" -}}
{{ sub (min (include "quorumkit.endIndex" .) (include "quorumkit.validators" .)) (include "quorumkit.firstIndex" .) | max 0 }}
{{- end -}}

{{- define "quorumkit.checkConsortium" -}}
{{- $first := int (include "quorumkit.firstIndex" .) -}}
{{- $set := include "quorumkit.present" . | fromJson -}}
{{- $was := dig "spec" "ordinals" "start" 0 $set | int -}}
{{- if and $set (ne $was $first) -}}
{{- fail (printf "consortium.firstNode: this release was installed with %d, and its nodes cannot get other numbers" (add1 $was)) -}}
{{- end -}}
{{- if include "quorumkit.hosts" . -}}
{{- $hosts := len .Values.consortium.hosts -}}
{{- if .Values.network.id -}}
{{- fail "consortium.hosts: not with a network directory, whose commands need all nodes in one cluster; install the chart with Helm" -}}
{{- end -}}
{{- if not (and .Values.validators .Values.network.name) -}}
{{- fail "consortium.hosts: set validators and network.name too, to the same values in all organisations" -}}
{{- end -}}
{{- if and $first (not .Values.joinSecret.existingSecret) -}}
{{- fail "joinSecret.existingSecret: needed with consortium.firstNode, as all organisations must have the same join secret" -}}
{{- end -}}
{{- $needed := max .Values.validators (include "quorumkit.endIndex" .) -}}
{{- if lt $hosts $needed -}}
{{- fail (printf "consortium.hosts: has %d hosts, but needs %d: one for each validator in the genesis, and for each node up to this release's last" $hosts $needed) -}}
{{- end -}}
{{- if and (include "quorumkit.shrinksFrom" .) (not .Values.force.scaleDown) -}}
{{- fail "replicaCount: this release cannot vote for the other organisations: have its last nodes voted out if they are validators, then set force.scaleDown=true" -}}
{{- end -}}
{{- else if $first -}}
{{- fail "consortium.firstNode: needs consortium.hosts" -}}
{{- end -}}
{{- end -}}

{{/* Ports and peers of the NetworkPolicy rule for the other organisations. The argument is a list with the chart's
     scope and `from` or `to`. Ports are numbers, as outside addresses have no named ports. A member may
     dial every port, as the other members choose their own. */}}
{{- define "quorumkit.consortiumRule" -}}
{{- $top := first . -}}
- ports:
    {{- if and (eq (last .) "to") (include "quorumkit.isMember" $top) }}
    - {protocol: TCP}
    {{- else }}
    {{- range include "quorumkit.peerPorts" $top | fromYaml }}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
    {{- end }}
  {{- with $top.Values.consortium.peers }}
  {{ last $ }}:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end -}}
