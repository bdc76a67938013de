{{/* "true" if this release is one member's node, which founds a network or joins one. */}}
{{- define "quorumkit.isMember" -}}{{ if (.Values.member | default dict).host }}true{{ end }}{{- end -}}

{{/* Name of the Secret with the member's invitation; empty if the release does not join with one. */}}
{{- define "quorumkit.invitation" -}}
{{ ((.Values.member | default dict).invitation | default dict).existingSecret | default "" }}
{{- end -}}

{{- define "quorumkit.checkMember" -}}
{{- include "quorumkit.checkLink" . -}}
{{- $member := .Values.member | default dict -}}
{{- $invitation := include "quorumkit.invitation" . -}}
{{- if not (include "quorumkit.isMember" .) -}}
{{- if or $member.name $invitation -}}
{{- fail "member.host: needed with member.name or member.invitation.existingSecret, as the other members must reach the node" -}}
{{- end -}}
{{- else if and $member.name $invitation -}}
{{- fail "member.name: not with member.invitation.existingSecret, as the invitation has the member's name" -}}
{{- else if not (or $member.name $invitation) -}}
{{- fail "member.host: set member.name to found a network, or member.invitation.existingSecret to join one" -}}
{{- else if or (.Values.consortium | default dict).hosts .Values.network.id -}}
{{- fail "member.host: not with consortium.hosts or a network directory (network.id)" -}}
{{- else if or (gt (int .Values.replicaCount) 1) (gt (int .Values.validators) 1) -}}
{{- fail "replicaCount, validators: a member has one node; set replicaCount=1, and leave validators empty" -}}
{{- end -}}
{{- end -}}

{{/* The spec's fields for a member, as a map. An invited node takes its name, and the network's rule for admission, from
     the network. */}}
{{- define "quorumkit.memberSpec" -}}
{{- if include "quorumkit.isMember" . }}
member:
  host: {{ toJson .Values.member.host }}
  {{- with include "quorumkit.linkSpec" . }}
  link: {{ fromYaml . | toJson }}
  {{- end }}
  {{- with .Values.member.name }}
  name: {{ toJson . }}
admission: invitation
  {{- end }}
{{- end }}
{{- end -}}
