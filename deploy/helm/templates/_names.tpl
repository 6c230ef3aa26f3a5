{{- define "quorate.instance" -}}
{{ .Values.instance | default .Release.Name }}
{{- end }}

{{/*
The name of the StatefulSet, and the prefix of all other names. It is a valid name of a Service, and leaves room for the
longest suffix, that of a Job. A hash keeps releases apart whose names had to be changed.
*/}}
{{- define "quorate.name" -}}
{{- $instance := include "quorate.instance" . -}}
{{- $name := ternary $instance (print "quorate-" $instance) (hasPrefix "quorate" $instance) -}}
{{- if or (gt (len $name) 47) (contains "." $name) -}}
{{- $name = printf "%s-%s" ($name | replace "." "-" | trunc 38) (sha256sum $name | trunc 8) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{/* The domain of the members. It lacks the domain of the cluster, which the search list of each pod adds. */}}
{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}-members.$(POD_NAMESPACE).svc
{{- end }}

{{/* The variable that the domain needs. Kustomize can change the namespace after the rendering. */}}
{{- define "quorate.namespaceVariable" -}}
{name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
{{- end }}

{{/*
The peer addresses at the start of a container that has the variables of the ConfigMap `-members`. Kubernetes would not
expand the namespace in a list from there. So this list has seven entries, and repeats addresses in a smaller cluster.
*/}}
{{- define "quorate.currentPeers" -}}
{{- range $entry := until 7 -}}
{{ if $entry }},{{ end }}{{ include "quorate.name" $ }}-$(ORDINAL_{{ $entry }}).{{ include "quorate.domain" $ }}:7400
{{- end -}}
{{- end }}

{{/* Takes the root, a number of members and a port. Returns their addresses, separated by commas. */}}
{{- define "quorate.addresses" -}}
{{- $root := index . 0 -}}
{{- $port := index . 2 -}}
{{- range $ordinal := until (int (index . 1)) -}}
{{ if $ordinal }},{{ end }}{{ include "quorate.name" $root }}-{{ $ordinal }}.{{ include "quorate.domain" $root }}:{{ $port }}
{{- end -}}
{{- end }}

{{/* Takes the root and a component. The labels also select its pods, so they never change. */}}
{{- define "quorate.labels" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ include "quorate.instance" (index . 0) | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{/* Takes the root, a suffix of the name, and a component. */}}
{{- define "quorate.metadata" -}}
{{- $root := index . 0 -}}
name: {{ include "quorate.name" $root }}{{ index . 1 }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "quorate.labels" (list $root (index . 2)) | nindent 2 }}
{{- end }}

{{/* Not empty if the members and the backups are stopped. */}}
{{- define "quorate.stopped" -}}
{{ if or .Values.stopped .Values.restore.snapshot }}true{{ end }}
{{- end }}

{{/* Takes the root and the name of a mirror. Returns the suffix of its Deployment, with a hash if it is too long. */}}
{{- define "quorate.mirrorSuffix" -}}
{{- $name := index . 1 -}}
{{- $isLong := gt (len (print (include "quorate.name" (index . 0)) "-mirror-" $name)) 63 -}}
-mirror-{{ ternary (sha256sum $name | trunc 8) $name $isLong }}
{{- end }}

{{- define "quorate.backupClaim" -}}
{{ .Values.backup.existingClaim | default (print (include "quorate.name" .) "-backup") }}
{{- end }}

{{/* The job in Prometheus. The alerts and the dashboard expect a name that begins with `quorate`. */}}
{{- define "quorate.prometheusJob" -}}
{{ include "quorate.name" . }}.{{ .Release.Namespace }}
{{- end }}
