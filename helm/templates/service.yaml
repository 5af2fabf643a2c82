apiVersion: v1
kind: Service
metadata:
  name: {{ include "redlockd.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "gateway") | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- include "redlockd.ipFamilies" . | indent 2 }}
  selector: {{- include "redlockd.selectorLabels" (list . "gateway") | nindent 4 }}
  ports:
    - name: http
      port: {{ .Values.service.port }}
      targetPort: http
      {{- with .Values.service.appProtocol }}
      appProtocol: {{ quote . }}
      {{- end }}
      {{- with .Values.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
---
# A separate port for metrics, so that Prometheus needs no token and an ingress does not expose it.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "redlockd.fullname" . }}-metrics
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "metrics") | nindent 4 }}
spec:
  type: ClusterIP
  {{- include "redlockd.ipFamilies" . | indent 2 }}
  selector: {{- include "redlockd.selectorLabels" (list . "gateway") | nindent 4 }}
  ports:
    - name: metrics
      port: 9090
      targetPort: metrics
