{{/* Takes the root and a component. Returns the metadata of a pod that is not a member. */}}
{{- define "quorate.podMetadata" -}}
{{- $values := (index . 0).Values -}}
labels:
  {{- merge (include "quorate.labels" . | fromYaml) (default dict $values.podLabels) | toYaml | nindent 2 }}
{{- with $values.podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "quorate.pod" -}}
automountServiceAccountToken: false
# Kubernetes would set variables such as QUORATE_DNS_PORT for each Service.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes the root and a suffix of the name of a service account. Returns the same fields with its credentials. */}}
{{- define "quorate.podWithAccount" -}}
{{ set (include "quorate.pod" (first .) | fromYaml) "automountServiceAccountToken" true | toYaml }}
serviceAccountName: {{ include "quorate.name" (first .) }}{{ last . }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "quorate.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Takes a map from names of volumes to Secrets, which may be empty. Returns items of `volumes`. */}}
{{- define "quorate.secretVolumes" -}}
{{- range $volume, $secret := . }}
{{- if $secret }}
- name: {{ $volume }}
  secret:
    secretName: {{ quote $secret }}
    defaultMode: 288 # 0440
    {{- if has $volume (list "ca" "remote-ca") }}
    items: [{key: ca.crt, path: ca.crt}]
    {{- else if eq $volume "remote-cert" }}
    items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
    {{- else if has $volume (list "tls" "peer-tls") }}
    items: [{key: ca.crt, path: ca.crt}, {key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
    {{- else }}
    items: [{key: token, path: token}]
    {{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes the same map. Returns items of `volumeMounts`. */}}
{{- define "quorate.secretMounts" -}}
{{- range $volume, $secret := . }}
{{- if $secret }}
- {name: {{ $volume }}, mountPath: /etc/quorate/{{ $volume }}, readOnly: true}
{{- end }}
{{- end }}
{{- end }}

{{/*
Takes the root and a map of Secrets with the volumes `ca` and `client`. Returns the fields of a container that runs a
client command. The list `volumeMounts` comes last, so that the caller can add items.
*/}}
{{- define "quorate.client" -}}
{{- $root := index . 0 -}}
{{- $secrets := index . 1 -}}
{{ include "quorate.container" $root }}
resources: {{ toJson $root.Values.toolResources }}
env:
  - {{ include "quorate.namespaceVariable" $root }}
  - {name: QUORATE_ENDPOINTS, value: {{ include "quorate.addresses" (list $root $root.Values.replicas 7300) | quote }}}
  {{- if $secrets.ca }}
  - {name: QUORATE_TLS_CA_FILE, value: /etc/quorate/ca/ca.crt}
  {{- end }}
  {{- if $secrets.client }}
  - {name: QUORATE_TOKEN_FILE, value: /etc/quorate/client/token}
  {{- end }}
volumeMounts:
  {{- include "quorate.secretMounts" $secrets | indent 2 }}
{{- end }}

{{/* Takes `storage` of the values. Returns the spec of a claim. */}}
{{- define "quorate.claim" -}}
accessModes: [ReadWriteOnce]
resources:
  requests: {storage: {{ .size }}}
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* The annotations of a claim that stays when it is no longer rendered. */}}
{{- define "quorate.retained" -}}
helm.sh/resource-policy: keep
argocd.argoproj.io/sync-options: Prune=false,Delete=false
argocd.argoproj.io/compare-options: IgnoreExtraneous
kustomize.toolkit.fluxcd.io/prune: disabled
{{- end }}
