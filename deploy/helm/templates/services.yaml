{{- include "quorate.defaults" . -}}
{{- /* Takes the root, a suffix of the name, and `service` of the values. The caller continues the spec. */ -}}
{{- define "quorate.service" -}}
{{- $root := index . 0 -}}
{{- $service := index . 2 -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list $root (index . 1) (index . 1 | trimPrefix "-" | default "client")) | nindent 2 }}
  {{- with $service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- with $service.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  selector:
    {{- include "quorate.labels" (list $root "member") | nindent 4 }}
{{- end -}}

{{ if not .Values.sync.only -}}
{{ include "quorate.service" (list . "" .Values.service) }}
  ports:
    - {name: client, port: 7300, targetPort: client}
    {{- if .Values.consul.enabled }}
    - {name: consul, port: 8500, targetPort: consul}
    {{- end }}
    {{- if .Values.eureka.enabled }}
    - {name: eureka, port: 8761, targetPort: eureka}
    {{- end }}
---
{{ include "quorate.service" (list . "-members" (dict "type" "ClusterIP" "clusterIP" "None")) }}
  # Members have to find each other before they can become ready.
  publishNotReadyAddresses: true
  ports:
    - {name: client, port: 7300, targetPort: client}
    - {name: peer, port: 7400, targetPort: peer}
{{- if .Values.dns.enabled }}
---
{{ include "quorate.service" (list . "-dns" .Values.dns.service) }}
  # Members answer from their last state without a quorum.
  publishNotReadyAddresses: {{ .Values.dns.includeUnready }}
  ports:
    - {name: dns, port: 53, targetPort: dns, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: dns-tcp, protocol: TCP}
{{- end }}
{{- if .Values.xds.enabled }}
---
{{ include "quorate.service" (list . "-xds" .Values.xds.service) }}
  # Members serve their last state without a quorum.
  publishNotReadyAddresses: {{ .Values.xds.includeUnready }}
  ports:
    - {name: grpc-xds, port: 7300, targetPort: client}
{{- end }}
{{- end }}
