{{- if .Values.networkPolicy.enabled -}}
# Also lets the init job and the pod of `helm test` connect, in a namespace that denies all other traffic.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "redlockd.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "gateway") | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- omit (include "redlockd.selectorLabels" (list . "") | fromYaml) "app.kubernetes.io/component" | toYaml | nindent 6 }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [gateway, init, test]}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - port: http
      {{- with .Values.networkPolicy.from }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports:
        - port: metrics
      {{- with .Values.networkPolicy.metricsFrom }}
      from:
        - podSelector:
            matchLabels: {{- include "redlockd.selectorLabels" (list $ "test") | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
  egress:
    {{- include "redlockd.egress" . | nindent 4 }}
    - ports:
        - port: metrics
      to:
        - podSelector:
            matchLabels: {{- include "redlockd.selectorLabels" (list . "gateway") | nindent 14 }}
{{- if include "redlockd.valkey.replicas" . }}
---
# Only the gateways and the jobs may connect.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "redlockd.valkey.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "valkey") | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "redlockd.selectorLabels" (list . "valkey") | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - port: valkey
      from:
        {{- range list "gateway" "init" }}
        - podSelector:
            matchLabels: {{- include "redlockd.selectorLabels" (list $ .) | nindent 14 }}
        {{- end }}
  egress: []
{{- end }}
{{- end }}
