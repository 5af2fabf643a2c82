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

{{/*
Tells the gateways of a rollout from the old ones, on clusters without matchLabelKeys for affinities. It has only parts of the
pod, so it never causes a rollout itself.
*/}}
{{- define "redlockd.rolloutLabel" -}}
{{- $parts := list (include "redlockd.podLabels" (list . "gateway")) (include "redlockd.container" .) (include "redlockd.pod" .) -}}
{{- $parts = append $parts (include "redlockd.environment" (list (include "redlockd.gatewayEnvironment" .) .Values.extraEnv)) -}}
redlockd/rollout: {{ append $parts (default (dict) .Values.podAnnotations) | toJson | sha256sum | trunc 16 | quote }}
{{- end -}}

{{/*
The affinity of the gateways. The scheduler ignores both default spread constraints on a host without a zone label, so gateways
also prefer hosts without a gateway. That preference is left out where it would compete with the user's own, and on GKE
Autopilot, which has zone labels and restricts pods with an anti-affinity.
*/}}
{{- define "redlockd.affinity" -}}
{{- $affinity := deepCopy (default (dict) .Values.affinity) -}}
{{- $preferred := "preferredDuringSchedulingIgnoredDuringExecution" -}}
{{- $hasOwn := or .Values.topologySpreadConstraints (hasKey $affinity "podAntiAffinity") -}}
{{- range $affinity }}{{ $hasOwn = or $hasOwn (get (default (dict) .) $preferred) }}{{ end -}}
{{- if not (or $hasOwn (.Capabilities.APIVersions.Has "auto.gke.io/v1")) -}}
{{- $labels := merge (include "redlockd.selectorLabels" (list . "gateway") | fromYaml) (include "redlockd.rolloutLabel" . | fromYaml) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $labels) -}}
{{- /* This also covers `kubectl rollout restart`, but older clusters refuse or drop it. If Helm knows no kinds, it has guessed the version. */ -}}
{{- if and (.Capabilities.APIVersions.Has "apps/v1/Deployment") (semverCompare ">=1.31.0-0" .Capabilities.KubeVersion.Version) -}}
{{- $_ := set $term "matchLabelKeys" (list "pod-template-hash") -}}
{{- end -}}
{{- $_ := set $affinity "podAntiAffinity" (dict $preferred (list (dict "weight" 100 "podAffinityTerm" $term))) -}}
{{- end -}}
{{- toYaml $affinity -}}
{{- end -}}
