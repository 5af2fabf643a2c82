{{/*
Refuses a change of the nodes that would stop all gateways or let a lock be granted twice. It compares the values with the running
Deployment, so it refuses nothing if the chart is only rendered.
*/}}
{{- define "redlockd.checkNodes" -}}
{{- with $running := include "redlockd.running" . | fromYaml -}}
{{- $old := dict -}}
{{- range $running.spec.template.spec.containers }}{{ range .env }}{{ $_ := set $old .name . }}{{ end }}{{ end -}}
{{- $new := dict -}}
{{- range include "redlockd.environment" (list (include "redlockd.nodeEnvironment" $) $.Values.extraEnv) | fromYamlArray }}{{ $_ := set $new .name . }}{{ end -}}
{{- $isWaiting := false -}}
{{- range $running.spec.template.spec.initContainers }}{{ if eq .name "reconfigure" }}{{ $isWaiting = true }}{{ end }}{{ end -}}
{{- $hasOldPods := lt (int (dig "status" "updatedReplicas" 0 $running)) (int (dig "status" "replicas" 0 $running)) -}}
{{- $change := dict "context" $ "oldNodes" (default (dict) $old.REDLOCKD_NODES) "newNodes" $new.REDLOCKD_NODES
  "generation" (int64 ($old.REDLOCKD_GENERATION).value) "hasGateways" (gt (int $running.spec.replicas) 0) "isUnfinished" (and $isWaiting $hasOldPods) -}}
{{- include "redlockd.checkRemovals" $change -}}
{{- if not (deepEqual $change.oldNodes $change.newNodes) }}{{ include "redlockd.checkServers" $change }}{{ end -}}
{{- if $change.hasGateways }}{{ include "redlockd.checkAccess" (dict "context" $ "old" $old "hasOldPods" $hasOldPods) }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Refuses a change after which the chart's Valkey servers would turn away the running gateways, or the new ones. */}}
{{- define "redlockd.checkAccess" -}}
{{- $name := include "redlockd.valkey.fullname" .context -}}
{{- $nodes := default "" (.old.REDLOCKD_NODES).value -}}
{{- $areInUse := and (include "redlockd.valkey.replicas" .context) (regexMatch (printf "(//|@)%s-0[.]" $name) $nodes) -}}
{{- if $servers := and $areInUse (lookup "apps/v1" "StatefulSet" .context.Release.Namespace $name) -}}
{{- $oldSecret := dig "VALKEY_PASSWORD_1" "valueFrom" "secretKeyRef" "name" "" .old -}}
{{- $newSecret := include "redlockd.valkey.passwordSecret" .context -}}
{{- $oldAccepted := dig "metadata" "annotations" "redlockd/accepted-secrets" `[""]` $servers | fromJsonArray -}}
{{- $newAccepted := include "redlockd.valkey.acceptedSecrets" .context | fromJsonArray -}}
{{- $dropsSecret := gt (len (concat $oldAccepted $newAccepted | uniq)) (len $newAccepted) -}}
{{- $hasOldServers := or (lt (int $servers.status.observedGeneration) (int $servers.metadata.generation)) (lt (int $servers.status.updatedReplicas) (int $servers.spec.replicas)) -}}
{{- $oldPrefix := dig "REDLOCKD_LOCK_PREFIX" "value" "redlockd:lock:" .old -}}
{{- $newPrefixes := append (include "redlockd.valkey.lockPrefixes" .context | fromJsonArray) "redlockd:lock:" -}}
{{- $manual := "docs/how-to/valkey-with-helm.md" -}}

{{- if eq (regexMatch (printf "rediss://([^,]*@)?%s-0[.]" $name) $nodes) (empty (include "redlockd.valkey.tlsSecret" .context)) -}}
{{- fail (printf "valkey.tls: turning TLS on or off cuts off the running gateways; stop them first, as %s says" $manual) -}}
{{- else if not (has $oldSecret $newAccepted) -}}
{{- fail (printf "valkey.auth: the servers would refuse the running gateways, which use %s; change passwords in three upgrades, as %s says" (default "no password" $oldSecret) $manual) -}}
{{- else if not (has $newSecret $oldAccepted) -}}
{{- fail (printf "valkey.auth: the running servers would refuse the new gateways, which use %s; change passwords in three upgrades, as %s says" (default "no password" $newSecret) $manual) -}}
{{- else if and (ne $oldSecret $newSecret) $hasOldServers -}}
{{- fail (printf "valkey.auth: some servers may not accept the new passwords yet; wait for kubectl rollout status statefulset/%s" $name) -}}
{{- else if and $dropsSecret .hasOldPods -}}
{{- fail (printf "valkey.auth: some gateways may still use the old passwords; wait for kubectl rollout status deployment/%s" (include "redlockd.fullname" .context)) -}}
{{- else if and $oldSecret (not .hasOldPods) (not (has $oldPrefix $newPrefixes)) -}}
{{- /* While old pods run, the Deployment may have the prefix of a failed attempt. */ -}}
{{- fail (printf "settings: the servers would refuse the lock_prefix of the running gateways; raise generation, set reconfigure.enabled=true, and set reconfigure.from.settings.lock_prefix to %q" $oldPrefix) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Refuses to start the waiting gateways, or to remove Valkey servers, while old gateways may still serve. */}}
{{- define "redlockd.checkRemovals" -}}
{{- $reconfigures := include "redlockd.reconfigures" .context -}}
{{- $name := include "redlockd.valkey.fullname" .context -}}
{{- $staying := int (include "redlockd.valkey.replicas" .context) -}}
{{- if and .isUnfinished (ge (int64 .context.Values.generation) .generation) -}}
{{- $running := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .context.Release.Namespace $name) -}}
{{- if or (not $reconfigures) (lt $staying (int $running)) -}}
{{- fail (printf "reconfigure: old gateways still run, so the change to generation %d may be unfinished; keep reconfigure.enabled and reconfigure.from until they are gone, or run helm rollback if the job has refused the change" .generation) -}}
{{- end -}}
{{- end -}}
{{- $used := regexFindAll (printf "(//|@)%s-[0-9]+[.]" $name) (default "" .oldNodes.value) -1 | len -}}
{{- if and $reconfigures (lt $staying $used) -}}
{{- fail (printf "reconfigure: Valkey servers would stop before the job has read their leases; set reconfigure.from.valkeyCount=%d" $used) -}}
{{- end -}}
{{- end -}}

{{/* Refuses other nodes, or other servers under the same names, unless the job moves the leases or the old gateways have stopped. */}}
{{- define "redlockd.checkServers" -}}
{{- $before := include "redlockd.servers" (list .context .oldNodes) | fromYaml -}}
{{- $after := include "redlockd.servers" (list .context .newNodes) | fromYaml -}}
{{- if and $before $after -}}
{{- $from := include "redlockd.from" .context | fromYaml -}}
{{- $inFrom := include "redlockd.servers" (list .context (dict "value" (include "redlockd.oldNodes" .context))) | fromYaml -}}
{{- $leaving := list -}}
{{- $forgotten := list -}}
{{- range $name, $server := $before -}}
{{- if ne $server (get $after $name) -}}
{{- $leaving = append $leaving $name -}}
{{- if not (or $from.existingSecret (eq $server (get $inFrom $name))) }}{{ $forgotten = append $forgotten $name }}{{ end -}}
{{- end -}}
{{- end -}}
{{- $oldNames := keys $before | sortAlpha | join "," -}}
{{- $newNames := keys $after | sortAlpha | join "," -}}
{{- $isRaised := gt (int64 .context.Values.generation) .generation -}}
{{- $stop := "stop them first, in an upgrade that only sets replicaCount=0 and autoscaling.enabled=false" -}}

{{- if and (ne $oldNames $newNames) (not $isRaised) -}}
{{- fail (printf "nodes: the nodes change from %s to %s; raise generation above %d as well, and set reconfigure.enabled=true to keep the leases" $oldNames $newNames .generation) -}}
{{- else if and .isUnfinished (omit $from "settings") -}}
{{- /* A correction of a change: the Deployment has the nodes of the failed attempt, not those in use. */ -}}
{{- else if and $isRaised (include "redlockd.reconfigures" .context) -}}
{{- with $forgotten -}}
{{- fail (printf "reconfigure: the servers of %s leave, and the job would not find their leases; set reconfigure.from.addresses to the old nodes, or reconfigure.from.existingSecret if they have passwords" (join "," .)) -}}
{{- end -}}
{{- else if and .hasGateways (ne $oldNames $newNames) -}}
{{- fail (printf "nodes: the nodes change from %s to %s, so old gateways could grant locks beside the new ones; set reconfigure.enabled=true, or %s" $oldNames $newNames $stop) -}}
{{- else if and .hasGateways (ge (mul 2 (len $leaving)) (len $before)) -}}
{{- /* A minority may get other servers, because that is how a dead node is replaced. */ -}}
{{- fail (printf "nodes: the servers of %s change, so old gateways could grant locks beside the new ones; raise generation above %d and set reconfigure.enabled and reconfigure.from, or %s" (join "," $leaving) .generation $stop) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
The nodes in a variable REDLOCKD_NODES, as a map from each name to HOST:PORT/DATABASE, without credentials. Empty if the variable's
secret does not exist or an address is malformed. Takes a list of the context and the variable.
*/}}
{{- define "redlockd.servers" -}}
{{- $variable := index . 1 -}}
{{- $addresses := default "" $variable.value -}}
{{- with ($variable.valueFrom).secretKeyRef -}}
{{- $addresses = lookup "v1" "Secret" (index $ 0).Release.Namespace .name | dig "data" .key "" | b64dec -}}
{{- end -}}
{{- $form := `^(?:([\w.-]+)\s*=\s*)?\w+://(?:.*@)?([\w.-]+|\[[\w:.]+\])(?::(\d+))?(?:/(\d*))?$` -}}
{{- $servers := dict -}}
{{- range splitList "," $addresses -}}
{{- if not (regexMatch $form (trim .)) }}{{ $servers = dict }}{{ break }}{{ end -}}
{{- $parts := regexReplaceAll $form (trim .) "$1 $2 $3 $4" | split " " -}}
{{- $server := printf "%s:%s/%s" (lower $parts._1) (default "6379" $parts._2) (default "0" $parts._3) -}}
{{- $_ := set $servers (default $server $parts._0) $server -}}
{{- end -}}
{{- toYaml $servers -}}
{{- end -}}
