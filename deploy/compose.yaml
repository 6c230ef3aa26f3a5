# Three nodes: docker compose -f deploy/compose.yaml up --build
#
# Clients on this machine connect to 127.0.0.1:7301–7303. The web interface is at https://127.0.0.1:7301/ui/. The peer
# ports are not published.
#
# The cluster uses TLS and enforces access. This copies its secret, with which `quorate --secret-file` administers it:
#   docker compose -f deploy/compose.yaml cp node-1:/etc/quorate/quorate.secret .
# For open access, put QUORATE_INSECURE=true into the file .env in this directory.
#
# `<<: *node` is a shallow merge: an `environment` in a service replaces the shared one completely.

x-image: &image
  image: quorate
  build:
    context: ..
    dockerfile: deploy/Dockerfile

x-node: &node
  <<: *image
  depends_on:
    secret: {condition: service_completed_successfully}
  environment:
    QUORATE_DATA_DIR: /var/lib/quorate
    QUORATE_LISTEN_CLIENT: 0.0.0.0:7300
    QUORATE_LISTEN_PEER: 0.0.0.0:7400
    # The same list on all nodes, so that they bootstrap one cluster together.
    QUORATE_PEERS: node-1:7400,node-2:7400,node-3:7400
    QUORATE_SECRET_FILE: /etc/quorate/quorate.secret
    QUORATE_INSECURE: ${QUORATE_INSECURE:-false}
  healthcheck:
    test: ["CMD", "quorate", "status", "--probe", "--timeout", "2s"]
    interval: 10s
    timeout: 5s
    start_period: 10s
  ulimits:
    nofile: 65536
  # On SIGTERM a node transfers leadership and completes its requests, which takes at most 15 seconds.
  stop_grace_period: 30s
  restart: unless-stopped

services:
  # Creates the cluster secret once. If the nodes already have data, it refuses, and names the choices.
  secret:
    <<: *image
    command: ["secret", "create", "/var/lib/quorate/quorate.secret", "--if-missing", "--data-dir", "/node-1"]
    environment:
      QUORATE_INSECURE: ${QUORATE_INSECURE:-false}
    network_mode: none
    # At this path, a new volume belongs to the user of the image.
    volumes: ["secret:/var/lib/quorate", "node-1:/node-1:ro"]

  node-1:
    <<: *node
    hostname: node-1
    command: ["server", "--advertise-client", "node-1:7300", "--advertise-peer", "node-1:7400"]
    ports: ["127.0.0.1:7301:7300"]
    volumes: ["node-1:/var/lib/quorate", "secret:/etc/quorate:ro"]

  node-2:
    <<: *node
    hostname: node-2
    command: ["server", "--advertise-client", "node-2:7300", "--advertise-peer", "node-2:7400"]
    ports: ["127.0.0.1:7302:7300"]
    volumes: ["node-2:/var/lib/quorate", "secret:/etc/quorate:ro"]

  node-3:
    <<: *node
    hostname: node-3
    command: ["server", "--advertise-client", "node-3:7300", "--advertise-peer", "node-3:7400"]
    ports: ["127.0.0.1:7303:7300"]
    volumes: ["node-3:/var/lib/quorate", "secret:/etc/quorate:ro"]

volumes:
  secret:
  node-1:
  node-2:
  node-3:
