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

{{/*
Takes a map from names of volumes to Secrets, which may be empty. Returns items of `volumes`. The name of a volume
determines its files. SECRET/KEY takes the only file from another key.
*/}}
{{- define "quorate.secretVolumes" -}}
{{- $certificate := list "ca.crt" "tls.crt" "tls.key" }}
{{- $files := dict "cluster-secret" (list "quorate.secret") "tls" $certificate "peer-tls" $certificate
    "credentials" (list "credentials.json") "remote-credentials" (list "credentials.json")
    "ca" (list "ca.crt") "remote-ca" (list "ca.crt") "remote-cert" (rest $certificate) }}
{{- range $volume, $secret := . }}
{{- if $secret }}
{{- $source := split "/" $secret }}
- name: {{ $volume }}
  secret:
    secretName: {{ quote $source._0 }}
    defaultMode: 288 # 0440
    items:
      {{- range get $files $volume | default (list "token") }}
      - {key: {{ $source._1 | default . }}, path: {{ . }}}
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
Takes the root and a map of Secrets from _access.tpl. Returns the fields of a container that runs a client command.
The list `volumeMounts` comes last, so that the caller can add items.
*/}}
{{- define "quorate.client" -}}
{{- $root := index . 0 -}}
{{- $secrets := index . 1 -}}
{{ include "quorate.container" $root }}
resources: {{ toJson $root.Values.toolResources }}
env:
  - {{ include "quorate.namespaceVariable" $root }}
  - {name: QUORATE_ENDPOINTS, value: {{ include "quorate.addresses" (list $root $root.Values.replicas 7300) | quote }}}
  {{- include "quorate.secretVariables" $secrets | indent 2 }}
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
