{{/*
Takes the root, a suffix of the name, annotations, and the text of a spec. Returns a Job.

A Job cannot be changed, and `kubectl apply` treats hooks as ordinary objects, so the name has a hash of the spec. Only
Helm itself renders later revisions. It replaces a hook of the same name, which ends that of an interrupted attempt.
*/}}
{{- define "quorate.job" -}}
{{- $root := index . 0 -}}
{{- $suffix := index . 1 -}}
{{- $annotations := index . 2 -}}
{{- $spec := index . 3 -}}
{{- $isHook := hasKey $annotations "helm.sh/hook" -}}
{{- $component := ternary "hook" (trimPrefix "-" $suffix) $isHook -}}
{{- if not (and $isHook (gt $root.Release.Revision 1)) -}}
{{- $hash := print $root.Release.Revision $spec | sha256sum | trunc 8 -}}
{{- $suffix = printf "%s-%s" (regexFind "-[a-z]+" $suffix) $hash | trunc 16 -}}
{{- end -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list $root $suffix $component) | nindent 2 }}
    {{- if hasPrefix "pre-" (get $annotations "helm.sh/hook") }}
    quorate.io/phase: before
    {{- end }}
  annotations:
    # For changes after the rendering, such as another image.
    kustomize.toolkit.fluxcd.io/force: enabled
    {{- if $isHook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- toYaml $annotations | nindent 4 }}
    {{- else }}
    argocd.argoproj.io/sync-options: Force=true,Replace=true
    {{- end }}
spec:
  {{- if $isHook }}
  ttlSecondsAfterFinished: 86400
  {{- end }}
  {{- $spec | nindent 2 }}
{{- end }}

{{/* The fields of a container that runs a step of the chart in Kubernetes. The caller adds `args`. */}}
{{- define "quorate.step" -}}
{{ include "quorate.container" . }}
resources: {{ toJson .Values.toolResources }}
command: [quorate-kubernetes]
env:
  - {{ include "quorate.namespaceVariable" . }}
{{- end }}

{{/* Takes the root and arguments. Returns a container that runs `member keep` with the current variables. */}}
{{- define "quorate.keep" -}}
{{- $root := first . -}}
{{- $name := include "quorate.name" $root -}}
{{- $secrets := include "quorate.adminSecrets" $root | fromJson -}}
name: keep
args: {{ concat (list "member" "keep" "--timeout=30s") (rest .) | toJson }}
envFrom:
  - configMapRef: {name: {{ $name }}-members, optional: {{ has "--demote" (rest .) }}}
  - configMapRef: {name: {{ $name }}-created, optional: true}
{{ include "quorate.client" (list $root $secrets) }}
{{- end }}

{{/*
Takes the root and further entries. Returns a container that records that the cluster exists. From then on members only
join, and create no empty cluster even if all volumes are lost.
*/}}
{{- define "quorate.record" -}}
{{- $root := first . -}}
{{- $name := include "quorate.name" $root -}}
name: record
{{ include "quorate.step" $root }}
args:
  - record
  - --namespace=$(POD_NAMESPACE)
  - --name={{ $name }}-created
  - --owner={{ $name }}-members
  {{- /* A node refuses a list that contains only its own address. */}}
  - JOIN={{ include "quorate.addresses" (list $root (max 2 $root.Values.replicas) 7400) }}
  {{- range rest . }}
  - {{ . }}
  {{- end }}
envFrom:
  - configMapRef: {name: {{ $name }}-members}
{{- end }}

{{/* Takes the root, a suffix of the name, and the spec of a pod that removes what a Deployment has written. */}}
{{- define "quorate.cleanupJob" -}}
{{- $root := first . -}}
{{- $pod := set (last . | fromYaml) "restartPolicy" "Never" -}}
{{- $template := dict "metadata" (include "quorate.podMetadata" (list $root "hook") | fromYaml) "spec" $pod -}}
{{- /* The Job ends before Helm's default timeout, so that it removes nothing after a failed upgrade. */ -}}
{{- $spec := dict "activeDeadlineSeconds" 270 "backoffLimit" 2 "template" $template -}}
# As a hook, it runs after the Deployment has lost its pod, and a rollback does not repeat it.
{{ include "quorate.job" (list $root (index . 1) (dict "helm.sh/hook" "post-install,post-upgrade") (toYaml $spec)) }}
{{- end }}
