{{- /*
Helm stores rendered hooks and repeats them in a rollback, so the Jobs read the current numbers from ConfigMaps when they
run. Both contact no member unless the cluster is new or shrinks: Helm can still repair a cluster without a quorum.
*/ -}}

{{- /* Takes the root, the addresses to keep, and the variables with previous numbers of members. */ -}}
{{- define "quorate.keepPod" -}}
{{- $root := index . 0 -}}
{{- $secrets := dict "ca" $root.Values.tls.serverSecret "client" $root.Values.access.adminSecret -}}
metadata:
  {{- include "quorate.podMetadata" (list $root "hook") | nindent 2 }}
spec:
  {{- include "quorate.pod" $root | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: keep
      args:
        - member
        - keep
        - {{ index . 1 | quote }}
        - --timeout=30s
        {{- range slice . 2 }}
        - --if-fewer-than=$({{ . }})
        {{- end }}
      {{- include "quorate.client" (list $root $secrets) | nindent 6 }}
  volumes:
    {{- include "quorate.secretVolumes" $secrets | indent 4 }}
{{- end -}}

{{ if not .Values.sync.only -}}
# Removes members before their pods are deleted. A failed upgrade may have lowered REPLICAS already.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list . "-shrink" "hook") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # The Job ends before Helm's default timeout, so that it removes no member after a failed upgrade.
  activeDeadlineSeconds: 270
  backoffLimit: 1
  ttlSecondsAfterFinished: 86400
  template:
    {{- include "quorate.keepPod" (list . (include "quorate.addresses" (list . .Values.replicas 7400)) "REPLICAS" "COMPLETED_REPLICAS") | nindent 4 }}
{{- if not (include "quorate.stopped" .) }}
---
# Waits until a new cluster is complete. After the cluster has shrunk, removes members that have joined again between
# the first Job and the end of their pods.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list . "-confirm" "hook") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 6
  ttlSecondsAfterFinished: 86400
  template:
    {{- include "quorate.keepPod" (list . "$(PEERS)" "CONFIRMED_REPLICAS") | nindent 4 }}
{{- end }}
{{- if or .Values.restore.snapshot (not .Values.stopped) }}
---
# Records that the cluster exists. From then on members only join, and create no empty cluster even if all volumes are
# lost.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "-created" "hook") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation
data:
  {{- /* A node refuses a list that contains only its own address. */}}
  JOIN: {{ include "quorate.addresses" (list . (max 2 .Values.replicas) 7400) }}
  {{- if not .Values.restore.snapshot }}
  CONFIRMED_REPLICAS: {{ quote .Values.replicas }}
  COMPLETED_REPLICAS: {{ quote .Values.replicas }}
  {{- end }}
{{- end }}
---
# Deletes that record together with the release: Helm deletes the object of a hook before and after it runs.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "-created" "hook") | nindent 2 }}
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
