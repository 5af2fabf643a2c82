{{- if include "redlockd.valkey.replicas" . -}}
{{- $name := include "redlockd.valkey.fullname" . -}}
{{- $accepted := include "redlockd.valkey.acceptedSecrets" . | fromJsonArray -}}
{{- $passwords := compact $accepted -}}
{{- $tls := include "redlockd.valkey.tlsSecret" . -}}
{{- $files := dict -}}
{{- range $index, $secret := $passwords -}}
{{- $_ := set $files (printf "passwords-%d" $index) (dict "secret" $secret "path" (printf "/etc/valkey-passwords/%s" $secret)) -}}
{{- end -}}
{{- $cli := "valkey-cli" -}}
{{- $mounts := list (dict "name" "data" "mountPath" "/data") -}}
{{- $volumes := list -}}
{{- if $passwords -}}
{{- $cli = print $cli " --user redlockd" -}}
{{- end -}}
{{- if or $passwords $tls -}}
{{- $mounts = append $mounts (dict "name" "users" "mountPath" "/run/valkey") -}}
{{- $volumes = append $volumes (dict "name" "users" "emptyDir" (dict "medium" "Memory")) -}}
{{- end -}}
{{- if $tls -}}
{{- /* The probe connects to its own container, so it need not verify the certificate. Without --cacert, each call loads the CAs of the system. */ -}}
{{- $cli = print $cli " --tls --insecure --cacert /etc/valkey-tls/ca.crt" -}}
{{- $_ := set $files "tls" (dict "secret" $tls "path" "/etc/valkey-tls") -}}
{{- end -}}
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
  {{- if $passwords }}
  annotations:
    # For the checks of the next upgrade.
    redlockd/accepted-secrets: {{ toJson $accepted | quote }}
  {{- end }}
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
      {{- with .Values.valkey.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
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
      {{- with .Values.valkey.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.valkey.topologySpreadConstraints }}
      {{- $servers := dict "matchLabels" (include "redlockd.selectorLabels" (list $ "valkey") | fromYaml) }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ set (deepCopy .) "labelSelector" (default $servers .labelSelector) | toYaml | indent 10 | trim }}
        {{- end }}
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
          {{- if $passwords }}
          command:
            - sh
            - -c
            - |
              {{- include "redlockd.valkey.script" (list . "start-valkey") | nindent 14 }}
              {{- if $tls }}
              {{- include "redlockd.valkey.script" (list . "add-reload-user") | nindent 14 }}
              {{- end }}
              exec valkey-server "$@" --aclfile /run/valkey/users.acl
            - start-valkey
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: SECRETS
              value: {{ join " " $passwords | quote }}
            - name: PERMISSIONS
              value: {{ include "redlockd.valkey.permissions" . | quote }}
            - name: DEFAULT_USER
              value: {{ has "" $accepted | ternary "on nopass" "off" | quote }}
          {{- else }}
          command: [valkey-server]
          {{- end }}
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
            {{- if $tls }}
            - --port
            - "0"
            - --tls-port
            - "6379"
            - --tls-cert-file
            - /etc/valkey-tls/tls.crt
            - --tls-key-file
            - /etc/valkey-tls/tls.key
            - --tls-auth-clients
            - "no"
            - --unixsocket
            - /run/valkey/socket
            {{- end }}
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
                  {{- if $tls }}
                  {{- include "redlockd.valkey.script" (list . "reload-certificate") | nindent 18 }}
                  {{- end }}
                  {{- if $passwords }}
                  export REDISCLI_AUTH="$(cat /run/valkey/password)"
                  {{- end }}
                  {{- if $tls }}
                  {{- /* One client, because each handshake is costly. Servers without TLS would restart for little gain. */}}
                  replies=$(printf '%s\n' 'get redlockd:node' 'get redlockd:complete' 'info server' | {{ $cli }})
                  marker=$(printf %s "$replies" | sed -n 1p)
                  complete=$(printf %s "$replies" | sed -n 2p)
                  run=$(printf %s "$replies" | sed -n 's/^run_id:\([0-9a-f]*\).*/\1/p')
                  {{- else }}
                  marker=$({{ $cli }} get redlockd:node)
                  complete=$({{ $cli }} get redlockd:complete)
                  run=$({{ $cli }} info server | sed -n 's/^run_id:\([0-9a-f]*\).*/\1/p')
                  {{- end }}
                  IFS='|'
                  set -- $marker
                  [ -n "$run" ] && [ "$marker" = "$complete" ] && [ "${3%%[+-]*}" = "$run" ]
            {{- with include "redlockd.podSetting" (list . "valkey.readinessProbe") | fromYaml }}
            {{- if eq (toString .timeoutSeconds) "auto" }}{{ $_ := set . "timeoutSeconds" (empty $tls | ternary 2 10) }}{{ end }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          securityContext: {{- include "redlockd.containerSecurityContext" . | nindent 12 }}
          {{- with .Values.valkey.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts: {{- include "redlockd.volumeMounts" (list $files $mounts) | trim | nindent 12 }}
      {{- with include "redlockd.volumes" (list $files $volumes .) }}
      volumes: {{- trim . | nindent 8 }}
      {{- end }}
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
