{{- include "redlockd.check" . -}}
{{- include "redlockd.checkFrom" . -}}
{{- include "redlockd.checkNodes" . -}}
{{- $reconfigures := include "redlockd.reconfigures" . -}}
{{- $name := include "redlockd.fullname" . -}}
{{- $files := include "redlockd.files" . | fromYaml -}}
{{- $mounts := .Values.extraVolumeMounts -}}
{{- $volumes := concat (include "redlockd.oldSettingsVolumes" . | fromYamlArray) .Values.extraVolumes -}}
{{- if .Values.auth.kubernetes -}}
{{- $mounts = prepend $mounts (dict "name" "cluster" "mountPath" "/var/run/secrets/redlockd" "readOnly" true) -}}
{{- $volumes = concat (include "redlockd.clusterFiles" . | fromYamlArray) $volumes -}}
{{- end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "gateway") | nindent 4 }}
spec:
  {{- with include "redlockd.replicas" . }}
  replicas: {{ . }}
  {{- end }}
  selector:
    matchLabels: {{- include "redlockd.selectorLabels" (list . "gateway") | nindent 6 }}
  # Gateways are not ready while all nodes are quarantined, which lasts a little longer than max_ttl.
  progressDeadlineSeconds: 1200
  strategy: {{- include "redlockd.strategy" . | nindent 4 }}
  template:
    metadata:
      labels:
        {{- omit (include "redlockd.podLabels" (list . "gateway") | fromYaml) "redlockd/generation" "redlockd/rollout" | toYaml | nindent 8 }}
        {{- include "redlockd.generationLabel" . | nindent 8 }}
        {{- include "redlockd.rolloutLabel" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "redlockd.serviceAccountName" . }}
      # drain_delay, running requests, undoing failed attempts, then the last audit lines and traces.
      terminationGracePeriodSeconds: {{ add .Values.drainDelaySeconds .Values.graceSeconds .Values.graceSeconds 10 }}
      {{- include "redlockd.pod" . | nindent 6 }}
      {{- if $reconfigures }}
      # Waits for the job. A gateway that started earlier would quarantine all nodes.
      initContainers:
        {{- if include "redlockd.hasOldPasswords" . }}
        {{- include "redlockd.oldNodesContainer" . | nindent 8 }}
        {{- end }}
        {{- include "redlockd.reconfigureContainer" (list . "--wait-only") | nindent 8 }}
      {{- end }}
      containers:
        - name: redlockd
          {{- include "redlockd.container" . | nindent 10 }}
          args: [serve]
          env: {{- include "redlockd.environment" (list (include "redlockd.gatewayEnvironment" .) .Values.extraEnv) | nindent 12 }}
          ports:
            - name: http
              containerPort: 8080
            - name: metrics
              containerPort: 9090
          {{- range list "startupProbe" "livenessProbe" "readinessProbe" }}
          {{- include "redlockd.probe" (list $ . "httpGet") | nindent 10 }}
          {{- end }}
          {{- with include "redlockd.volumeMounts" (list $files $mounts) }}
          volumeMounts: {{- trim . | nindent 12 }}
          {{- end }}
      {{- with include "redlockd.volumes" (list $files $volumes .) }}
      volumes: {{- trim . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- if .Values.topologySpreadConstraints }}
        {{- toYaml .Values.topologySpreadConstraints | nindent 8 }}
        {{- else }}
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          # During a rollout, the old pods do not count.
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: {{- include "redlockd.selectorLabels" (list $ "gateway") | nindent 14 }}
        {{- end }}
        {{- end }}
      {{- with include "redlockd.affinity" . | fromYaml }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
