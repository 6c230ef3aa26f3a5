{{/* The Secret with the cluster secret. Empty if the release has no members, or access.adminSecret replaces it. */}}
{{- define "quorate.clusterSecret" -}}
{{- if not (or .Values.access.adminSecret .Values.sync.only) -}}
{{ .Values.clusterSecret | default (print (include "quorate.name" .) "-cluster-secret") }}
{{- end -}}
{{- end }}

{{/* The Secret with the CAs and the tokens for the pods of the chart. A Job writes it: see tokens.yaml. */}}
{{- define "quorate.credentialsSecret" -}}
{{ include "quorate.name" . }}-chart-credentials
{{- end }}

{{/* Takes the root, a user such as `dns`, and its `tokenSecret`. Returns SECRET or SECRET/KEY, if it has a token. */}}
{{- define "quorate.token" -}}
{{- $root := first . -}}
{{- if last . -}}
{{ last . }}
{{- else if include "quorate.clusterSecret" $root -}}
{{ include "quorate.credentialsSecret" $root }}/{{ index . 1 }}.token
{{- end -}}
{{- end }}

{{/* Returns the map of Secrets for a container that acts as the administrator, as JSON. */}}
{{- define "quorate.adminSecrets" -}}
{{- with include "quorate.clusterSecret" . -}}
{{ dict "cluster-secret" . | toJson }}
{{- else -}}
{{ dict "ca" .Values.tls.serverSecret "client" .Values.access.adminSecret | toJson }}
{{- end -}}
{{- end }}

{{/* Takes the root, a user and its `tokenSecret`. Returns the same map for a container with only the rules of that user. */}}
{{- define "quorate.userSecrets" -}}
{{- $root := first . -}}
{{- $generated := and (include "quorate.clusterSecret" $root) (include "quorate.credentialsSecret" $root) -}}
{{- if and $generated (not (last .)) -}}
{{ dict "credentials" (printf "%s/%s.json" $generated (index . 1)) | toJson }}
{{- else -}}
{{ dict "ca" ($root.Values.tls.serverSecret | default $generated) "client" (last .) | toJson }}
{{- end -}}
{{- end }}

{{/* Takes a map of Secrets. Returns the items of `env` by which a client finds their files. */}}
{{- define "quorate.secretVariables" -}}
{{- if get . "cluster-secret" }}
- {name: QUORATE_SECRET_FILE, value: /etc/quorate/cluster-secret/quorate.secret}
{{- end }}
{{- if .credentials }}
- {name: QUORATE_CREDENTIALS, value: /etc/quorate/credentials/credentials.json}
{{- end }}
{{- if .ca }}
- {name: QUORATE_TLS_CA_FILE, value: /etc/quorate/ca/ca.crt}
{{- end }}
{{- if .client }}
- {name: QUORATE_TOKEN_FILE, value: /etc/quorate/client/token}
{{- end }}
{{- end }}

{{/*
Returns further names for the certificates of the members. They do not depend on the options, whose change would
restart the members.
*/}}
{{- define "quorate.tlsNames" -}}
{{- $names := list -}}
{{- range $suffix := list "" "-xds" -}}
{{- range $domain := list "" ".$(POD_NAMESPACE)" ".$(POD_NAMESPACE).svc" ".$(POD_NAMESPACE).svc.cluster.local" -}}
{{- $names = append $names (print (include "quorate.name" $) $suffix $domain) -}}
{{- end -}}
{{- end -}}
{{ concat $names (.Values.settings.tls_names | default list) | join "," }}
{{- end }}
