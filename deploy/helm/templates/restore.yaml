{{- if .Values.restore.snapshot }}
{{- $first := print (include "quorate.name" .) "-0" }}
{{- $host := printf "%s.%s" $first (include "quorate.domain" .) -}}
# The volume of the first member, under the name that the StatefulSet uses.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $first }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list . "member") | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- include "quorate.claim" .Values.storage | nindent 2 }}
---
# Runs after the record of hooks.yaml is written, so that a failed restore leads to no empty cluster. The command never
# overwrites data.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list . "-restore" "hook") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      {{- include "quorate.podMetadata" (list . "hook") | nindent 6 }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: restore
          {{- include "quorate.container" . | nindent 10 }}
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
{{- end }}
