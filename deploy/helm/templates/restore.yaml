{{- include "quorate.defaults" . -}}
{{- define "quorate.restoreJob" -}}
{{- $first := print (include "quorate.name" .) "-0" }}
{{- $host := printf "%s.%s" $first (include "quorate.domain" .) -}}
backoffLimit: 0
template:
  metadata:
    {{- include "quorate.podMetadata" (list . "hook") | nindent 4 }}
  spec:
    {{- include "quorate.podWithAccount" (list . "-record") | nindent 4 }}
    restartPolicy: Never
    # First, so that a failed restore leads to no empty cluster. The numbers are those of a new cluster.
    initContainers:
      - {{ include "quorate.record" (list . "CONFIRMED_REPLICAS=8" "COMPLETED_REPLICAS=0") | indent 8 | trim }}
    containers:
      - name: restore
        {{- include "quorate.container" . | nindent 8 }}
        env:
          - {{ include "quorate.namespaceVariable" . }}
        args:
          - snapshot
          - restore
          - /var/lib/quorate-backup{{ if ne .Values.restore.snapshot "newest" }}/{{ .Values.restore.snapshot }}{{ end }}
          - --data-dir=/var/lib/quorate/data
          - --advertise-client={{ $host }}:7300
          - --advertise-peer={{ $host }}:7400
          {{- with .Values.settings.storage_engine }}
          - --storage-engine={{ . }}
          {{- end }}
        # The command holds the whole state in memory, as a member does.
        resources: {{ toJson .Values.resources }}
        volumeMounts:
          - {name: data, mountPath: /var/lib/quorate}
          - {name: backup, mountPath: /var/lib/quorate-backup, readOnly: true}
    volumes:
      - name: data
        persistentVolumeClaim: {claimName: data-{{ $first }}}
      - name: backup
        persistentVolumeClaim: {claimName: {{ include "quorate.backupClaim" . | quote }}}
{{- end -}}

{{- /* The volume of the first member, under the name that the StatefulSet uses. Helm can adopt it in a second attempt. */ -}}
{{- define "quorate.restoreClaim" -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ include "quorate.name" . }}-0
  labels:
    {{- include "quorate.labels" (list . "member") | nindent 4 }}
    app.kubernetes.io/managed-by: Helm
  annotations:
    meta.helm.sh/release-name: {{ quote .Release.Name }}
    meta.helm.sh/release-namespace: {{ quote .Release.Namespace }}
    {{- include "quorate.retained" . | nindent 4 }}
spec:
  {{- include "quorate.claim" .Values.storage | nindent 2 }}
{{- end -}}

{{- define "quorate.claimJob" -}}
{{- $flag := include "quorate.restoreClaim" . | fromYaml | toJson | print "--claim=" | quote -}}
template:
  metadata:
    {{- include "quorate.podMetadata" (list . "claim") | nindent 4 }}
  spec:
    {{- include "quorate.podWithAccount" (list . "-record") | nindent 4 }}
    restartPolicy: OnFailure
    containers:
      - {{ include "quorate.record" (list . $flag) | indent 8 | trim }}
{{- end -}}

{{- if .Values.restore.snapshot }}
{{- if gt .Release.Revision 1 }}
# Only Helm renders later revisions. It keeps the claim, and refuses to stop the members if they still have theirs.
{{ include "quorate.restoreClaim" . }}
{{- else }}
# The claim is in no manifest, because the next `kubectl apply --prune` would delete it with the restored data.
{{ include "quorate.job" (list . "-claim" dict (include "quorate.claimJob" .)) }}
{{- end }}
---
# The command never overwrites data. Argo CD must not wait for the claim, which may be bound only for this pod.
{{- $hook := dict "helm.sh/hook" "post-install,post-upgrade" "helm.sh/hook-output-log-policy" "hook-succeeded,hook-failed"
    "argocd.argoproj.io/hook" "Sync" }}
{{ include "quorate.job" (list . "-restore" $hook (include "quorate.restoreJob" .)) }}
{{- end }}
