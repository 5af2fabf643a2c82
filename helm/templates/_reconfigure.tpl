{{/* Whether a job runs `redlockd reconfigure`. The nodes of a new release have nothing to change, and `redlockd init` prepares them. */}}
{{- define "redlockd.reconfigures" -}}
{{- if and (.Values.reconfigure).enabled (not (include "redlockd.isNew" .)) -}}
true
{{- end -}}
{{- end -}}

{{/* Name of the job. A job cannot be changed, so each revision has its own. `helm template` always has revision 1, so the values count too. */}}
{{- define "redlockd.reconfigureJob" -}}
{{- $hash := list .Release.Revision .Chart.Version .Chart.AppVersion .Values | toJson | sha256sum -}}
{{- printf "%s-reconfigure-%s" (include "redlockd.fullname" .) (trunc 5 $hash) -}}
{{- end -}}

{{/* The entries of reconfigure.from that are set, as YAML. Without reconfigure.enabled there are none. */}}
{{- define "redlockd.from" -}}
{{- $from := dict -}}
{{- if (.Values.reconfigure).enabled -}}
{{- range $name, $value := .Values.reconfigure.from }}{{ if $value }}{{ $_ := set $from $name $value }}{{ end }}{{ end -}}
{{- end -}}
{{- toYaml $from -}}
{{- end -}}

{{/* Number of Valkey servers to run. Those that leave stay while reconfigure.from names them, because the job reads their leases. */}}
{{- define "redlockd.valkey.replicas" -}}
{{- $from := include "redlockd.from" . | fromYaml -}}
{{- with max (ternary .Values.valkey.count 0 .Values.valkey.enabled) (default 0 $from.valkeyCount) }}{{ . }}{{ end -}}
{{- end -}}

{{/* The addresses of the old nodes, separated by commas. Empty if they are in a secret. */}}
{{- define "redlockd.oldNodes" -}}
{{- $from := include "redlockd.from" . | fromYaml -}}
{{- if $from.valkeyCount -}}
{{- include "redlockd.valkey.nodes" (list . $from.valkeyCount) -}}
{{- else if $from.addresses -}}
{{- join "," $from.addresses -}}
{{- else if not $from.existingSecret -}}
{{- include "redlockd.nodes" . -}}
{{- end -}}
{{- end -}}

{{/* Whether servers of the chart leave that need passwords. For servers that stay, the command uses those of the new settings. */}}
{{- define "redlockd.hasOldPasswords" -}}
{{- if and (include "redlockd.from" . | fromYaml).valkeyCount (include "redlockd.valkey.passwordSecret" .) -}}
true
{{- end -}}
{{- end -}}

{{/* An init container that writes the old nodes with their passwords to a file, because `--from` ignores the environment. Only Valkey's image has a shell. */}}
{{- define "redlockd.oldNodesContainer" -}}
- name: old-nodes
  image: {{ include "redlockd.image" (list . .Values.valkey.image "") }}
  imagePullPolicy: {{ .Values.valkey.image.pullPolicy }}
  {{- omit (include "redlockd.container" . | fromYaml) "image" "imagePullPolicy" | toYaml | nindent 2 }}
  command:
    - sh
    - -c
    - printenv REDLOCKD_NODES | tr -d '\n' | tr , '\n' >/etc/redlockd-old-nodes/nodes
  env: {{- include "redlockd.valkey.environment" (list . .Values.reconfigure.from.valkeyCount) | trim | nindent 4 }}
  volumeMounts:
    - {name: old-nodes, mountPath: /etc/redlockd-old-nodes}
{{- end -}}

{{/* The file for `--from`. What reconfigure.from leaves out is as in the new settings. */}}
{{- define "redlockd.oldSettings" -}}
{{- $from := include "redlockd.from" . | fromYaml -}}
{{- $nodes := include "redlockd.oldNodes" . -}}
{{- $settings := dict "nodes" (splitList "," $nodes) -}}
{{- if include "redlockd.hasOldPasswords" . }}{{ $settings = dict "nodes_file" "/etc/redlockd-old-nodes/nodes" }}{{ end -}}
{{- /* The chart's servers have their own CA, so the variables depend on whether they are the old nodes. */ -}}
{{- $old := dict "Values" (deepCopy .Values) "Release" .Release "Chart" .Chart -}}
{{- if or $from.valkeyCount $from.addresses }}{{ $_ := set $old.Values.valkey "enabled" (empty $from.addresses) }}{{ end -}}
{{- range include "redlockd.environment" (list (include "redlockd.nodeEnvironment" $old) .Values.extraEnv) | fromYamlArray -}}
{{- $name := trimPrefix "REDLOCKD_" .name | lower -}}
{{- $isTls := and (hasPrefix "node_tls_" $name) (contains "rediss://" $nodes) -}}
{{- if and (hasKey . "value") (or $isTls (has $name (list "lock_prefix" "clock_jump_margin"))) }}{{ $_ := set $settings $name .value }}{{ end -}}
{{- end -}}
{{- range $name, $value := $from.settings }}{{ $_ := set $settings $name $value }}{{ end -}}
{{- range $name, $value := $settings }}
{{ $name }} = {{ toJson $value }}
{{- end }}
{{- end -}}

{{/* The volumes with the files for `--from`, as a list. */}}
{{- define "redlockd.oldSettingsVolumes" -}}
{{- with include "redlockd.from" . | fromYaml -}}
- name: old-settings
  {{- if .existingSecret }}
  secret:
    secretName: {{ .existingSecret }}
    defaultMode: {{ include "redlockd.fileMode" $ }}
  {{- else }}
  configMap:
    name: {{ include "redlockd.fullname" $ }}-reconfigure
  {{- end }}
{{- if include "redlockd.hasOldPasswords" $ }}
- name: old-nodes
  emptyDir: {medium: Memory}
{{- end }}
{{- else -}}
[]
{{- end -}}
{{- end -}}

{{/* A container that runs `redlockd reconfigure`. Takes a list of the context and a flag. The job and the waiting gateways differ only in that flag. */}}
{{- define "redlockd.reconfigureContainer" -}}
{{- $arguments := list "reconfigure" (index . 1) -}}
{{- with index . 0 -}}
{{- $files := include "redlockd.nodeFiles" . | fromYaml -}}
{{- $mounts := .Values.extraVolumeMounts -}}
{{- if include "redlockd.from" . | fromYaml -}}
{{- $arguments = concat $arguments (list "--from" "/etc/redlockd-old/old.toml") -}}
{{- $mounts = prepend $mounts (dict "name" "old-settings" "mountPath" "/etc/redlockd-old" "readOnly" true) -}}
{{- end -}}
{{- if include "redlockd.hasOldPasswords" . -}}
{{- $mounts = prepend $mounts (dict "name" "old-nodes" "mountPath" "/etc/redlockd-old-nodes" "readOnly" true) -}}
{{- end -}}
- name: reconfigure
  {{- include "redlockd.container" . | nindent 2 }}
  args: {{- toYaml $arguments | nindent 4 }}
  env: {{- include "redlockd.environment" (list (include "redlockd.nodeEnvironment" .) .Values.extraEnv) | nindent 4 }}
  {{- with include "redlockd.volumeMounts" (list $files $mounts) }}
  volumeMounts: {{- trim . | nindent 4 }}
  {{- end }}
{{- end -}}
{{- end -}}

{{/* Refuses entries of reconfigure.from that cannot work. */}}
{{- define "redlockd.checkFrom" -}}
{{- with include "redlockd.from" . | fromYaml -}}
{{- if and .existingSecret (gt (len .) 1) -}}
{{- fail "reconfigure: old.toml in reconfigure.from.existingSecret has all old settings; remove the other entries of reconfigure.from" -}}
{{- end -}}
{{- if and .valkeyCount .addresses -}}
{{- fail "reconfigure: set only one of reconfigure.from.valkeyCount and reconfigure.from.addresses" -}}
{{- end -}}
{{- if not (or .existingSecret (include "redlockd.oldNodes" $)) -}}
{{- fail "reconfigure: the chart cannot read the nodes in nodes.existingSecret; write them and the old settings to old.toml in a secret, and set only reconfigure.from.existingSecret" -}}
{{- end -}}
{{- if include "redlockd.isNew" $ -}}
{{- fail "reconfigure: redlockd init must not run for nodes that take over leases; set init=false, or remove reconfigure.from if there are no old nodes" -}}
{{- end -}}
{{- end -}}
{{- end -}}
