{{- include "quorate.defaults" . -}}
{{- /*
Helm repeats stored hooks in a rollback, and other tools run them at each deployment or as ordinary Jobs. So the Jobs
read the current numbers from ConfigMaps when they run. They need no quorum unless the cluster is new or shrinks.

Nodes without data must create a cluster at first, and never after the loss of all volumes. So a Job records the cluster
in a ConfigMap that no manifest contains: a rendered one would be reset or pruned. A shrink demotes first, and removes
only members that have stopped, because a removed member would join again as a voter just before its pod ends.
*/ -}}

{{- /* Argo CD runs this Job before the first deployment too, so it requires no other object. */ -}}
{{- define "quorate.shrinkJob" -}}
{{- $secrets := include "quorate.adminSecrets" . | fromJson -}}
{{- $kept := include "quorate.addresses" (list . .Values.replicas 7400) -}}
# The Job ends before Helm's default timeout, so that it demotes no member after a failed upgrade.
activeDeadlineSeconds: 270
backoffLimit: 1
template:
  metadata:
    {{- include "quorate.podMetadata" (list . "hook") | nindent 4 }}
  spec:
    {{- include "quorate.pod" . | nindent 4 }}
    restartPolicy: Never
    containers:
      {{- /* A failed upgrade may have lowered REPLICAS already. */}}
      - {{ include "quorate.keep" (list . $kept "--demote" (print "--among=" $kept)
          "--if-fewer-than=$(REPLICAS)" "--if-fewer-than=$(COMPLETED_REPLICAS)") | indent 8 | trim }}
    volumes:
      {{- range include "quorate.secretVolumes" $secrets | fromYamlArray }}
      - {{ merge . (dict "secret" (dict "optional" true)) | toJson }}
      {{- end }}
{{- end -}}

{{- /* Takes the root, a component, a flag of `member keep`, and further entries of the record. */ -}}
{{- define "quorate.recordJob" -}}
{{- $root := first . -}}
{{- $isHook := eq (index . 1) "hook" -}}
{{- $secrets := include "quorate.adminSecrets" $root | fromJson -}}
{{- $keep := list $root (include "quorate.currentPeers" $root) (index . 2) "--if-fewer-than=$(CONFIRMED_REPLICAS)" -}}
{{- /* The other Job outlasts any wait for nodes, volumes or Secrets. */ -}}
backoffLimit: {{ ternary 6 100000 $isHook }}
template:
  metadata:
    {{- include "quorate.podMetadata" (slice . 0 2) | nindent 4 }}
  spec:
    {{- include "quorate.podWithAccount" (list $root "-record") | nindent 4 }}
    restartPolicy: {{ ternary "Never" "OnFailure" $isHook }}
    initContainers:
      - {{ include "quorate.keep" $keep | indent 8 | trim }}
    containers:
      - {{ include "quorate.record" (prepend (slice . 3) $root) | indent 8 | trim }}
    volumes:
      {{- include "quorate.secretVolumes" $secrets | indent 6 }}
{{- end -}}

{{ if not .Values.sync.only -}}
{{- $name := include "quorate.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quorate.metadata" (list . "-record" "record") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "quorate.metadata" (list . "-record" "record") | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-members], verbs: [get]}
  # Some clusters require `delete` for setting an owner.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-created], verbs: [create, patch, delete]}
  {{- if include "quorate.clusterSecret" . }}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ include "quorate.credentialsSecret" . }}], verbs: [get, create, patch]}
  {{- end }}
  {{- if .Values.restore.snapshot }}
  - {apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: [data-{{ $name }}-0], verbs: [create, patch]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "quorate.metadata" (list . "-record" "record") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-record}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-record, namespace: {{ quote .Release.Namespace }}}
---
# Demotes members before their pods are deleted. A removed member would join as a voter if it restarted.
{{ include "quorate.job" (list . "-shrink" (dict "helm.sh/hook" "pre-upgrade,pre-rollback") (include "quorate.shrinkJob" .)) }}
{{- if not (include "quorate.stopped" .) }}
---
# Records a new cluster. It is no hook, because tools skip hooks while any pod of the release is not ready.
{{ include "quorate.job" (list . "-record" dict (include "quorate.recordJob" (list . "record" "--dry-run"))) }}
---
# Waits until a new cluster is complete. Removes the members whose pods have ended, or undoes an interrupted shrink.
{{- $among := print "--among=" (include "quorate.addresses" (list . 7 7400)) }}
{{- $spec := include "quorate.recordJob" (list . "hook" $among "CONFIRMED_REPLICAS=$(REPLICAS)" "COMPLETED_REPLICAS=$(REPLICAS)") }}
{{- $hook := dict "helm.sh/hook" "post-install,post-upgrade,post-rollback" "helm.sh/hook-weight" "-1" }}
{{ include "quorate.job" (list . "-confirm" $hook $spec) }}
{{- end }}
{{- end }}
