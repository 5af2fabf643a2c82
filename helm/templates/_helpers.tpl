{{/* Name of the gateway's resources. It is short enough to fit into a label with -valkey and a revision hash appended. */}}
{{- define "redlockd.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 45 | trimSuffix "-" -}}
{{- else -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- if contains $name .Release.Name -}}
{{- .Release.Name | trunc 45 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 45 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "redlockd.valkey.fullname" -}}
{{- printf "%s-valkey" (include "redlockd.fullname" .) -}}
{{- end -}}

{{- define "redlockd.serviceAccountName" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "redlockd.fullname" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- default "default" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{/* Selector labels, which never change. Takes a list of the context and the component. */}}
{{- define "redlockd.selectorLabels" -}}
{{- $context := index . 0 -}}
app.kubernetes.io/name: {{ default $context.Chart.Name $context.Values.nameOverride | trunc 63 }}
app.kubernetes.io/instance: {{ $context.Release.Name }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end -}}

{{/* A version as the value of a label, which has no plus and at most 63 characters. */}}
{{- define "redlockd.labelValue" -}}
{{- replace "+" "_" . | trunc 63 | trimAll "-_." | quote -}}
{{- end -}}

{{- define "redlockd.labels" -}}
{{- $context := index . 0 -}}
{{ include "redlockd.selectorLabels" . }}
app.kubernetes.io/version: {{ include "redlockd.labelValue" $context.Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ $context.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" $context.Chart.Name $context.Chart.Version | include "redlockd.labelValue" }}
{{- with $context.Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Labels of a resource for Prometheus or Grafana. Takes a list of the context and the resource's own labels, which win. */}}
{{- define "redlockd.monitoringLabels" -}}
{{- $labels := include "redlockd.labels" (list (index . 0) "metrics") | fromYaml -}}
{{- range $name, $value := index . 1 }}{{ $_ := set $labels $name $value }}{{ end -}}
{{- toYaml $labels -}}
{{- end -}}

{{/* Refuses malformed addresses. A pattern in the schema would print them, with their passwords. Takes a list of a path and its values. */}}
{{- define "redlockd.checkAddresses" -}}
{{- $path := index . 0 -}}
{{- range $index, $address := (default (dict) (index . 1)).addresses -}}
{{- if contains "@" $address -}}
{{- fail (printf "at '/%s/addresses/%d': addresses with a user or a password belong in a secret; set %s.existingSecret instead" $path $index (replace "/" "." $path)) -}}
{{- else if not (regexMatch "^[A-Za-z0-9._-]+=rediss?://[^, ]+$" $address) -}}
{{- fail (printf "at '/%s/addresses/%d': write a=redis://HOST:PORT, or rediss:// for TLS, where a is a permanent name for the node, of letters, digits and ._-" $path $index) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Refuses values that cannot work together, before anything is installed. */}}
{{- define "redlockd.check" -}}
{{- include "redlockd.checkAddresses" (list "nodes" .Values.nodes) -}}
{{- include "redlockd.checkAddresses" (list "reconfigure/from" (.Values.reconfigure).from) -}}
{{- $own := ternary 1 0 .Values.valkey.enabled -}}
{{- $secret := ternary 1 0 (ne .Values.nodes.existingSecret "") -}}
{{- $listed := ternary 1 0 (gt (len .Values.nodes.addresses) 0) -}}
{{- if ne (add $own $secret $listed) 1 -}}
{{- fail "nodes: set exactly one of nodes.addresses, nodes.existingSecret and valkey.enabled" -}}
{{- end -}}
{{- if and .Values.auth.identities .Values.auth.existingSecret -}}
{{- fail "auth: add the entries of auth.identities to the tokens file in auth.existingSecret" -}}
{{- end -}}
{{- if not (or .Values.auth.existingSecret .Values.auth.identities .Values.tls.clientCaSecret .Values.settings.jwks .Values.auth.insecureNoAuth) -}}
{{- fail "auth: set auth.existingSecret (redlockd token new --name app --allow '*:' --file tokens.toml creates its content), auth.identities, tls.clientCaSecret or settings.jwks; or set auth.insecureNoAuth to let everyone who can reach the service take and release every lock" -}}
{{- end -}}
{{- if and .Values.tls.clientCaSecret (not .Values.tls.existingSecret) -}}
{{- fail "tls: tls.clientCaSecret needs TLS; set tls.existingSecret as well" -}}
{{- end -}}
{{- if and .Values.settings.jwks (not (and .Values.settings.jwt_issuer .Values.settings.jwt_audience)) -}}
{{- fail "settings: jwks needs jwt_issuer and jwt_audience" -}}
{{- end -}}
{{- if and (hasPrefix "http" (lower (default "" .Values.settings.jwks))) .Values.networkPolicy.enabled (not .Values.networkPolicy.extraEgress) -}}
{{- fail "networkPolicy: the gateways cannot reach the issuer in settings.jwks; add a rule to networkPolicy.extraEgress" -}}
{{- end -}}
{{- if and .Values.auth.insecureNoAuth (or .Values.auth.existingSecret .Values.auth.identities .Values.tls.clientCaSecret .Values.settings.jwks) -}}
{{- fail "auth: auth.insecureNoAuth turns authentication off; leave it out, or remove auth.existingSecret, auth.identities, tls.clientCaSecret and settings.jwks" -}}
{{- end -}}
{{- if and .Values.httpRoute.enabled .Values.tls.existingSecret -}}
{{- fail "httpRoute: the route uses HTTP, but the gateways expect HTTPS; use TLS either in the parent gateway or in tls.existingSecret" -}}
{{- end -}}
{{- if and .Values.auth.insecureNoAuth (contains "*" (join "," .Values.httpRoute.hostnames)) -}}
{{- fail "httpRoute: without authentication, a gateway answers only to names that it knows; in httpRoute.hostnames, write each name instead of a wildcard" -}}
{{- end -}}
{{- if and .Values.autoscaling.enabled (gt (int .Values.autoscaling.minReplicas) (int .Values.autoscaling.maxReplicas)) -}}
{{- fail "autoscaling: minReplicas is greater than maxReplicas" -}}
{{- end -}}
{{- if and (gt (len (default (list) .Values.service.ipFamilies)) 1) (not (hasSuffix "DualStack" (default "" .Values.service.ipFamilyPolicy))) -}}
{{- fail "service: two ipFamilies need the ipFamilyPolicy PreferDualStack or RequireDualStack" -}}
{{- end -}}
{{- if and .Values.service.nodePort (eq .Values.service.type "ClusterIP") -}}
{{- fail "service: nodePort needs the type NodePort or LoadBalancer" -}}
{{- end -}}
{{- if and .Values.service.loadBalancerSourceRanges (ne .Values.service.type "LoadBalancer") -}}
{{- fail "service: loadBalancerSourceRanges needs the type LoadBalancer; for other types, set networkPolicy.from" -}}
{{- end -}}
{{- $names := list -}}
{{- range .Values.nodes.addresses }}{{ $names = append $names (first (splitList "=" .)) }}{{ end -}}
{{- if ne (len $names) (len (uniq $names)) -}}
{{- fail "nodes: two entries of nodes.addresses have the same name" -}}
{{- end -}}
{{- if .Values.networkPolicy.enabled -}}
{{- range concat .Values.nodes.addresses (default (list) (include "redlockd.from" . | fromYaml).addresses) -}}
{{- $port := int (default "6379" (regexFind "[0-9]+$" (regexFind ":[0-9]+$" (regexReplaceAll "/[0-9]*$" (regexReplaceAll "^.*://" . "") "")))) -}}
{{- $allowed := list -}}
{{- range $.Values.networkPolicy.nodePorts }}{{ $allowed = append $allowed (int .) }}{{ end -}}
{{- if not (has $port $allowed) -}}
{{- fail (printf "networkPolicy: the node %s uses port %d; add it to networkPolicy.nodePorts" (first (splitList "=" .)) $port) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- include "redlockd.valkey.checkPasswords" . -}}
{{- end -}}

{{/* The running Deployment, if there is one. Without a cluster, there is none. */}}
{{- define "redlockd.running" -}}
{{- lookup "apps/v1" "Deployment" .Release.Namespace (include "redlockd.fullname" .) | toYaml -}}
{{- end -}}

{{/* Number of gateways. With autoscaling, the autoscaler sets it. Until it has done so, the number belongs to Helm, and the API server would replace it with 1 if it was left out. */}}
{{- define "redlockd.replicas" -}}
{{- if .Values.autoscaling.enabled -}}
{{- $running := include "redlockd.running" . | fromYaml -}}
{{- $isApplied := false -}}
{{- range dig "metadata" "managedFields" (list) $running -}}
{{- if and (eq .operation "Apply") (hasKey (dig "fieldsV1" "f:spec" (dict) .) "f:replicas") }}{{ $isApplied = true }}{{ end -}}
{{- end -}}
{{- if $isApplied }}{{ $running.spec.replicas }}{{ end -}}
{{- else -}}
{{- .Values.replicaCount -}}
{{- end -}}
{{- end -}}

{{/* The addresses of the nodes without passwords, separated by commas. Empty if they are in a secret. */}}
{{- define "redlockd.nodes" -}}
{{- if .Values.valkey.enabled -}}
{{- include "redlockd.valkey.nodes" (list . .Values.valkey.count) -}}
{{- else -}}
{{- join "," .Values.nodes.addresses -}}
{{- end -}}
{{- end -}}

{{/* The names by which clients reach the gateways. */}}
{{- define "redlockd.hosts" -}}
{{- $name := include "redlockd.fullname" . -}}
{{- $service := printf "%s.%s" $name .Release.Namespace -}}
{{- $full := printf "%s.svc.cluster.local" $service -}}
{{- $hosts := list $name $service (printf "%s.svc" $service) $full (printf "%s." $full) .Values.ingress.host -}}
{{- concat $hosts .Values.httpRoute.hostnames (default (list) .Values.settings.hosts) | compact | uniq | join "," -}}
{{- end -}}

{{/* Secrets that are mounted into the gateways, and their paths. */}}
{{- define "redlockd.files" -}}
{{- with .Values.auth.existingSecret }}
tokens: {secret: {{ . }}, path: /etc/redlockd}
{{- end }}
{{- with .Values.tls.existingSecret }}
tls: {secret: {{ . }}, path: /etc/redlockd-tls}
{{- end }}
{{- with .Values.tls.clientCaSecret }}
tls-clients: {secret: {{ . }}, path: /etc/redlockd-tls-clients}
{{- end }}
{{ include "redlockd.nodeFiles" . }}
{{- end -}}

{{/* Those of "redlockd.files" that jobs need too, to connect to the nodes. With a key, only that key is mounted. */}}
{{- define "redlockd.nodeFiles" -}}
{{- with and (include "redlockd.valkey.replicas" .) (include "redlockd.valkey.tlsSecret" .) }}
valkey-ca: {secret: {{ quote . }}, path: /etc/redlockd-valkey-ca, key: ca.crt}
{{- end }}
{{- with .Values.nodes.tls.caSecret }}
nodes-ca: {secret: {{ . }}, path: /etc/redlockd-nodes-ca}
{{- end }}
{{- with .Values.nodes.tls.clientSecret }}
nodes-tls: {secret: {{ . }}, path: /etc/redlockd-nodes-tls}
{{- end }}
{{- end -}}

{{/* Mounts of "redlockd.files" and further ones. Whole directories, because a file that is mounted alone (subPath) is never updated. */}}
{{- define "redlockd.volumeMounts" -}}
{{- range $volume, $file := index . 0 }}
- name: {{ $volume }}
  mountPath: {{ $file.path }}
  readOnly: true
{{- end }}
{{- with index . 1 }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Takes a list of "redlockd.files", further volumes and the context. */}}
{{- define "redlockd.volumes" -}}
{{- range $volume, $file := index . 0 }}
- name: {{ $volume }}
  secret:
    secretName: {{ quote $file.secret }}
    {{- with $file.key }}
    items: [{key: {{ . }}, path: {{ . }}}]
    {{- end }}
    defaultMode: {{ include "redlockd.fileMode" (index $ 2) }}
{{- end }}
{{- with index . 1 }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The token and the CA certificate with which the gateways read the keys of this cluster. */}}
{{- define "redlockd.clusterFiles" -}}
- name: cluster
  projected:
    defaultMode: {{ include "redlockd.fileMode" . }}
    sources:
      - serviceAccountToken:
          path: token
      - configMap:
          name: kube-root-ca.crt
          items:
            - {key: ca.crt, path: ca.crt}
{{- end -}}

{{/* The variables of everything that connects to the nodes. */}}
{{- define "redlockd.nodeEnvironment" -}}
{{- if .Values.valkey.enabled }}
{{- include "redlockd.valkey.environment" (list . .Values.valkey.count) }}
{{- else }}
- name: REDLOCKD_NODES
  {{- if .Values.nodes.existingSecret }}
  valueFrom:
    secretKeyRef:
      name: {{ .Values.nodes.existingSecret }}
      key: {{ .Values.nodes.secretKey }}
  {{- else }}
  value: {{ include "redlockd.nodes" . | quote }}
  {{- end }}
{{- end }}
- name: REDLOCKD_GENERATION
  value: {{ .Values.generation | int64 | quote }}
{{- if and .Values.valkey.enabled (include "redlockd.valkey.tlsSecret" .) }}
- name: REDLOCKD_NODE_TLS_CA_FILE
  value: /etc/redlockd-valkey-ca/ca.crt
{{- else if .Values.nodes.tls.caSecret }}
- name: REDLOCKD_NODE_TLS_CA_FILE
  value: /etc/redlockd-nodes-ca/ca.crt
{{- end }}
{{- if .Values.nodes.tls.clientSecret }}
- name: REDLOCKD_NODE_TLS_CERT_FILE
  value: /etc/redlockd-nodes-tls/tls.crt
- name: REDLOCKD_NODE_TLS_KEY_FILE
  value: /etc/redlockd-nodes-tls/tls.key
{{- end }}
{{- $settings := dict }}
{{- if .Values.valkey.enabled }}
{{- /* These servers write every change to their own volumes and have no replicas. A busy disk delays their answers. */}}
{{- $settings = dict "trust_persistence" true "node_timeout" "1s" }}
{{- end }}
{{- range $setting, $value := omit .Values.settings "hosts" }}{{ $_ := set $settings $setting $value }}{{ end }}
{{- range $setting, $value := $settings }}
- name: REDLOCKD_{{ upper $setting }}
  value: {{ if kindIs "float64" $value }}{{ $value | int64 | quote }}{{ else }}{{ $value | quote }}{{ end }}
{{- end }}
{{- end -}}

{{/* The variables of the gateways. On [::] a gateway serves IPv6 and IPv4, or only IPv4 where IPv6 is off. */}}
{{- define "redlockd.gatewayEnvironment" -}}
- name: REDLOCKD_LISTEN
  value: "[::]:8080"
- name: REDLOCKD_METRICS_LISTEN
  value: "[::]:9090"
{{- if .Values.auth.existingSecret }}
- name: REDLOCKD_TOKENS_FILE
  value: /etc/redlockd/{{ .Values.auth.secretKey }}
{{- else if .Values.auth.identities }}
- name: REDLOCKD_TOKENS
  value: {{ .Values.auth.identities | quote }}
{{- else if .Values.auth.insecureNoAuth }}
- name: REDLOCKD_INSECURE_NO_AUTH
  value: "true"
# Without authentication, a gateway answers only to the names that it knows.
- name: REDLOCKD_HOSTS
  value: {{ include "redlockd.hosts" . }}
{{- end }}
{{- if .Values.tls.existingSecret }}
- name: REDLOCKD_TLS_CERT_FILE
  value: /etc/redlockd-tls/tls.crt
- name: REDLOCKD_TLS_KEY_FILE
  value: /etc/redlockd-tls/tls.key
{{- end }}
{{- if .Values.tls.clientCaSecret }}
- name: REDLOCKD_TLS_CLIENT_CA_FILE
  value: /etc/redlockd-tls-clients/ca.crt
{{- end }}
- name: REDLOCKD_DRAIN_DELAY
  value: {{ printf "%ds" (int .Values.drainDelaySeconds) }}
- name: REDLOCKD_GRACE
  value: {{ printf "%ds" (int .Values.graceSeconds) }}
- name: REDLOCKD_LOG_FORMAT
  value: {{ .Values.logFormat }}
{{ include "redlockd.nodeEnvironment" . }}
{{- end -}}

{{/* Takes a list of variables as YAML and of further ones. A further one replaces that of the same name, because Kubernetes allows none twice. */}}
{{- define "redlockd.environment" -}}
{{- $extra := index . 1 -}}
{{- $replaced := list -}}
{{- range $extra }}{{ $replaced = append $replaced .name }}{{ end -}}
{{- $variables := list -}}
{{- range index . 0 | fromYamlArray -}}
{{- if not (has .name $replaced) }}{{ $variables = append $variables . }}{{ end -}}
{{- end -}}
{{- concat $variables $extra | toYaml -}}
{{- end -}}

{{/* Whether callers must authenticate. Credentials in extraEnv apply even with auth.insecureNoAuth. */}}
{{- define "redlockd.hasAuthentication" -}}
{{- $credentials := list "REDLOCKD_TOKENS" "REDLOCKD_TOKENS_FILE" "REDLOCKD_JWKS" "REDLOCKD_TLS_CLIENT_CA_FILE" -}}
{{- $hasAuthentication := not .Values.auth.insecureNoAuth -}}
{{- range .Values.extraEnv -}}
{{- if and (has .name $credentials) (or .value .valueFrom) }}{{ $hasAuthentication = true }}{{ end -}}
{{- end -}}
{{- if $hasAuthentication }}true{{ end -}}
{{- end -}}

{{/* Settings that all pods with redlockd share. */}}
{{- define "redlockd.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with include "redlockd.imagePullSecrets" . }}
imagePullSecrets: {{- nindent 2 . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
securityContext: {{- include "redlockd.podSecurityContext" (list . 65532) | nindent 2 }}
{{- end -}}

{{/* Settings that all containers with redlockd share. */}}
{{- define "redlockd.container" -}}
image: {{ include "redlockd.image" (list . .Values.image (replace "+" "_" .Chart.AppVersion)) }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- include "redlockd.containerSecurityContext" . | nindent 2 }}
{{- with .Values.resources }}
resources: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/*
Whether `helm install` installs this release, with the value `init`. The output of `helm template` may be applied again at any time,
so it never counts. It finds no ConfigMap either, and --api-versions can give it the kinds of a cluster. But only a cluster returns
a list: one without items if the namespace is empty or does not exist yet. Listing needs no rights outside the namespace.
*/}}
{{- define "redlockd.isInstalling" -}}
{{- if and .Values.init .Release.IsInstall (.Capabilities.APIVersions.Has "batch/v1/Job") (lookup "v1" "ConfigMap" .Release.Namespace "") -}}
true
{{- end -}}
{{- end -}}

{{/* Whether `helm install` installs this release for the first time. */}}
{{- define "redlockd.isNew" -}}
{{- if include "redlockd.isInstalling" . -}}
{{- if not (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-init" (include "redlockd.fullname" .))) -}}
true
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The address families of the gateways' services. The Valkey servers need only the primary one, which every pod has. */}}
{{- define "redlockd.ipFamilies" -}}
{{- with .Values.service.ipFamilyPolicy }}
ipFamilyPolicy: {{ . }}
{{- end }}
{{- with .Values.service.ipFamilies }}
ipFamilies: {{ toJson . }}
{{- end }}
{{- end -}}

{{/* Egress rules of the pods that connect to the nodes. */}}
{{- define "redlockd.egress" -}}
# DNS. On OpenShift, its pods use port 5353.
- ports:
    {{- range $port := list 53 5353 }}
    {{- range list "UDP" "TCP" }}
    - {port: {{ $port }}, protocol: {{ . }}}
    {{- end }}
    {{- end }}
{{- if include "redlockd.valkey.replicas" . }}
- ports:
    - port: 6379
  to:
    - podSelector:
        matchLabels: {{- include "redlockd.selectorLabels" (list . "valkey") | nindent 10 }}
{{- end }}
{{- $from := include "redlockd.from" . | fromYaml }}
{{- if or (not .Values.valkey.enabled) $from.addresses $from.existingSecret }}
- ports:
    {{- range .Values.networkPolicy.nodePorts }}
    - port: {{ . }}
    {{- end }}
{{- end }}
{{- if or .Values.auth.identities .Values.auth.kubernetes }}
# The issuers of tokens have their keys there.
- ports:
    - port: 443
    - port: 6443
{{- end }}
{{- with .Values.networkPolicy.extraEgress }}
{{ toYaml . }}
{{- end }}
{{- end -}}
