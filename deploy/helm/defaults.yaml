# The values of values.yaml, which templates cannot read. It is no link, because Flux drops links.
instance: ""
replicas: 3
image:
  repository: quorate
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
settings: {}
listenAddress: 0.0.0.0
storage:
  size: 8Gi
  className: ""
service:
  type: ClusterIP
  clusterIP: ""
  annotations: {}
clusterSecret: ""
insecure: false
networkPolicy:
  enabled: true
tls:
  serverSecret: ""
  peerSecret: ""
access:
  adminSecret: ""
  peerNetworkIsPrivate: false
logins:
  enabled: false
  rules:
    - register ${kubernetes.io/namespace}/${kubernetes.io/serviceaccount/name}
    - read ${kubernetes.io/namespace}/*
dns:
  enabled: false
  tokenSecret: ""
  rules: ["read default/*"]
  includeUnready: true
  service:
    type: ClusterIP
    clusterIP: ""
    annotations: {}
consul:
  enabled: false
  tokenSecret: ""
  rules: ["read default/*"]
eureka:
  enabled: false
  tokenSecret: ""
  rules: ["read default/*"]
xds:
  enabled: false
  includeUnready: true
  service:
    type: ClusterIP
    clusterIP: ""
    annotations: {}
backup:
  enabled: true
  every: 6h
  keep: 28
  tokenSecret: ""
  storage:
    size: 8Gi
    className: ""
  existingClaim: ""
sync:
  enabled: false
  clusterName: ""
  import: []
  export: []
  exportAs: service
  acceptCluster: ""
  leaseTtl: 10m
  keepEmpty: 24h
  tokenSecret: ""
  purge: false
  only: false
  credentialsSecret: ""
  endpoints: []
  caSecret: ""
  logFormat: text
  logLevel: info
  resources:
    requests: {cpu: 50m, memory: 128Mi}
mirrors: {}
serviceMonitor:
  enabled: false
  labels: {}
  interval: 15s
  tokenSecret: ""
prometheusRule:
  enabled: false
  labels: {}
  without: []
stopped: false
restore:
  snapshot: ""
resources:
  requests: {cpu: 250m, memory: 256Mi}
toolResources:
  requests: {cpu: 50m, memory: 64Mi}
requireSeparateNodes: false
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
extraVolumes: []
extraVolumeMounts: []
