{{/* How gateways and jobs reach the chart's Valkey servers. After --reuse-values, valkey.auth and valkey.tls may be missing. */}}

{{/* The secret with the passwords that the gateways send, if there is one. */}}
{{- define "redlockd.valkey.passwordSecret" -}}
{{- default "" (.Values.valkey.auth).existingSecret -}}
{{- end -}}

{{/* The secret with the servers' certificate, if there is one. */}}
{{- define "redlockd.valkey.tlsSecret" -}}
{{- default "" (.Values.valkey.tls).existingSecret -}}
{{- end -}}

{{/*
The secrets whose passwords the servers accept, as a JSON list. The empty name stands for connections without a password. The list
is sorted, so that the servers do not restart when the gateways change from one entry to another.
*/}}
{{- define "redlockd.valkey.acceptedSecrets" -}}
{{- $secrets := append (default (list) (.Values.valkey.auth).acceptedSecrets) (include "redlockd.valkey.passwordSecret" .) -}}
{{- if (.Values.valkey.auth).acceptNoPassword }}{{ $secrets = append $secrets "" }}{{ end -}}
{{- uniq $secrets | sortAlpha | toJson -}}
{{- end -}}

{{/*
Refuses servers without passwords if callers must authenticate, because a caller could bypass the gateways. Servers that only run
until a reconfiguration has moved their leases elsewhere are exempt.
*/}}
{{- define "redlockd.valkey.checkPasswords" -}}
{{- $hasChosen := or (include "redlockd.valkey.passwordSecret" .) (.Values.valkey.auth).acceptNoPassword -}}
{{- if and .Values.valkey.enabled (include "redlockd.hasAuthentication" .) (not $hasChosen) -}}
{{- fail (include "redlockd.valkey.passwordAdvice" .) -}}
{{- end -}}
{{- end -}}

{{- define "redlockd.valkey.passwordAdvice" -}}
valkey.auth: callers must authenticate, but the Valkey servers would have no passwords, so everyone who can reach them could free or block every lock.

For a new release, create a secret, and set valkey.auth.existingSecret=redlockd-passwords-1:
  for node in n1 n2 n3 n4 n5; do echo "$node=$(openssl rand -hex 24)"; done | kubectl create secret generic redlockd-passwords-1 --namespace {{ .Release.Namespace }} --from-env-file=/dev/stdin

For a running release without passwords, create such a secret and upgrade three times, each after the last rollout has finished ("Turn passwords on" in docs/how-to/valkey-with-helm.md):
  1. --set 'valkey.auth.acceptedSecrets={SECRET},valkey.auth.acceptNoPassword=true'
  2. --set valkey.auth.existingSecret=SECRET
  3. --set valkey.auth.acceptedSecrets=null,valkey.auth.acceptNoPassword=false

To run the servers without passwords anyway, set valkey.auth.acceptNoPassword=true.
{{- end -}}

{{/* Each pod of the StatefulSet by its own DNS name, because each is a node of its own. Takes a list of the context and the number of pods. */}}
{{- define "redlockd.valkey.nodes" -}}
{{- $context := index . 0 -}}
{{- $name := include "redlockd.valkey.fullname" $context -}}
{{- $scheme := empty (include "redlockd.valkey.tlsSecret" $context) | ternary "redis" "rediss" -}}
{{- $nodes := list -}}
{{- range $index := until (int (index . 1)) -}}
{{- $nodes = append $nodes (printf "n%d=%s://%s-%d.%s.%s.svc:6379" (add1 $index) $scheme $name $index $name $context.Release.Namespace) -}}
{{- end -}}
{{- join "," $nodes -}}
{{- end -}}

{{/* The variable REDLOCKD_NODES for those pods, with the same arguments. The kubelet inserts the passwords from the variables before it. */}}
{{- define "redlockd.valkey.environment" -}}
{{- $nodes := include "redlockd.valkey.nodes" . -}}
{{- with $secret := include "redlockd.valkey.passwordSecret" (index . 0) -}}
{{- $nodes = regexReplaceAll `n(\d+)=rediss?://` $nodes "${0}redlockd:$$(VALKEY_PASSWORD_${1})@" -}}
{{- range until (int (index $ 1)) }}
- name: VALKEY_PASSWORD_{{ add1 . }}
  valueFrom:
    secretKeyRef: {name: {{ quote $secret }}, key: n{{ add1 . }}}
{{- end }}
{{- end }}
- name: REDLOCKD_NODES
  value: {{ quote $nodes }}
{{- end -}}

{{/* The values of lock_prefix in the new and the old settings, as a JSON list. One that the chart cannot read counts as empty. */}}
{{- define "redlockd.valkey.lockPrefixes" -}}
{{- $prefixes := pluck "lock_prefix" (include "redlockd.from" . | fromYaml | dig "settings" (dict)) -}}
{{- range include "redlockd.environment" (list (include "redlockd.nodeEnvironment" .) .Values.extraEnv) | fromYamlArray -}}
{{- if eq .name "REDLOCKD_LOCK_PREFIX" }}{{ $prefixes = append $prefixes (default "" .value) }}{{ end -}}
{{- end -}}
{{- toJson $prefixes -}}
{{- end -}}

{{/* The ACL rules of the user redlockd, as in docs/how-to/nodes.md. A pattern cannot contain a space, and none may follow ~*. */}}
{{- define "redlockd.valkey.permissions" -}}
{{- $patterns := list "~redlockd:*" -}}
{{- range without (include "redlockd.valkey.lockPrefixes" . | fromJsonArray) "redlockd:lock:" -}}
{{- $patterns = append $patterns (regexReplaceAll `[][*?\\]` . `\$0` | replace " " "?" | printf "~%s*") -}}
{{- end -}}
resetchannels {{ has "~*" $patterns | ternary "~*" (uniq $patterns | join " ") }} &redlockd:messages -@all
{{- " +info +time +get +set +mget +del +pttl +pexpire +hget +hset +hdel +hvals +zadd +zrem +zcard +zrange +scan" -}}
{{- " +eval +evalsha +script|load +publish +subscribe +config|get" -}}
{{- end -}}

{{/* A script in files/ without its comments, so that a new comment restarts no server. Takes a list of the context and its name. */}}
{{- define "redlockd.valkey.script" -}}
{{- regexReplaceAll `(?m)^#.*\n` ((index . 0).Files.Get (printf "files/%s.sh" (index . 1))) "" | trim -}}
{{- end -}}
