{{/*
The name of the StatefulSet, and the prefix of all other names. It is a valid name of a Service, and leaves room for the
longest suffix, that of the token Job. A hash keeps releases apart whose names had to be changed.
*/}}
{{- define "quorate.name" -}}
{{- $name := ternary .Release.Name (print "quorate-" .Release.Name) (hasPrefix "quorate" .Release.Name) -}}
{{- if or (gt (len $name) 47) (contains "." $name) -}}
{{- $name = printf "%s-%s" ($name | replace "." "-" | trunc 38) (sha256sum $name | trunc 8) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{/* The domain of the members. It lacks the domain of the cluster, which the search list of each pod adds. */}}
{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}-members.{{ .Release.Namespace }}.svc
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
app.kubernetes.io/instance: {{ (index . 0).Release.Name | quote }}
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
