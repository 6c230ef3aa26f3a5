# docs/operate/kubernetes.md explains the procedures. Each `…Secret` names an existing Secret.
# An empty section has its defaults, but null removes those of `resources`, `toolResources` and `podSecurityContext`.
# The chart ignores `global`, and `enabled`, which is for the `condition` of a parent.

# Replaces the release name in names and labels, for several aliases in one parent. Another name is another cluster.
# Names begin with `quorate`. One with dots or of more than 47 characters gets a hash: Helm prints the addresses.
instance: ""

# The number of members: 1, 3, 5 or 7. Change it here, never with `kubectl scale`.
# Scaling restarts no member. A shrink fails without a change if a remaining member is silent: see the Job `…-shrink`.
replicas: 3

image:
  repository: quorate
  # By default the appVersion of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Keys of docs/reference/configuration.md, such as `log_format: json`. A change restarts the members one at a time.
# To verify the certificates of clients, set `tls_client_ca_file: /etc/quorate/tls/ca.crt`.
settings: {}

# "[::]" if pods have only IPv6 addresses.
listenAddress: 0.0.0.0

# The volume of each member. Kubernetes refuses changes after the installation.
storage:
  size: 8Gi
  # By default the standard class of the cluster.
  className: ""

# The Service for clients, with the members that are ready.
service:
  type: ClusterIP
  clusterIP: ""
  annotations: {}

# A Secret whose key `quorate.secret` has the cluster secret. By default, a Job creates one once, which nothing deletes.
clusterSecret: ""

# Makes TLS optional, and leaves access open: every pod can then change everything. A closed cluster still needs tokens.
# Without TLS and a token, the host name of an Ingress must be in `settings.allowed_hosts`.
insecure: false

# Only members may connect to the peer port, and everyone to the other ports. Policies add up, so turn this one off if
# yours restrict the clients. There is none with `insecure`.
networkPolicy:
  enabled: true

# Your own certificates, instead of those from the cluster secret: Secrets with the keys tls.crt, tls.key and ca.crt.
# Members use a changed Secret after about a minute, without a restart.
tls:
  # For the client port, the Consul API and the Eureka API.
  serverSecret: ""
  # For connections between members.
  peerSecret: ""

access:
  # A Secret whose key `token` allows everything. It replaces the cluster secret, and needs your own certificates.
  adminSecret: ""
  # Allows adminSecret without tls.peerSecret, because only members can reach port 7400.
  peerNetworkIsPrivate: false

# Pods use the projected tokens of their service accounts, with the audience `quorate`: see docs/guides/logins.md.
# Turning this off leaves the issuer: run `quorate issuer delete kubernetes`.
logins:
  enabled: false
  # What each service account may do: by default, register the service with its name, in its namespace.
  rules:
    - register ${kubernetes.io/namespace}/${kubernetes.io/serviceaccount/name}
    - read ${kubernetes.io/namespace}/*

# Each `tokenSecret` below has the key `token`. A Job stores this token in Quorate, with a role of its own.
# Without one, the chart generates the token, unless you set access.adminSecret.
# After changing such a Secret, run `helm upgrade` at once: members refuse the new token until then.
# A pod with your own token needs a restart to trust a new CA.

dns:
  enabled: false
  # The token of all DNS clients, and its rules.
  tokenSecret: ""
  rules: ["read default/*"]
  # Members that are not ready answer without a quorum. But the Service then also uses pods that are stopping or lost.
  includeUnready: true
  # Port 53.
  service:
    type: ClusterIP
    clusterIP: ""
    annotations: {}

# The Consul API, at port 8500 of the Service for clients.
consul:
  enabled: false
  # The token of clients that send none, and its rules. It is never generated.
  tokenSecret: ""
  rules: ["read default/*"]

# The Eureka API, at port 8761 of the Service for clients.
eureka:
  enabled: false
  # As for the Consul API.
  tokenSecret: ""
  rules: ["read default/*"]

xds:
  enabled: false
  # As for DNS.
  includeUnready: true
  # Port 7300.
  service:
    type: ClusterIP
    clusterIP: ""
    annotations: {}

# A pod that saves snapshots to a volume of its own. A release with `sync.only` has none.
backup:
  enabled: true
  every: 6h
  keep: 28
  tokenSecret: ""
  storage:
    size: 8Gi
    className: ""
  # A claim to use instead of a new one.
  existingClaim: ""

# A pod that syncs services between Kubernetes and Quorate: see docs/operate/kubernetes-sync.md.
sync:
  enabled: false
  # The name of this Kubernetes cluster in Quorate. Each cluster needs its own.
  clusterName: ""
  # Namespaces whose Services with the label quorate.io/sync=true become services of Quorate.
  import: []
  # Services of Quorate to publish in the Kubernetes namespace of the same name, such as "shop/db" or "shop/db*".
  export: []
  # `service`, or `service-entry` for Istio.
  exportAs: service
  # The id of a new or restored Quorate cluster that may replace the exports of an earlier cluster.
  acceptCluster: ""
  # How long imports stay without the sync, and how long an export stays without instances.
  leaseTtl: 10m
  keepEmpty: 24h
  tokenSecret: ""
  # Stops the sync, and removes its imports and exports.
  purge: false
  # Installs no members, but only the sync, for a Quorate cluster that runs elsewhere.
  # On a release that has members, this deletes their pods, and keeps their volumes.
  only: false
  # With `only`: a Secret whose key credentials.json has a credentials file of that cluster.
  credentialsSecret: ""
  # Or its client addresses, and a Secret whose key ca.crt has its certificate authority.
  endpoints: []
  caSecret: ""
  logFormat: text
  logLevel: info
  resources:
    requests: {cpu: 50m, memory: 128Mi}

# A pod for each mirror, by its name: see docs/guides/several-clusters.md. Only `from` or `to` is required.
mirrors: {}
#  west:
#    # The other registry, as the source or the target: endpoints of Quorate with commas, or consul://HOST:PORT.
#    from: west.example.com:7300
#    standby: false
#    namespaces: [default]
#    # 2 adds a spare process.
#    replicas: 1
#    # Active copies keep their traffic while they are suspect.
#    keepSuspect: false
#    # Lets a comparison remove most of the copies. Unset it afterwards.
#    allowRemoval: false
#    # Stops the mirror, and removes its copies.
#    remove: false
#    # The token for the members of this release.
#    tokenSecret: ""
#    remote:
#      # For the other registry: a Secret whose key credentials.json has a credentials file of Quorate.
#      credentialsSecret: ""
#      # Or Secrets with the keys token, ca.crt, and tls.crt and tls.key.
#      # Restart the pod after a change of the CA or the certificate.
#      tokenSecret: ""
#      caSecret: ""
#      certSecret: ""
#      # TLS with the public authorities of the image.
#      tls: false
#    resources:
#      requests: {cpu: 50m, memory: 128Mi}

# Objects for the Prometheus Operator. `labels` are those by which your Prometheus selects them.
# The jobs are NAME.NAMESPACE, such as quorate.registry, and the same after `sync-` and `mirror-`.
serviceMonitor:
  enabled: false
  labels: {}
  interval: 15s
  tokenSecret: ""
# The alerts of alerts.yml, QuoratePodMissing and QuorateAllPodsMissing. The sync adds QuorateSyncNotCurrent, when
# imports are about to lapse, and QuorateSyncWritesFail.
prometheusRule:
  enabled: false
  labels: {}
  # Names of alerts to leave out.
  without: []

# Stops all pods, and keeps the members and their volumes.
stopped: false

restore:
  # A file on the backup volume, or `newest`. While it is set, all pods are stopped.
  snapshot: ""

# Of each member. A CPU limit can pause a leader until it is replaced.
resources:
  requests: {cpu: 250m, memory: 256Mi}
# Of the Jobs and the backup pod.
toolResources:
  requests: {cpu: 50m, memory: 64Mi}

# Members prefer different nodes and zones. With `true`, a member waits for a node of its own.
requireSeparateNodes: false

# For all pods.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 7300
  runAsGroup: 7300
  fsGroup: 7300
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
podLabels: {}
podAnnotations: {}

# For the members, such as a volume with `probe_ca_file`.
extraVolumes: []
extraVolumeMounts: []
