{{- if .Values.httpRoute.enabled -}}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "redlockd.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "gateway") | nindent 4 }}
spec:
  parentRefs: {{- toYaml .Values.httpRoute.parentRefs | nindent 4 }}
  {{- with .Values.httpRoute.hostnames }}
  hostnames: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    - matches:
        - path: {type: PathPrefix, value: /}
      {{- /* With --reuse-values, the value can be absent. */}}
      {{- if ne (toString .Values.httpRoute.timeouts) "false" }}
      # Requests wait for locks, and streams have no end.
      timeouts: {request: 0s}
      {{- end }}
      backendRefs:
        - name: {{ include "redlockd.fullname" . }}
          port: {{ .Values.service.port }}
{{- end }}
