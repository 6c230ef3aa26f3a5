{{- include "quorate.defaults" . -}}
{{- /*
A Job creates the cluster secret, because a template would generate another one whenever it is rendered without Helm's
state. No manifest contains that Secret and it has no owner, so it outlasts the release, as the volumes do.
*/ -}}
{{- define "quorate.secretJob" -}}
podFailurePolicy:
  rules:
    # The user has to choose.
    - {action: FailJob, onExitCodes: {operator: In, values: [2]}}
template:
  metadata:
    {{- include "quorate.podMetadata" (list . "hook") | nindent 4 }}
  spec:
    {{- include "quorate.podWithAccount" (list . "-secret") | nindent 4 }}
    restartPolicy: Never
    containers:
      - name: secret
        {{- include "quorate.step" . | nindent 8 }}
        args:
          - secret
          - --namespace=$(POD_NAMESPACE)
          - --members={{ include "quorate.name" . }}
          {{- if not .Values.clusterSecret }}
          - --create={{ include "quorate.clusterSecret" . }}
          {{- end }}
          {{- if .Values.insecure }}
          - --insecure
          {{- end }}
{{- end -}}

{{- /* The account is a hook too, because the Job runs before all other objects exist. */ -}}
{{- define "quorate.secretAccountMetadata" -}}
{{ include "quorate.metadata" (list . "-secret" "hook") }}
  quorate.io/phase: before
annotations:
  helm.sh/hook: pre-install,pre-upgrade
  helm.sh/hook-weight: "-2"
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end -}}

{{ if include "quorate.clusterSecret" . -}}
{{- $name := include "quorate.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quorate.secretAccountMetadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "quorate.secretAccountMetadata" . | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [pods], resourceNames: [{{ $name }}-0], verbs: [get]}
  {{- if not .Values.clusterSecret }}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-members, {{ $name }}-created], verbs: [get]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: [data-{{ $name }}-0], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ include "quorate.clusterSecret" . }}], verbs: [get, create, patch]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "quorate.secretAccountMetadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-secret}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-secret, namespace: {{ quote .Release.Namespace }}}
---
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "-1" "helm.sh/hook-output-log-policy" "hook-failed" }}
{{ include "quorate.job" (list . "-secret" $hook (include "quorate.secretJob" .)) }}
{{- end }}
