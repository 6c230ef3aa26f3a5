{{- include "quorate.defaults" . -}}
{{- /* Rules between values. Errors of the schema could not say what to do. */ -}}
{{- $access := .Values.access -}}

{{- with .Values.sync -}}
{{- if and .enabled (not .clusterName) -}}
{{- fail "sync.clusterName is required: choose a name that no other Kubernetes cluster has in Quorate" -}}
{{- else if and .enabled (not .import) (not .export) -}}
{{- fail "sync.enabled needs namespaces in sync.import, or services in sync.export" -}}
{{- else if and (or .only .purge) (not .enabled) -}}
{{- fail "sync.only and sync.purge need sync.enabled" -}}
{{- else if and .purge (include "quorate.stopped" $) -}}
{{- fail "sync.purge cannot run while `stopped` or restore.snapshot stops all pods" -}}
{{- else if and .only (not .credentialsSecret) (not .endpoints) -}}
{{- fail "sync.only needs sync.credentialsSecret, or the client addresses of the Quorate cluster in sync.endpoints" -}}
{{- else if and (or .credentialsSecret .endpoints .caSecret) (not .only) -}}
{{- fail "sync.credentialsSecret, sync.endpoints and sync.caSecret need sync.only: otherwise the sync uses the members of this release" -}}
{{- else if and .credentialsSecret (or .caSecret .tokenSecret) -}}
{{- fail "sync.credentialsSecret replaces sync.caSecret and sync.tokenSecret: unset them" -}}
{{- end -}}
{{- end -}}

{{- $options := pick .Values "dns" "consul" "eureka" "backup" "serviceMonitor" (ternary "" "sync" (not (empty .Values.sync.only))) -}}
{{- range $name, $mirror := .Values.mirrors -}}
{{- $path := print "mirrors." $name -}}
{{- $isConsul := regexMatch "^consul([+]https)?://" ($mirror.from | default $mirror.to | toString) -}}
{{- $remote := default dict $mirror.remote -}}
{{- if eq (hasKey $mirror "from") (hasKey $mirror "to") -}}
{{- fail (printf "%s needs either `from` or `to`, the address of the other registry" $path) -}}
{{- else if and $isConsul $mirror.to (gt (int $mirror.replicas) 1) -}}
{{- fail (printf "%s.replicas must be 1 with Consul as the target, which cannot reject outdated writes" $path) -}}
{{- else if and $mirror.standby $isConsul $mirror.to -}}
{{- fail (printf "%s.standby needs a Quorate cluster as its target: Consul has no standby copies" $path) -}}
{{- else if and $isConsul (gt (len (default list $mirror.namespaces)) 1) -}}
{{- fail (printf "%s.namespaces must have one namespace, because Consul has none" $path) -}}
{{- else if and $remote.credentialsSecret (or $isConsul $remote.tokenSecret $remote.caSecret) -}}
{{- fail (printf "%s.remote.credentialsSecret is for a Quorate cluster, and replaces tokenSecret and caSecret there" $path) -}}
{{- else if and $mirror.remove (include "quorate.stopped" $) -}}
{{- fail (printf "%s.remove cannot run while `stopped` or restore.snapshot stops all pods" $path) -}}
{{- end -}}
{{- $_ := set $options $path (dict "enabled" true "tokenSecret" $mirror.tokenSecret) -}}
{{- end -}}

{{- if .Values.sync.only -}}
{{- $forMembers := dict "clusterSecret" .Values.clusterSecret "insecure" .Values.insecure
    "access.adminSecret" $access.adminSecret "tls.serverSecret" .Values.tls.serverSecret
    "tls.peerSecret" .Values.tls.peerSecret "restore.snapshot" .Values.restore.snapshot "mirrors" .Values.mirrors -}}
{{- range $name, $option := omit .Values "sync" "mirrors" "serviceMonitor" "prometheusRule" "networkPolicy" "global" -}}
{{- if kindIs "map" $option }}{{ $_ := set $forMembers (print $name ".enabled") $option.enabled }}{{ end -}}
{{- end -}}
{{- range $name, $value := $forMembers -}}
{{- if $value -}}
{{- fail (printf "%s applies to members, and a release with sync.only has none" $name) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- if and $access.adminSecret .Values.clusterSecret -}}
{{- fail "access.adminSecret replaces the cluster secret: unset it or clusterSecret" -}}
{{- end -}}

{{- if and (include "quorate.clusterSecret" .) (regexMatch "^v?0[.][0-4][.]" .Values.image.tag) -}}
{{- fail (printf "image.tag %s is too old for the cluster secret: unset it, or use the chart of that version" .Values.image.tag) -}}
{{- end -}}

{{- $requiresPeerTls := and .Values.tls.peerSecret (ne (toString .Values.settings.peer_tls_mode) "optional") -}}
{{- if and $access.adminSecret (not $requiresPeerTls) (not $access.peerNetworkIsPrivate) -}}
{{- fail "access.adminSecret needs tls.peerSecret without settings.peer_tls_mode=optional, because tokens do not protect the peer port; if only members can reach port 7400, set access.peerNetworkIsPrivate instead" -}}
{{- end -}}

{{- $users := dict (toString $access.adminSecret) "access.adminSecret" -}}
{{- range $name, $option := $options -}}
{{- if and $option.enabled $access.adminSecret (not $option.tokenSecret) (not (has $name (list "consul" "eureka"))) -}}
{{- fail (printf "%s.tokenSecret is required with access.adminSecret, unless the option is disabled: see docs/operate/kubernetes.md#own-certificates" $name) -}}
{{- end -}}
{{- if and $option.enabled $option.tokenSecret -}}
{{- with get $users $option.tokenSecret -}}
{{- fail (printf "%s.tokenSecret must differ from %s: each token has its own rules" $name .) -}}
{{- end -}}
{{- $_ := set $users $option.tokenSecret (print $name ".tokenSecret") -}}
{{- end -}}
{{- end -}}

{{- if and .Values.prometheusRule.enabled (not .Values.serviceMonitor.enabled) -}}
{{- fail "prometheusRule.enabled needs serviceMonitor.enabled: the alerts select its job" -}}
{{- end -}}

{{- if and .Values.restore.snapshot (not .Values.backup.enabled) (not .Values.backup.existingClaim) -}}
{{- fail "restore.snapshot needs backup.enabled or backup.existingClaim: the snapshot is read from that volume" -}}
{{- end -}}

{{- $owned := list "name" "data_dir" "memory" "peers" "expect" "bootstrap" "join" "rejoin" "learner" "spare" "replace"
    "listen_client" "listen_peer" "listen_dns" "listen_consul" "listen_eureka" "advertise_client" "advertise_peer"
    "tls_cert_file" "tls_key_file" "peer_tls_cert_file" "peer_tls_key_file" "peer_tls_client_ca_file"
    "admin_token_file" "dns_token_file" "consul_token_file" "eureka_token_file"
    "secret_file" "insecure" "enforce_access" "peer_network_is_private" -}}
{{- range $key, $_ := .Values.settings -}}
{{- if has $key $owned -}}
{{- fail (printf "settings.%s is not allowed, because the chart controls this key: see its values.yaml" $key) -}}
{{- end -}}
{{- end -}}
