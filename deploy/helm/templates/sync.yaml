{{- include "quorate.defaults" . -}}
{{- /* Takes the root and a last argument. Returns the spec of a pod, whose container the caller can continue. */ -}}
{{- define "quorate.syncPod" -}}
{{- $root := index . 0 -}}
{{- $sync := $root.Values.sync -}}
{{- $secrets := include "quorate.userSecrets" (list $root "sync" $sync.tokenSecret) | fromJson -}}
{{- if $sync.only -}}
{{- $secrets = dict "credentials" $sync.credentialsSecret "ca" $sync.caSecret "client" $sync.tokenSecret -}}
{{- end -}}
{{ include "quorate.podWithAccount" (list $root "-sync") }}
volumes:
  {{- include "quorate.secretVolumes" $secrets | indent 2 }}
containers:
  - name: sync
    {{- include "quorate.container" $root | nindent 4 }}
    command: [quorate-kubernetes]
    args:
      - --cluster-name={{ $sync.clusterName }}
      {{- range $sync.import }}
      - --import={{ . }}
      {{- end }}
      {{- range $sync.export }}
      - --export={{ . }}
      {{- end }}
      - --export-as={{ $sync.exportAs }}
      {{- with $sync.acceptCluster }}
      - --accept-cluster={{ . }}
      {{- end }}
      - --lease-ttl={{ $sync.leaseTtl }}
      - --keep-empty={{ $sync.keepEmpty }}
      - --log-format={{ $sync.logFormat }}
      - --log-level={{ $sync.logLevel }}
      - {{ index . 1 | quote }}
    resources: {{ toJson $sync.resources }}
    env:
      - {{ include "quorate.namespaceVariable" $root }}
      {{- if not $sync.only }}
      - {name: QUORATE_ENDPOINTS, value: {{ include "quorate.addresses" (list $root $root.Values.replicas 7300) | quote }}}
      {{- else if $sync.endpoints }}
      - {name: QUORATE_ENDPOINTS, value: {{ join "," $sync.endpoints | quote }}}
      {{- end }}
      {{- include "quorate.secretVariables" $secrets | indent 6 }}
    volumeMounts:
      {{- include "quorate.secretMounts" $secrets | indent 6 }}
{{- end -}}

{{ if .Values.sync.enabled -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quorate.metadata" (list . "-sync" "sync") | nindent 2 }}
spec:
  replicas: {{ if or .Values.sync.purge (include "quorate.stopped" .) }}0{{ else }}1{{ end }}
  # Two processes with different flags would undo each other's writes.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "quorate.labels" (list . "sync") | nindent 6 }}
  template:
    metadata:
      {{- include "quorate.podMetadata" (list . "sync") | nindent 6 }}
    spec:
      {{- include "quorate.syncPod" (list . (printf "--listen=%s:7390" .Values.listenAddress)) | nindent 6 }}
          ports:
            - {name: http, containerPort: 7390}
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
---
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "-sync" "sync") | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- include "quorate.labels" (list . "sync") | nindent 4 }}
  # The metrics and the problems explain why the sync is not ready.
  publishNotReadyAddresses: true
  ports:
    - {name: http, port: 7390, targetPort: http}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "quorate.metadata" (list . "-sync" "monitoring") | nindent 2 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "quorate.labels" (list . "sync") | nindent 6 }}
  endpoints:
    - port: http
      interval: {{ .Values.serviceMonitor.interval }}
      # Keeps the synced namespace in the label `namespace`.
      honorLabels: true
      # The alerts would count the target of a job that begins with `quorate` as a member.
      relabelings:
        - {action: replace, targetLabel: job, replacement: sync-{{ include "quorate.prometheusJob" . }}}
{{- end }}
{{- if .Values.sync.purge }}
---
{{ include "quorate.cleanupJob" (list . "-purge" (include "quorate.syncPod" (list . "--purge"))) }}
{{- end }}
{{- end }}
