{{- /*
Runs `redlockd init`, which lets new nodes vote at once. It must never run for nodes that have granted locks: if they have lost
their data, a lock could be granted twice. So it runs only while `helm install` installs this release for the first time. The
ConfigMap remembers that, also after `helm uninstall`.

The job for your own nodes is a hook, which a rollback does not repeat. The chart's Valkey servers do not exist before the
installation, so their job is part of the release, and a rollback to the first revision creates it again. It runs the command in
the ConfigMap, which does nothing when the installation is complete.
*/ -}}
{{- $name := printf "%s-init" (include "redlockd.fullname" .) -}}
{{- $ownValkey := .Values.valkey.enabled -}}
{{- $isNew := include "redlockd.isNew" . -}}
{{- if and $ownValkey $isNew }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "init") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
    argocd.argoproj.io/hook: Skip
data:
  command: init
---
# Ends when the nodes vote. Then the ConfigMap below replaces the one above.
{{ include "redlockd.job" (list . (printf "%s-wait" $name) "post-install" (list "doctor" "--wait" "4m")) }}
---
{{ include "redlockd.job" (list . $name "" (list "$(COMMAND)" "--wait" "5m")) }}
---
{{- else if and (not $ownValkey) (include "redlockd.isInstalling" .) }}
{{- if .Values.networkPolicy.enabled }}
# The network policies of the release do not exist yet.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "init") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-weight: "-2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    argocd.argoproj.io/hook: Skip
spec:
  podSelector:
    matchLabels: {{- include "redlockd.selectorLabels" (list . "init") | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress: {{- include "redlockd.egress" . | nindent 4 }}
---
{{- end }}
{{- if $isNew }}
{{ include "redlockd.job" (list . $name "pre-install" (list "init" "--wait" "3m")) }}
---
{{- end }}
{{- if eq (int64 .Values.generation) 1 }}
# Fails if an earlier installation left other settings on the nodes. The gateways would never get ready.
{{ include "redlockd.job" (list . (printf "%s-check" $name) "pre-install" (list "reconfigure" "--dry-run")) }}
---
{{- end }}
{{- end }}
# Remembers that the nodes of this release may have voted.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "redlockd.labels" (list . "init") | nindent 4 }}
  annotations:
    helm.sh/hook: {{ ternary "post-install" "pre-install" $ownValkey }},pre-upgrade,pre-rollback
    argocd.argoproj.io/hook: Skip
data:
  command: --version
