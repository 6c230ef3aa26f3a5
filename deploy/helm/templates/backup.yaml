{{- include "quorate.defaults" . -}}
{{- if .Values.backup.enabled }}
{{- $secrets := include "quorate.userSecrets" (list . "backup" .Values.backup.tokenSecret) | fromJson }}
{{- if not .Values.backup.existingClaim -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "quorate.metadata" (list . "-backup" "backup") | nindent 2 }}
  annotations:
    {{- include "quorate.retained" . | nindent 4 }}
spec:
  {{- include "quorate.claim" .Values.backup.storage | nindent 2 }}
---
{{ end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quorate.metadata" (list . "-backup" "backup") | nindent 2 }}
spec:
  replicas: {{ if include "quorate.stopped" . }}0{{ else }}1{{ end }}
  # Only one node can mount the volume.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "quorate.labels" (list . "backup") | nindent 6 }}
  template:
    metadata:
      {{- include "quorate.podMetadata" (list . "backup") | nindent 6 }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      containers:
        - name: backup
          args:
            - snapshot
            - save
            - --every={{ .Values.backup.every }}
            - --keep={{ int .Values.backup.keep }}
            - --timeout=30s
            - /var/lib/quorate-backup
          {{- include "quorate.client" (list . $secrets) | nindent 10 }}
            - {name: backup, mountPath: /var/lib/quorate-backup}
      volumes:
        - name: backup
          persistentVolumeClaim: {claimName: {{ include "quorate.backupClaim" . | quote }}}
        {{- include "quorate.secretVolumes" $secrets | indent 8 }}
{{- end }}
