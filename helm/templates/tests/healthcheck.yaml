apiVersion: v1
kind: Pod
metadata:
  name: {{ include "redlockd.fullname" . }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.podLabels" (list . "test") | nindent 4 }}
  annotations:
    {{- with omit (include "redlockd.jobPodAnnotations" . | fromYaml) "helm.sh/hook" "helm.sh/hook-delete-policy" }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  {{- include "redlockd.pod" . | nindent 2 }}
  containers:
    - name: healthcheck
      {{- include "redlockd.container" . | nindent 6 }}
      args: [healthcheck, --server, "http://{{ include "redlockd.fullname" . }}-metrics:9090"]
