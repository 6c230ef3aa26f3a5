{{- include "quorate.defaults" . -}}
{{- if not .Values.sync.only }}
{{- $name := include "quorate.name" . }}
{{- $labels := include "quorate.labels" (list . "member") | fromYaml }}
{{- $host := print "$(POD_NAME)." (include "quorate.domain" .) }}
{{- $listen := .Values.listenAddress }}
{{- $clusterSecret := include "quorate.clusterSecret" . }}
{{- $secrets := dict
    "cluster-secret" $clusterSecret
    "tls" .Values.tls.serverSecret
    "peer-tls" .Values.tls.peerSecret
    "admin" .Values.access.adminSecret
    "dns" (and .Values.dns.enabled (include "quorate.token" (list . "dns" .Values.dns.tokenSecret)))
    "consul" (and .Values.consul.enabled .Values.consul.tokenSecret)
    "eureka" (and .Values.eureka.enabled .Values.eureka.tokenSecret) }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty (or $clusterSecret $secrets.tls)) }}
{{- $settings := "" }}
{{- range $key, $value := .Values.settings }}
{{- $settings = printf "%s%s = %s\n" $settings $key (toJson $value) }}
{{- end -}}
# Everything that depends on `replicas`. Containers read it when they start, so a change restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "-members" "member") | nindent 2 }}
data:
  REPLICAS: {{ quote .Values.replicas }}
  {{- range until 7 }}
  ORDINAL_{{ . }}: {{ mod . $.Values.replicas | quote }}
  {{- end }}
  # More than any cluster has. {{ $name }}-created overrides it once the cluster is complete.
  CONFIRMED_REPLICAS: "8"
  # Less than any cluster has, and overridden in the same way.
  COMPLETED_REPLICAS: "0"
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "quorate.metadata" (list . "" "member") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ toJson $labels }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quorate.metadata" (list . "" "member") | nindent 2 }}
spec:
  replicas: {{ if include "quorate.stopped" . }}0{{ else }}{{ .Values.replicas }}{{ end }}
  serviceName: {{ $name }}-members
  # No member is ready before a majority runs.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{ toJson $labels }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        {{- include "quorate.claim" .Values.storage | nindent 8 }}
  template:
    metadata:
      labels: {{ merge (dict) $labels (default dict .Values.podLabels) | toJson }}
      # The configuration file is part of the pod, so that a wrong setting does not reach the members in older pods.
      annotations: {{ merge (dict "quorate.io/settings" $settings) (default dict .Values.podAnnotations) | toJson }}
    spec:
      {{- if .Values.logins.enabled }}
      {{- include "quorate.podWithAccount" (list . "-member") | nindent 6 }}
      {{- else }}
      {{- include "quorate.pod" . | nindent 6 }}
      {{- end }}
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $labels) }}
          {{- if .Values.requireSeparateNodes }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{ toJson $term }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{ toJson $term }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ toJson $labels }}
      containers:
        - name: quorate
          {{- include "quorate.container" . | nindent 10 }}
          args: [server, --config, /etc/quorate/settings/quorate.toml]
          resources: {{ toJson .Values.resources }}
          ports:
            - {name: client, containerPort: 7300}
            - {name: peer, containerPort: 7400}
            {{- if .Values.consul.enabled }}
            - {name: consul, containerPort: 7500}
            {{- end }}
            {{- if .Values.eureka.enabled }}
            - {name: eureka, containerPort: 8761}
            {{- end }}
            {{- if .Values.dns.enabled }}
            - {name: dns, containerPort: 7600, protocol: UDP}
            - {name: dns-tcp, containerPort: 7600, protocol: TCP}
            {{- end }}
          envFrom:
            - configMapRef: {name: {{ $name }}-members}
          env:
            - {{ include "quorate.namespaceVariable" . }}
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: QUORATE_PEERS, value: {{ include "quorate.currentPeers" . | quote }}}
            # Takes precedence over the peers once the cluster exists: see hooks.yaml.
            - name: QUORATE_JOIN
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-created, key: JOIN, optional: true}
            - {name: QUORATE_REJOIN, value: "true"}
            - {name: QUORATE_NAME, value: $(POD_NAME)}
            # A restore cannot replace a mount point.
            - {name: QUORATE_DATA_DIR, value: /var/lib/quorate/data}
            - {name: QUORATE_LISTEN_CLIENT, value: "{{ $listen }}:7300"}
            - {name: QUORATE_LISTEN_PEER, value: "{{ $listen }}:7400"}
            - {name: QUORATE_ADVERTISE_CLIENT, value: "{{ $host }}:7300"}
            - {name: QUORATE_ADVERTISE_PEER, value: "{{ $host }}:7400"}
            {{- if .Values.consul.enabled }}
            - {name: QUORATE_LISTEN_CONSUL, value: "{{ $listen }}:7500"}
            {{- end }}
            {{- if .Values.eureka.enabled }}
            - {name: QUORATE_LISTEN_EUREKA, value: "{{ $listen }}:8761"}
            {{- end }}
            {{- if .Values.dns.enabled }}
            - {name: QUORATE_LISTEN_DNS, value: "{{ $listen }}:7600"}
            {{- end }}
            {{- if $clusterSecret }}
            - {name: QUORATE_SECRET_FILE, value: /etc/quorate/cluster-secret/quorate.secret}
            - {name: QUORATE_TLS_NAMES, value: {{ include "quorate.tlsNames" . | quote }}}
            {{- end }}
            {{- if .Values.insecure }}
            - {name: QUORATE_INSECURE, value: "true"}
            {{- end }}
            {{- if $secrets.tls }}
            - {name: QUORATE_TLS_CERT_FILE, value: /etc/quorate/tls/tls.crt}
            - {name: QUORATE_TLS_KEY_FILE, value: /etc/quorate/tls/tls.key}
            {{- end }}
            {{- if .Values.tls.peerSecret }}
            - {name: QUORATE_PEER_TLS_CERT_FILE, value: /etc/quorate/peer-tls/tls.crt}
            - {name: QUORATE_PEER_TLS_KEY_FILE, value: /etc/quorate/peer-tls/tls.key}
            - {name: QUORATE_PEER_TLS_CLIENT_CA_FILE, value: /etc/quorate/peer-tls/ca.crt}
            {{- end }}
            {{- if $secrets.admin }}
            - {name: QUORATE_ADMIN_TOKEN_FILE, value: /etc/quorate/admin/token}
            - {name: QUORATE_ENFORCE_ACCESS, value: "true"}
            {{- if .Values.access.peerNetworkIsPrivate }}
            - {name: QUORATE_PEER_NETWORK_IS_PRIVATE, value: "true"}
            {{- end }}
            {{- end }}
            {{- if $secrets.dns }}
            - {name: QUORATE_DNS_TOKEN_FILE, value: /etc/quorate/dns/token}
            {{- end }}
            {{- if $secrets.consul }}
            - {name: QUORATE_CONSUL_TOKEN_FILE, value: /etc/quorate/consul/token}
            {{- end }}
            {{- if $secrets.eureka }}
            - {name: QUORATE_EUREKA_TOKEN_FILE, value: /etc/quorate/eureka/token}
            {{- end }}
            # For client commands in `kubectl exec`.
            - {name: QUORATE_ENDPOINTS, value: "{{ $host }}:7300"}
            {{- if and $secrets.admin $secrets.tls }}
            - {name: QUORATE_TLS_CA_FILE, value: /etc/quorate/tls/ca.crt}
            {{- end }}
            {{- if $secrets.admin }}
            - {name: QUORATE_TOKEN_FILE, value: /etc/quorate/admin/token}
            {{- end }}
          readinessProbe:
            httpGet: {path: /readyz, port: client, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          livenessProbe:
            httpGet: {path: /livez, port: client, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # The member accepts connections until the Service has stopped sending new ones.
          lifecycle:
            preStop:
              sleep: {seconds: 3}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: settings, mountPath: /etc/quorate/settings, readOnly: true}
            {{- include "quorate.secretMounts" $secrets | indent 12 }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: settings
          downwardAPI:
            items:
              - path: quorate.toml
                fieldRef: {fieldPath: "metadata.annotations['quorate.io/settings']"}
        {{- include "quorate.secretVolumes" $secrets | indent 8 }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
