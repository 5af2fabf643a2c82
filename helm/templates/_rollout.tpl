{{/* The smallest number of gateways that the values allow. */}}
{{- define "redlockd.minReplicas" -}}
{{- ternary .Values.autoscaling.minReplicas .Values.replicaCount (eq .Values.autoscaling.enabled true) -}}
{{- end -}}

{{/*
The rollout strategy. One of several gateways stops at once, because a new one may not fit beside the old ones. After
`redlockd reconfigure` the nodes refuse all old gateways from the same moment, so all new ones should be waiting by then.
*/}}
{{- define "redlockd.strategy" -}}
{{- $unavailable := gt (int (include "redlockd.minReplicas" .)) 1 | ternary 1 0 -}}
{{- $surge := empty (include "redlockd.reconfigures" .) | ternary 1 "100%" -}}
{{- $strategy := dict "type" "RollingUpdate" "rollingUpdate" (dict "maxUnavailable" $unavailable "maxSurge" $surge) -}}
{{- include "redlockd.overlay" (list $strategy .Values.strategy) -}}
{{- if eq $strategy.type "Recreate" }}{{ $_ := unset $strategy "rollingUpdate" }}{{ end -}}
{{- toYaml $strategy -}}
{{- end -}}

{{- define "redlockd.generationLabel" -}}
redlockd/generation: {{ .Values.generation | int64 | quote }}
{{- end -}}

{{/*
The affinity of the job that runs `redlockd reconfigure`. If the strategy lets no old gateway make room, the job is scheduled
only beside a new one. Otherwise it would cut off the old gateways, and no new one could start.
*/}}
{{- define "redlockd.reconfigureAffinity" -}}
{{- $strategy := include "redlockd.strategy" . | fromYaml -}}
{{- $replicas := int (include "redlockd.minReplicas" .) -}}
{{- $unavailable := dig "rollingUpdate" "maxUnavailable" 0 $strategy | toString -}}
{{- if hasSuffix "%" $unavailable }}{{ $unavailable = div (mul $replicas (trimSuffix "%" $unavailable)) 100 }}{{ end -}}
{{- if and (eq $strategy.type "RollingUpdate") (gt $replicas 0) (eq (int $unavailable) 0) -}}
podAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    - topologyKey: kubernetes.io/hostname
      labelSelector:
        matchLabels:
          {{- include "redlockd.selectorLabels" (list . "gateway") | nindent 10 }}
          {{- include "redlockd.generationLabel" . | nindent 10 }}
{{- end -}}
{{- end -}}
