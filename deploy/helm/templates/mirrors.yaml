{{- include "quorate.defaults" . -}}
{{- /* Takes the root, a name and a last argument. Returns the spec of a pod, whose container the caller can continue. */ -}}
{{- define "quorate.mirrorPod" -}}
{{- $root := index . 0 -}}
{{- $mirror := get $root.Values.mirrors (index . 1) -}}
{{- $remote := default dict $mirror.remote -}}
{{- $local := include "quorate.userSecrets" (list $root (print "mirror-" (index . 1)) $mirror.tokenSecret) | fromJson -}}
{{- $secrets := merge $local (dict "remote-credentials" $remote.credentialsSecret
    "remote-ca" $remote.caSecret "remote-cert" $remote.certSecret "remote" $remote.tokenSecret) -}}
{{- $client := include "quorate.client" (list $root $secrets) | fromYaml -}}
{{- $_ := set $client "resources" ($mirror.resources | default (dict "requests" (dict "cpu" "50m" "memory" "128Mi"))) -}}
{{ include "quorate.pod" $root }}
volumes:
  {{- include "quorate.secretVolumes" $secrets | indent 2 }}
containers:
  - name: mirror
    {{- toYaml $client | nindent 4 }}
    args:
      - mirror
      - run
      - {{ index . 1 | quote }}
      {{- range $flag, $address := pick $mirror "from" "to" }}
      - {{ printf "--%s=%s" $flag $address | quote }}
      {{- end }}
      - --namespaces={{ $mirror.namespaces | default (list "default") | join "," }}
      {{- if not $mirror.remove }}
      {{- if $mirror.standby }}
      - --standby
      {{- end }}
      {{- if hasKey $mirror "keepSuspect" }}
      - --keep-suspect={{ $mirror.keepSuspect }}
      {{- end }}
      {{- if $mirror.allowRemoval }}
      - --allow-removal
      {{- end }}
      {{- end }}
      {{- if $remote.credentialsSecret }}
      - --remote-credentials=/etc/quorate/remote-credentials/credentials.json
      {{- end }}
      {{- if $remote.tls }}
      - --remote-tls
      {{- end }}
      {{- if $remote.caSecret }}
      - --remote-ca=/etc/quorate/remote-ca/ca.crt
      {{- end }}
      {{- if $remote.certSecret }}
      - --remote-cert=/etc/quorate/remote-cert/tls.crt
      - --remote-key=/etc/quorate/remote-cert/tls.key
      {{- end }}
      {{- if $remote.tokenSecret }}
      - --remote-token-file=/etc/quorate/remote/token
      {{- end }}
      - {{ index . 2 | quote }}
{{- end -}}

{{- range $name, $mirror := .Values.mirrors }}
{{- $own := dict "quorate.io/mirror" $name }}
{{- $replicas := $mirror.replicas | default 1 | int }}
{{- $pod := include "quorate.podMetadata" (list $ "mirror") | fromYaml }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quorate.metadata" (list $ (include "quorate.mirrorSuffix" (list $ $name)) "mirror") | nindent 2 }}
spec:
  replicas: {{ if or $mirror.remove (include "quorate.stopped" $) }}0{{ else }}{{ $replicas }}{{ end }}
  {{- if gt $replicas 1 }}
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  {{- else }}
  strategy: {type: Recreate}
  {{- end }}
  selector:
    matchLabels: {{ merge (include "quorate.labels" (list $ "mirror") | fromYaml) $own | toJson }}
  template:
    metadata: {{ set $pod "labels" (merge (dict) $own $pod.labels) | toJson }}
    spec:
      {{- if gt $replicas 1 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ $own | toJson }}
      {{- end }}
      {{- include "quorate.mirrorPod" (list $ $name (printf "--listen=%s:7391" $.Values.listenAddress)) | nindent 6 }}
          ports:
            - {name: http, containerPort: 7391}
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
{{- if $mirror.remove }}
---
{{- /* The name of a Job has no room for that of the mirror. */}}
{{- $suffix := print "-remove-" (sha256sum $name | trunc 8) }}
{{ include "quorate.cleanupJob" (list $ $suffix (include "quorate.mirrorPod" (list $ $name "--remove"))) }}
{{- end }}
{{- end }}
{{- if .Values.mirrors }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "-mirrors" "mirror") | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- include "quorate.labels" (list . "mirror") | nindent 4 }}
  # The alerts need the metrics of a mirror that is not ready.
  publishNotReadyAddresses: true
  ports:
    - {name: http, port: 7391, targetPort: http}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "quorate.metadata" (list . "-mirrors" "monitoring") | nindent 2 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "quorate.labels" (list . "mirror") | nindent 6 }}
  endpoints:
    - port: http
      interval: {{ .Values.serviceMonitor.interval }}
      # Keeps the mirrored namespace in the label `namespace`.
      honorLabels: true
      relabelings:
        # The alerts would count the target of a job that begins with `quorate` as a member.
        - {action: replace, targetLabel: job, replacement: mirror-{{ include "quorate.prometheusJob" . }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_label_quorate_io_mirror]}
{{- end }}
{{- end }}
