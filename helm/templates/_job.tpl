{{/* A job that connects to the nodes. Takes a list of the context, the name, the hook and the arguments. Without a hook, the job runs the command in the ConfigMap of its name. */}}
{{- define "redlockd.job" -}}
{{- $context := index . 0 -}}
{{- $name := index . 1 -}}
{{- $hook := index . 2 -}}
{{- with $context -}}
{{- $files := include "redlockd.nodeFiles" . | fromYaml -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "init") | nindent 4 }}
  annotations:
    {{- with $hook }}
    helm.sh/hook: {{ . }}
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    {{- end }}
    # Argo CD would run it with every synchronisation.
    argocd.argoproj.io/hook: Skip
spec:
  # Each attempt waits for the nodes itself. Before the installation, a retry would only delay the error.
  backoffLimit: {{ eq $hook "pre-install" | ternary 0 2 }}
  template:
    metadata:
      labels: {{- include "redlockd.podLabels" (list . "init") | nindent 8 }}
      {{- with include "redlockd.jobPodAnnotations" . | fromYaml }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      {{- include "redlockd.pod" . | nindent 6 }}
      containers:
        - name: init
          {{- include "redlockd.container" . | nindent 10 }}
          args: {{- index $ 3 | toYaml | nindent 12 }}
          env:
            {{- if not $hook }}
            - name: COMMAND
              valueFrom:
                configMapKeyRef: {name: {{ $name }}, key: command}
            {{- end }}
            {{- include "redlockd.environment" (list (include "redlockd.nodeEnvironment" .) .Values.extraEnv) | nindent 12 }}
          {{- with include "redlockd.volumeMounts" (list $files .Values.extraVolumeMounts) }}
          volumeMounts: {{- trim . | nindent 12 }}
          {{- end }}
      {{- with include "redlockd.volumes" (list $files .Values.extraVolumes .) }}
      volumes: {{- trim . | nindent 8 }}
      {{- end }}
{{- end -}}
{{- end -}}
