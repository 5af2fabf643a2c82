{{- if .Values.ingress.enabled -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "redlockd.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "gateway") | nindent 4 }}
  # A request may wait for a lock for a minute. ingress-nginx would end it after that time.
  {{- $defaults := dict "nginx.ingress.kubernetes.io/proxy-read-timeout" "75" }}
  annotations: {{- merge (dict) .Values.ingress.annotations $defaults | toYaml | nindent 4 }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .Values.ingress.tlsSecret }}
  tls:
    - hosts: [{{ $.Values.ingress.host | quote }}]
      secretName: {{ . }}
  {{- end }}
  rules:
    - host: {{ .Values.ingress.host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "redlockd.fullname" . }}
                port:
                  name: http
{{- end }}
