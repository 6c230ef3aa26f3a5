# Variables set the name, the addresses and the token of each server.
scope: shop
consul:
  register_service: true
restapi:
  listen: 0.0.0.0:8008
bootstrap:
  dcs:
    # The shortest TTL that Patroni accepts.
    ttl: 20
    loop_wait: 2
    retry_timeout: 9
postgresql:
  listen: 0.0.0.0:5432
  bin_dir: /usr/lib/postgresql/15/bin
  pgpass: pgpass
  authentication:
    superuser: { username: postgres }
    replication: { username: replicator }
  pg_hba:
    - host all all samenet trust
    - host replication all samenet trust
  parameters:
    fsync: "off"
    shared_buffers: 16MB
    unix_socket_directories: ""
    # A killed server would leave shared memory in /dev/shm.
    dynamic_shared_memory_type: mmap
watchdog:
  mode: "off"
