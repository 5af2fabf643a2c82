{{- if .Values.podDisruptionBudget.enabled -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "redlockd.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "gateway") | nindent 4 }}
spec:
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  # Without a quorum no gateway is ready. The drain of a host may be what brings the nodes back.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "redlockd.selectorLabels" (list . "gateway") | nindent 6 }}
{{- end }}
{{- if include "redlockd.valkey.replicas" . }}
---
# One at a time. A server is ready again when it has every lease. A server that is not ready may go, because its leases are on its disk.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "redlockd.valkey.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "valkey") | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "redlockd.selectorLabels" (list . "valkey") | nindent 6 }}
{{- end }}
