# Three nodes: docker compose -f deploy/compose.yaml up --build
#
# Clients on this machine connect to 127.0.0.1:7301–7303. The web interface is at http://127.0.0.1:7301/ui/. The peer
# ports are reachable only from the other nodes.
#
# `<<: *node` is a shallow merge: an `environment` in a service replaces the shared one completely.

x-node: &node
  image: quorate
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  environment:
    QUORATE_DATA_DIR: /var/lib/quorate
    QUORATE_LISTEN_CLIENT: 0.0.0.0:7300
    QUORATE_LISTEN_PEER: 0.0.0.0:7400
    # The same list on all nodes, so that they bootstrap one cluster together.
    QUORATE_PEERS: node-1:7400,node-2:7400,node-3:7400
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
  node-1:
    <<: *node
    hostname: node-1
    command: ["server", "--advertise-client", "node-1:7300", "--advertise-peer", "node-1:7400"]
    ports: ["127.0.0.1:7301:7300"]
    volumes: ["node-1:/var/lib/quorate"]

  node-2:
    <<: *node
    hostname: node-2
    command: ["server", "--advertise-client", "node-2:7300", "--advertise-peer", "node-2:7400"]
    ports: ["127.0.0.1:7302:7300"]
    volumes: ["node-2:/var/lib/quorate"]

  node-3:
    <<: *node
    hostname: node-3
    command: ["server", "--advertise-client", "node-3:7300", "--advertise-peer", "node-3:7400"]
    ports: ["127.0.0.1:7303:7300"]
    volumes: ["node-3:/var/lib/quorate"]

volumes:
  node-1:
  node-2:
  node-3:
