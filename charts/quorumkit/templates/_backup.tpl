{{/* The spec's section `backup`, as a map; empty if the nodes make no scheduled backups. */}}
{{- define "quorumkit.backupSpec" -}}
{{- $backup := .Values.backup | default dict -}}
{{- if $backup.to }}
backup:
  {{- range $field, $value := pick $backup "to" "schedule" "keep" "recipients" }}
  {{- with $value }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end }}
{{- end -}}

{{- define "quorumkit.restoreFrom" -}}{{ (.Values.restore | default dict).from | default "" }}{{- end -}}

{{/* "true" if the pods write to an object store, or restore from one. */}}
{{- define "quorumkit.usesStore" -}}
{{- if or (regexMatch "^[a-z0-9]+://" ((.Values.backup | default dict).to | default "")) (regexMatch "^[a-z0-9]+://" (include "quorumkit.restoreFrom" .)) }}true{{ end -}}
{{- end -}}

{{- define "quorumkit.checkBackup" -}}
{{- $backup := .Values.backup | default dict -}}
{{- $restore := .Values.restore | default dict -}}
{{- if contains "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p" (toJson (list $backup.recipients .Values.keys)) -}}
{{- fail "backup.recipients, keys.offline: age1ql3z… is the example from age's documentation, whose private key you do not have; `age-keygen` makes a key" -}}
{{- end -}}
{{- if $backup.to -}}
{{- if ne (include "quorumkit.consensus" .) "bft" }}{{ fail "backup.to: only with the consensus kind bft" }}{{ end -}}
{{- if not $backup.recipients }}{{ fail "backup.recipients: needed with backup.to, as backups contain the node's keys; `age-keygen` makes a key" }}{{ end -}}
{{- else if or $backup.recipients $backup.schedule $backup.keep -}}
{{- fail "backup.recipients, backup.schedule, backup.keep: only with backup.to" -}}
{{- end -}}
{{- if ne (empty $restore.from) (empty $restore.existingSecret) -}}
{{- fail "restore.from, restore.existingSecret: set both, as only the private key in the Secret opens a backup" -}}
{{- end -}}
{{- if and (or $backup.existingSecret $backup.endpoint $backup.ca $backup.peers) (not (include "quorumkit.usesStore" .)) -}}
{{- fail "backup.existingSecret, backup.ca, backup.endpoint, backup.peers: only with an object store in backup.to or restore.from" -}}
{{- end -}}
{{- if and (or $backup.endpoint $backup.ca) (not (hasPrefix "s3:" ($backup.to | default ""))) (not (hasPrefix "s3:" ($restore.from | default ""))) -}}
{{- fail "backup.ca, backup.endpoint: only with an address that begins with s3://" -}}
{{- end -}}
{{- range $value, $place := dict "backup.to" $backup.to "restore.from" $restore.from -}}
{{- if hasPrefix "/" ($place | default "") -}}
{{- $isMounted := false -}}
{{- range $.Values.extraVolumeMounts -}}
{{- if hasPrefix (printf "%s/" (clean (tpl .mountPath $))) (printf "%s/" (clean $place)) }}{{ $isMounted = true }}{{ end -}}
{{- end -}}
{{- if not $isMounted -}}
{{- fail (printf "%s: %s is on no volume of its own; add one with extraVolumes and extraVolumeMounts, or use an object store" $value $place) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Variables for `backup.ca` and `backup.endpoint`, as a list. */}}
{{- define "quorumkit.storeEnv" -}}
{{- with (.Values.backup | default dict).ca }}
- {name: AWS_CA_BUNDLE_BYTES, value: {{ toJson . }}}
{{- end }}
{{- with (.Values.backup | default dict).endpoint }}
- {name: AWS_ENDPOINT_URL, value: {{ quote . }}}
{{- if hasPrefix "http:" . }}
- {name: AWS_ALLOW_HTTP, value: "true"}
{{- end }}
{{- end }}
{{- end -}}

{{/* Egress rule for the object store: the port of its endpoint, or every port of `backup.peers`, as a policy sees the
     port behind a Service. */}}
{{- define "quorumkit.storeEgress" -}}
{{- $backup := .Values.backup | default dict -}}
{{- if $backup.peers -}}
{{ toYaml (list (dict "to" $backup.peers)) }}
{{- else if include "quorumkit.usesStore" . -}}
{{- $url := urlParse ($backup.endpoint | default "") -}}
- ports:
    - {protocol: TCP, port: {{ regexFind ":[0-9]+$" $url.host | trimPrefix ":" | default (ternary 80 443 (eq $url.scheme "http")) }}}
{{- end -}}
{{- end -}}

{{/* The init container that fills an empty volume, as a list; empty without `restore.from`. It is a container of its
     own, so that the running node never has the private key, and no probe ends a long restore. */}}
{{- define "quorumkit.restoreContainer" -}}
{{- with include "quorumkit.restoreFrom" . -}}
- name: restore
  image: {{ include "quorumkit.image" $ | quote }}
  imagePullPolicy: {{ include "quorumkit.pullPolicy" $ }}
  {{- if include "quorumkit.invitation" $ }}
  command: [quorumkit, restore]
  {{- else }}
  # Several nodes may share one folder of backups, and each takes its own node's. Kubernetes turns $$ into $.
  command: [sh, -c, 'exec quorumkit restore "$$@" --node "node$$(($${POD_NAME##*-} + 1))"', sh]
  {{- end }}
  args: [{{ quote . }}, /node, --if-empty, --identity, /etc/quorumkit-restore/identity]
  env:
    {{- include "quorumkit.env" $ | nindent 4 }}
  {{- with include "quorumkit.envFrom" $ }}
  envFrom:
    {{- . | nindent 4 }}
  {{- end }}
  terminationMessagePolicy: FallbackToLogsOnError
  {{- with $.Values.resources }}
  resources:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $.Values.securityContext }}
  securityContext:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  volumeMounts:
    - {name: data, mountPath: /node}
    - {name: quorumkit-restore, mountPath: /etc/quorumkit-restore, readOnly: true}
    # The backup must fit the spec, and the invitation or the founder's mark.
    - {name: spec, mountPath: /etc/quorumkit, readOnly: true}
    {{- if include "quorumkit.invitation" $ }}
    - {name: join, mountPath: /etc/quorumkit-join, readOnly: true}
    {{- end }}
    {{- if include "quorumkit.marksFounding" $ }}
    - {name: quorumkit-cluster, mountPath: /etc/quorumkit-cluster, readOnly: true}
    {{- end }}
    - {name: tmp, mountPath: /tmp}
    {{- with $.Values.extraVolumeMounts }}
    {{- tpl (toYaml .) $ | nindent 4 }}
    {{- end }}
{{- end -}}
{{- end -}}
