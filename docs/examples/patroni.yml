# PostgreSQL with automatic failover on three workers. Clients connect to port 5432 of a manager.
#
#   docker build -t patroni - <<EOF
#   FROM debian:12-slim
#   RUN apt-get update && apt-get install -y patroni python3-etcd postgresql etcd-server haproxy curl
#   EOF
#   openssl rand -hex 16 | tee password | docker secret create db_password -
#   docker stack deploy -c patroni.yml db
version: "3.9"

x-member: &member
  replicas: 3
  endpoint_mode: dnsrr
  labels:
    skein.replica.volumes: separate
  placement:
    constraints: [node.role == worker]
    max_replicas_per_node: 1

services:
  # Holds the primary's lease. It has no health check, because a member must be in DNS before it can join.
  etcd:
    image: patroni
    command: etcd
    hostname: etcd-{{.Task.Slot}}
    environment:
      ETCD_NAME: etcd-{{.Task.Slot}}
      ETCD_DATA_DIR: /data/etcd
      ETCD_ENABLE_V2: "true"
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-{{.Task.Slot}}:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-{{.Task.Slot}}:2380
      ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
    volumes: [etcd:/data]
    deploy:
      <<: *member
      update_config: { delay: 10s }

  patroni:
    image: patroni
    user: postgres
    init: true
    environment:
      PATRONI_NAME: "{{.Node.Hostname}}"
    command:
      - sh
      - -c
      - |
        address=$$(hostname -i) password=$$(cat /run/secrets/db_password)
        cat >/tmp/patroni.yml <<EOF
        scope: db
        # Not etcd3: with it, a Patroni 3.0.2 that returns from a partition can overwrite the new primary's lock.
        etcd: { hosts: "etcd-1:2379,etcd-2:2379,etcd-3:2379" }
        restapi: { listen: "0.0.0.0:8008", connect_address: "$$address:8008" }
        bootstrap:
          # Commits wait for a standby, and only that standby is promoted.
          dcs: { ttl: 20, loop_wait: 2, retry_timeout: 9, synchronous_mode: true, postgresql: { use_pg_rewind: true } }
          initdb: [data-checksums, encoding: UTF8]
        postgresql:
          listen: 0.0.0.0:5432
          connect_address: $$address:5432
          bin_dir: /usr/lib/postgresql/15/bin
          data_dir: /var/lib/postgresql/data
          parameters: { unix_socket_directories: /tmp }
          pg_hba: [host all all all scram-sha-256, host replication all all scram-sha-256]
          authentication:
            superuser: { username: postgres, password: "$$password" }
            replication: { username: replicator, password: "$$password" }
        EOF
        exec patroni /tmp/patroni.yml
    secrets: [db_password]
    volumes: [data:/var/lib/postgresql]
    # An update continues when the member is back. The start period covers copying the database.
    healthcheck:
      test: curl -fs http://127.0.0.1:8008/readiness
      interval: 5s
      retries: 60
      start_period: 1h
    stop_grace_period: 60s
    deploy:
      <<: *member
      update_config: { delay: 5s }

  # Finds the members in DNS, and sends every connection to the one that reports itself as the primary.
  haproxy:
    image: patroni
    command:
      - sh
      - -c
      - |
        cat >/tmp/haproxy.cfg <<EOF
        global
          maxconn 1000
        resolvers swarm
          nameserver local 127.0.0.11:53
        listen primary
          bind :5432
          timeout connect 2s
          timeout client 30m
          timeout server 30m
          option httpchk OPTIONS /primary
          default-server check port 8008 inter 1s fall 3 rise 1 on-marked-down shutdown-sessions
          server-template member 6 tasks.patroni:5432 resolvers swarm resolve-prefer ipv4 init-addr none
        EOF
        exec haproxy -W -f /tmp/haproxy.cfg
    ports:
      - { target: 5432, published: 5432, mode: host }
    deploy:
      mode: global
      endpoint_mode: dnsrr
      placement:
        constraints: [node.role == manager]

# etcd and Patroni's API have no password, so attach only trusted containers.
networks:
  default:
    attachable: true

secrets:
  db_password:
    external: true

volumes:
  etcd:
  data:
