{{- include "quorate.defaults" . -}}
{{- /* Policies add up, so this one would lift those that protect an open cluster. */ -}}
{{- if and .Values.networkPolicy.enabled (not .Values.insecure) (not .Values.sync.only) }}
{{- $members := dict "matchLabels" (include "quorate.labels" (list . "member") | fromYaml) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quorate.metadata" (list . "" "member") | nindent 2 }}
spec:
  podSelector: {{ toJson $members }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {{ toJson $members }}
      ports:
        - {port: 7400}
    # A policy closes all ports that it does not list.
    - ports:
        - {port: 7300}
        {{- if .Values.consul.enabled }}
        - {port: 7500}
        {{- end }}
        {{- if .Values.eureka.enabled }}
        - {port: 8761}
        {{- end }}
        {{- if .Values.dns.enabled }}
        - {port: 7600, protocol: UDP}
        - {port: 7600, protocol: TCP}
        {{- end }}
{{- end }}
