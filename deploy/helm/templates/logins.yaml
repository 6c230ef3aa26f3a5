{{- include "quorate.defaults" . -}}
{{- define "quorate.issuerFile" -}}
source = "chart"

[issuers.kubernetes]
kubernetes = true
audience = "quorate"
bindings = [{ rules = {{ toJson .Values.logins.rules }} }]
{{- end -}}

{{- define "quorate.loginsJob" -}}
{{- $secrets := include "quorate.adminSecrets" . | fromJson -}}
{{- $metadata := include "quorate.podMetadata" (list . "logins") | fromYaml -}}
# Several hours, with the delays of the kubelet.
backoffLimit: 50
template:
  {{- /* The file is part of the pod, so that other rules result in another Job. */}}
  metadata: {{ merge (dict "annotations" (dict "quorate.io/issuer" (include "quorate.issuerFile" .))) $metadata | toJson }}
  spec:
    {{- include "quorate.pod" . | nindent 4 }}
    restartPolicy: OnFailure
    containers:
      {{- $container := include "quorate.client" (list . $secrets) | fromYaml }}
      {{- $mounts := append ($container.volumeMounts | default list) (dict "name" "issuer" "mountPath" "/etc/quorate/issuer") }}
      {{- $args := list "apply" "/etc/quorate/issuer" "--timeout" "60s" }}
      - {{ merge (dict "name" "apply" "args" $args "volumeMounts" $mounts) $container | toJson }}
    volumes:
      - name: issuer
        downwardAPI:
          items:
            - path: issuer.toml
              fieldRef: {fieldPath: "metadata.annotations['quorate.io/issuer']"}
      {{- include "quorate.secretVolumes" $secrets | indent 6 }}
{{- end -}}

{{- if and .Values.logins.enabled (not .Values.sync.only) }}
# Every service account may read the public keys of the API server, so this one needs no role.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quorate.metadata" (list . "-member" "member") | nindent 2 }}
{{- if not (include "quorate.stopped" .) }}
---
# Defines the issuer in Quorate. It is not a hook, which would fail each upgrade without a quorum.
{{ include "quorate.job" (list . "-logins" dict (include "quorate.loginsJob" .)) }}
{{- end }}
{{- end }}
