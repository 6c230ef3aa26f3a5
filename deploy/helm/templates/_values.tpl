{{/*
Gives empty sections of the values their defaults, which Helm drops. Every template begins with this, because their order
is not defined.
*/}}
{{- define "quorate.defaults" -}}
{{- $defaults := .Files.Get "defaults.yaml" | fromYaml -}}
{{- $_ := required "the chart lacks defaults.yaml" $defaults.replicas -}}
{{- include "quorate.fill" (list .Values $defaults) -}}
{{- if .Values.sync.only }}{{ $_ := set .Values.backup "enabled" false }}{{ end -}}
{{- end }}

{{/* Takes a section and its defaults. In the sections that go to Kubernetes as they are, null removes a default. */}}
{{- define "quorate.fill" -}}
{{- $section := index . 0 -}}
{{- $defaults := index . 1 -}}
{{- range $key := without (keys $section $defaults | uniq) "global" "resources" "toolResources" "podSecurityContext" -}}
{{- $value := index $section $key -}}
{{- if kindIs "map" $value -}}
{{- include "quorate.fill" (list $value (get $defaults $key | default dict)) -}}
{{- else if and (kindIs "invalid" $value) (hasKey $defaults $key) -}}
{{- $_ := set $section $key (get $defaults $key) -}}
{{- else if kindIs "invalid" $value -}}
{{- $_ := unset $section $key -}}
{{- end -}}
{{- end -}}
{{- end }}
