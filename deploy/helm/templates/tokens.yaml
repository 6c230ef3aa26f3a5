{{- include "quorate.defaults" . -}}
{{- /* Takes the root, the commands, and a map of Secrets. */ -}}
{{- define "quorate.tokensJob" -}}
{{- $root := index . 0 -}}
{{- $steps := index . 1 -}}
{{- $secrets := index . 2 -}}
# Several hours, with the delays of the kubelet.
backoffLimit: 50
template:
  metadata:
    {{- include "quorate.podMetadata" (list $root "tokens") | nindent 4 }}
  spec:
    {{- include "quorate.pod" $root | nindent 4 }}
    restartPolicy: OnFailure
    {{- /* The image has no shell, so each command is a container. */}}
    {{- range $field, $containers := dict "initContainers" (initial $steps) "containers" (list (last $steps)) }}
    {{ $field }}:
      {{- range $containers }}
      - name: {{ .name }}
        args: {{ concat .args (list "--timeout" "60s") | toJson }}
        {{- include "quorate.client" (list $root $secrets) | nindent 8 }}
      {{- end }}
    {{- end }}
    volumes:
      {{- include "quorate.secretVolumes" $secrets | indent 6 }}
{{- end -}}

{{- /* Takes the root and the users whose tokens it generates. */ -}}
{{- define "quorate.credentialsJob" -}}
{{- $root := first . -}}
{{- $secrets := include "quorate.adminSecrets" $root | fromJson -}}
backoffLimit: 50
template:
  metadata:
    {{- include "quorate.podMetadata" (list $root "issue") | nindent 4 }}
  spec:
    {{- include "quorate.podWithAccount" (list $root "-record") | nindent 4 }}
    restartPolicy: OnFailure
    containers:
      - name: credentials
        {{- include "quorate.step" $root | nindent 8 }}
        args:
          - credentials
          - --namespace=$(POD_NAMESPACE)
          - --name={{ include "quorate.credentialsSecret" $root }}
          - --secret-file=/etc/quorate/cluster-secret/quorate.secret
          - --endpoint={{ include "quorate.name" $root }}.$(POD_NAMESPACE).svc:7300
          {{- range last . }}
          - {{ . }}
          {{- end }}
        volumeMounts:
          {{- include "quorate.secretMounts" $secrets | indent 10 }}
    volumes:
      {{- include "quorate.secretVolumes" $secrets | indent 6 }}
{{- end -}}

{{- $rules := dict
    "dns" .Values.dns.rules
    "consul" .Values.consul.rules
    "eureka" .Values.eureka.rules
    "backup" (list "cluster-read" "read */*" "key-read */*")
    "metrics" (list "cluster-read" "read */*") }}
{{- $options := dict "dns" .Values.dns "consul" .Values.consul "eureka" .Values.eureka
    "backup" .Values.backup "metrics" .Values.serviceMonitor }}
{{- $secrets := include "quorate.adminSecrets" . | fromJson }}
{{- $generated := list }}
{{- $steps := list }}
{{- with .Values.sync }}
{{- $needed := list (print "key-write default/quorate-kubernetes/" .clusterName) }}
{{- range .import }}{{ $needed = append $needed (printf "register %s/*" .) }}{{ end }}
{{- range .export }}{{ $needed = append $needed (print "read " .) }}{{ end }}
{{- if .export }}{{ $needed = append $needed "cluster-read" }}{{ end }}
{{- $_ := set $rules "sync" (uniq $needed) }}
{{- if not .only }}{{ $_ := set $options "sync" . }}{{ end }}
{{- end }}
{{- range $name, $mirror := .Values.mirrors }}
{{- $user := print "mirror-" $name }}
{{- $right := ternary (print "mirror " $name) "read" (hasKey $mirror "from") }}
{{- $needed := list }}
{{- range $mirror.namespaces | default (list "default") }}{{ $needed = append $needed (printf "%s %s/*" $right .) }}{{ end }}
{{- if eq $right "read" }}{{ $needed = append $needed "cluster-read" }}{{ end }}
{{- $_ := set $rules $user $needed }}
{{- $_ := set $options $user (dict "enabled" true "tokenSecret" $mirror.tokenSecret) }}
{{- end }}
{{- range $user, $option := $options }}
{{- /* A token for clients that send none opens a port to everyone, so it is never generated. */}}
{{- $token := ternary $option.tokenSecret (include "quorate.token" (list $ $user $option.tokenSecret)) (has $user (list "consul" "eureka")) }}
{{- if and $option.enabled $token }}
{{- $role := print "chart-" $user }}
{{- $_ := set $secrets $user $token }}
{{- if not $option.tokenSecret }}{{ $generated = append $generated $user }}{{ end }}
{{- $set := concat (list "role" "set" $role) (get $rules $user) }}
{{- $steps = append $steps (dict "name" (print $user "-role") "args" $set) }}
{{- $create := list "token" "create" "--role" $role "--from-file" (printf "/etc/quorate/%s/token" $user) }}
{{- $steps = append $steps (dict "name" (print $user "-token") "args" $create) }}
{{- end }}
{{- end }}
{{- if and $steps (not (include "quorate.stopped" .)) }}
{{- if include "quorate.clusterSecret" . }}
# Writes the current CAs, and generates the tokens that are missing.
{{ include "quorate.job" (list . "-issue" dict (include "quorate.credentialsJob" (list . $generated))) }}
---
{{- end }}
# Stores the tokens of the Secrets in Quorate. It is not a hook, which would fail each upgrade without a quorum.
{{ include "quorate.job" (list . "-tokens" dict (include "quorate.tokensJob" (list . $steps $secrets))) }}
{{- end }}
