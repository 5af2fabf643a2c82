{{- if include "redlockd.valkey.replicas" . -}}
{{- $name := include "redlockd.valkey.fullname" . -}}
# Headless service, for the DNS names of the pods. Each pod is a node of its own.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "valkey") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "redlockd.selectorLabels" (list . "valkey") | nindent 4 }}
  ports:
    - name: valkey
      port: 6379
      targetPort: valkey
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "valkey") | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ include "redlockd.valkey.replicas" . }}
  # The servers are independent, so they can start at the same time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "redlockd.selectorLabels" (list . "valkey") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "redlockd.podLabels" (list . "valkey") | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- include "redlockd.podSecurityContext" (list . 999) | nindent 8 }}
      {{- with include "redlockd.imagePullSecrets" . }}
      imagePullSecrets: {{- nindent 8 . }}
      {{- end }}
      {{- with .Values.valkey.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.valkey.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        podAntiAffinity:
          # Two servers on one host would fail together.
          {{- if eq .Values.valkey.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "redlockd.selectorLabels" (list . "valkey") | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "redlockd.selectorLabels" (list . "valkey") | nindent 20 }}
          {{- end }}
      containers:
        - name: valkey
          image: {{ include "redlockd.image" (list . .Values.valkey.image "") }}
          imagePullPolicy: {{ .Values.valkey.image.pullPolicy }}
          command: [valkey-server]
          # appendonly, appendfsync and no-appendfsync-on-rewrite: with all three a restart loses nothing and needs no quarantine.
          args:
            - --appendonly
            - "yes"
            - --appendfsync
            - always
            - --no-appendfsync-on-rewrite
            - "no"
            - --save
            - ""
            - --maxmemory
            - {{ .Values.valkey.maxmemory | quote }}
            - --maxmemory-policy
            - noeviction
            - --protected-mode
            - "no"
            - --dir
            - /data
          ports:
            - name: valkey
              containerPort: 6379
          {{- include "redlockd.probe" (list . "valkey.livenessProbe" "tcpSocket") | nindent 10 }}
          # Ready when the server votes and has every lease, so that the next one is restarted only then. The gateways note the
          # marker of that moment. Its third field is the id of the run that they know. Without a server, all three are empty.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                - |
                  marker=$(valkey-cli get redlockd:node)
                  complete=$(valkey-cli get redlockd:complete)
                  run=$(valkey-cli info server | sed -n 's/^run_id:\([0-9a-f]*\).*/\1/p')
                  IFS='|'
                  set -- $marker
                  [ -n "$run" ] && [ "$marker" = "$complete" ] && [ "${3%%[+-]*}" = "$run" ]
            {{- with include "redlockd.podSetting" (list . "valkey.readinessProbe") | fromYaml }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          securityContext: {{- include "redlockd.containerSecurityContext" . | nindent 12 }}
          {{- with .Values.valkey.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: data
              mountPath: /data
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.valkey.storage.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.valkey.storage.size }}
{{- end }}
