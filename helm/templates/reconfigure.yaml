{{- /*
Runs `redlockd reconfigure`, which changes the nodes or their settings and keeps the leases. The new gateways wait for it.

The job is part of the release. A pre-upgrade hook would run before added Valkey servers exist, and with --wait, a post-upgrade
hook would wait for the gateways that wait for it.
*/ -}}
{{- if include "redlockd.reconfigures" . -}}
{{- $from := include "redlockd.from" . | fromYaml -}}
{{- $files := include "redlockd.nodeFiles" . | fromYaml -}}
{{- $volumes := concat (include "redlockd.oldSettingsVolumes" . | fromYamlArray) .Values.extraVolumes -}}
{{- if and $from (not $from.existingSecret) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "redlockd.fullname" . }}-reconfigure
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "init") | nindent 4 }}
data:
  old.toml: | {{- include "redlockd.oldSettings" . | trim | nindent 4 }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "redlockd.reconfigureJob" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "init") | nindent 4 }}
spec:
  # The command refuses while added servers are starting. Kubernetes spreads these retries over about ten minutes.
  backoffLimit: 6
  template:
    metadata:
      # The network policies of every revision admit these labels, so the command can undo its change during a rollback.
      labels: {{- include "redlockd.podLabels" (list . "init") | nindent 8 }}
      {{- with include "redlockd.jobPodAnnotations" . | fromYaml }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      # After SIGTERM, the command undoes or finishes its change.
      terminationGracePeriodSeconds: 120
      {{- include "redlockd.pod" . | nindent 6 }}
      {{- with include "redlockd.reconfigureAffinity" . }}
      affinity: {{- nindent 8 . }}
      {{- end }}
      {{- if include "redlockd.hasOldPasswords" . }}
      initContainers: {{- include "redlockd.oldNodesContainer" . | nindent 8 }}
      {{- end }}
      containers: {{- include "redlockd.reconfigureContainer" (list . "--yes") | nindent 8 }}
      {{- with include "redlockd.volumes" (list $files $volumes .) }}
      volumes: {{- trim . | nindent 8 }}
      {{- end }}
{{- end }}
