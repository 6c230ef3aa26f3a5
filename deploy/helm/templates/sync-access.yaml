{{- include "quorate.defaults" . -}}
{{- if .Values.sync.enabled }}
{{- $sync := .Values.sync }}
{{- $slices := dict "apiGroups" (list "discovery.k8s.io") "resources" (list "endpointslices") }}
{{- $read := dict "verbs" (list "list" "watch") }}
{{- $patch := dict "verbs" (list "list" "watch" "create" "patch" "delete") }}
{{- $update := dict "verbs" (list "list" "watch" "create" "update" "delete") }}
{{- $import := list (merge (dict) $slices $read) (merge (dict "apiGroups" (list "") "resources" (list "pods" "services")) $read) }}
{{- $export := list (merge (dict) $slices $update) (merge (dict "apiGroups" (list "") "resources" (list "services")) $patch) }}
{{- if eq $sync.exportAs "service-entry" }}
{{- $export = list (merge (dict "apiGroups" (list "networking.istio.io") "resources" (list "serviceentries")) $patch) }}
{{- end }}

{{- /*
The rules of each namespace. The empty name stands for the whole cluster, where the sync reads only the UID of
kube-system, which identifies the cluster.
*/}}
{{- $identity := dict "apiGroups" (list "") "resources" (list "namespaces") "resourceNames" (list "kube-system") "verbs" (list "get") }}
{{- $roles := dict "" (list $identity) }}
{{- range $sync.import }}
{{- $_ := set $roles . $import }}
{{- end }}
{{- range $sync.export }}
{{- $namespace := splitList "/" . | first }}
{{- $_ := set $roles $namespace (concat (get $roles $namespace | default list) $export | uniq) }}
{{- end -}}

apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quorate.metadata" (list . "-sync" "sync") | nindent 2 }}
{{- $account := print (include "quorate.name" .) "-sync" }}
{{- /* Releases in different namespaces can have the same name. */}}
{{- $name := print $account "." .Release.Namespace }}
{{- range $namespace, $rules := $roles }}
{{- $kind := ternary "ClusterRole" "Role" (empty $namespace) }}
{{- $metadata := dict "name" $name "labels" (include "quorate.labels" (list $ "sync") | fromYaml) }}
{{- if $namespace }}{{ $_ := set $metadata "namespace" $namespace }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  {{- toYaml $metadata | nindent 2 }}
rules:
  {{- toYaml $rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
{{- end }}
