{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "redlockd.fullname" $ }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "redlockd.monitoringLabels" (list $ .labels) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "redlockd.selectorLabels" (list $ "metrics") | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .interval }}
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "redlockd.fullname" $ }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "redlockd.monitoringLabels" (list $ .labels) | nindent 4 }}
{{- $alerts := $.Files.Get "files/alerts.yaml" | fromYaml }}
{{- with $.Values.docsUrl }}
{{- range $group := $alerts.groups }}
{{- range $group.rules }}
{{- $_ := set .annotations "runbook_url" (printf "%s/runbooks/%s.md" (trimSuffix "/" $.Values.docsUrl) .alert) }}
{{- end }}
{{- end }}
{{- end }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.metrics.dashboard }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "redlockd.fullname" $ }}-dashboard
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "redlockd.monitoringLabels" (list $ .labels) | nindent 4 }}
data:
  redlockd.json: {{ $.Files.Get "files/dashboard.json" | quote }}
{{- end }}
{{- end }}
