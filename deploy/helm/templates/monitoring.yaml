{{- include "quorate.defaults" . -}}
{{- $job := include "quorate.prometheusJob" . }}
{{- if and .Values.serviceMonitor.enabled (not .Values.sync.only) }}
{{- $token := include "quorate.token" (list . "metrics" .Values.serviceMonitor.tokenSecret) | split "/" }}
{{- $ca := .Values.tls.serverSecret }}
{{- $serverName := printf "%s.%s.svc" (include "quorate.name" .) .Release.Namespace }}
{{- if include "quorate.clusterSecret" . }}
{{- $ca = include "quorate.credentialsSecret" . }}
{{- $serverName = "cluster.quorate" }}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "quorate.metadata" (list . "" "monitoring") | nindent 2 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The Service that also lists members that are not ready.
  selector:
    matchLabels:
      {{- include "quorate.labels" (list . "members") | nindent 6 }}
  endpoints:
    {{- /* The alerts count the targets of a job as members, so the second page is scraped under another name. */}}
    {{- range $path, $scrapeJob := dict "/metrics" $job "/v1/metrics/services" (print "services-" $job) }}
    - port: client
      path: {{ $path }}
      interval: {{ $.Values.serviceMonitor.interval }}
      # Keeps the labels `namespace` and `service` of Quorate, instead of those of Kubernetes.
      honorLabels: true
      {{- if ne $scrapeJob $job }}
      metricRelabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
      {{- end }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $scrapeJob }}}
        # The address of a pod changes with each restart.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
      {{- with $ca }}
      scheme: https
      tlsConfig:
        serverName: {{ $serverName }}
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
      {{- end }}
      {{- if $token._0 }}
      authorization:
        credentials: {name: {{ quote $token._0 }}, key: {{ $token._1 | default "token" }}}
      {{- end }}
    {{- end }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
{{- /* alerts.yml is a copy of deploy/monitoring/alerts.yml. `helm package` includes its content. */}}
{{- $all := (.Files.Get "alerts.yml" | fromYaml).groups | required "the chart lacks alerts.yml, a copy of deploy/monitoring/alerts.yml" }}
{{- $without := default list .Values.prometheusRule.without }}
{{- $unknown := $without }}
{{- $groups := list }}
{{- range $group := $all }}
{{- $rules := list }}
{{- $groupJob := ternary (print "mirror-" $job) $job (eq $group.name "quorate-mirrors") }}
{{- range $group.rules }}
{{- $unknown = without $unknown .alert }}
{{- if not (or (has .alert $without) $.Values.sync.only) }}
{{- /* Each release alerts only for its own cluster. */}}
{{- $rules = append $rules (set . "expr" (printf "(%s) and on (job) up{job=%q}" (trim .expr) $groupJob)) }}
{{- end }}
{{- end }}
{{- if $rules }}
{{- $groups = append $groups (set $group "rules" $rules) }}
{{- end }}
{{- end }}
{{- /* A pod without an address is no target of Prometheus, so the other alerts do not see it. */}}
{{- $targets := printf "(count(up{job=%q}) or vector(0))" $job }}
{{- $ofMembers := dict "name" "quorate-pods" "isOn" (not .Values.sync.only) "job" $job
    "description" "A pod does not exist, or has no address. It may be waiting for a node or a volume."
    "runbook" "docs/operate/kubernetes.md#failures"
    "alerts" (list
      (list "QuoratePodMissing" "warning" "5m" (printf "%s < %v" $targets .Values.replicas) "lacks a member")
      (list "QuorateAllPodsMissing" "critical" "1m" (print $targets " == 0") "has no member")) }}
{{- $syncJob := print "sync-" $job }}
{{- $outdated := printf "(min(quorate_kubernetes_current{job=%q}) or vector(0)) == 0" $syncJob }}
{{- $failing := printf "sum(quorate_kubernetes_problems{job=%q,reason=~%q}) > 0" $syncJob "denied|refused|server_error" }}
{{- $ofSync := dict "name" "quorate-sync" "isOn" (and .Values.sync.enabled (not .Values.sync.purge)) "job" $syncJob
    "description" "Imports or exports are outdated. The log of the sync and its path /problems have the reason."
    "runbook" "docs/operate/kubernetes-sync.md#problems"
    "alerts" (list
      (list "QuorateSyncNotCurrent" "critical" "5m" $outdated "does not know the state of both sides")
      (list "QuorateSyncWritesFail" "critical" "5m" $failing "cannot write")) }}
{{- range $group := list $ofMembers $ofSync }}
{{- $rules := list }}
{{- range $group.alerts }}
{{- $unknown = without $unknown (first .) }}
{{- if not (has (first .) $without) }}
{{- $texts := set (pick $group "description" "runbook") "summary" (print $group.job " " (last .)) }}
{{- $labels := dict "severity" (index . 1) "job" $group.job }}
{{- $rules = append $rules (dict "alert" (first .) "for" (index . 2) "expr" (index . 3) "labels" $labels "annotations" $texts) }}
{{- end }}
{{- end }}
{{- if and $rules $group.isOn (not (include "quorate.stopped" $)) }}
{{- $groups = append $groups (dict "name" $group.name "rules" $rules) }}
{{- end }}
{{- end }}
{{- if $unknown }}
{{- fail (printf "prometheusRule.without names unknown alerts: %s" (join ", " $unknown)) }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "quorate.metadata" (list . "" "monitoring") | nindent 2 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
