# Redis with automatic failover on three workers. Clients on the network cache_default get the address of the master
# "main" from sentinel-1, sentinel-2 or sentinel-3, port 26379. Replication is asynchronous: a failover can lose the last writes.
#
#   docker stack deploy -c redis.yml cache
version: "3.9"

x-member: &member
  replicas: 3
  endpoint_mode: dnsrr
  labels:
    skein.replica.volumes: separate
  placement:
    constraints: [node.role == worker]
    max_replicas_per_node: 1
  # Time for a failover, and for the member to catch up, before the next one stops.
  update_config: { delay: 15s }

# A task's address changes when it is replaced, so the members know each other by their slots' hostnames.
# The commands end in the image's entrypoint, without which the servers would run as root.
services:
  redis:
    image: redis:7
    hostname: redis-{{.Task.Slot}}
    command:
      - sh
      - -c
      - |
        find_master() {
          until timeout 2 redis-cli -h sentinel -p 26379 sentinel get-master-addr-by-name main | grep ^redis-; do sleep 1; done
        }
        # A master that restarts waits for the failover. The Sentinels still try its old address, so they would
        # promote a replica while it accepts writes, and those would be lost.
        for attempt in $$(seq 30); do
          master=$$(find_master)
          [ $$master = $$(hostname) ] && [ -d /data/appendonlydir ] || break
          sleep 1
        done
        [ $$master = $$(hostname) ] || role="--replicaof $$master 6379"
        # A master that is cut off from both replicas stops accepting writes.
        exec docker-entrypoint.sh redis-server --dir /data --appendonly yes --protected-mode no --min-replicas-to-write 1 \
          --repl-diskless-sync-delay 0 --replica-announce-ip $$(hostname) $$role
    volumes: [data:/data]
    deploy: *member

  # The volume records which member is the master, in case all three restart together.
  sentinel:
    image: redis:7
    hostname: sentinel-{{.Task.Slot}}
    command:
      - sh
      - -c
      - |
        [ -s /data/sentinel.conf ] || cat >/data/sentinel.conf <<EOF
        sentinel resolve-hostnames yes
        sentinel announce-hostnames yes
        sentinel announce-ip $$(hostname)
        sentinel monitor main redis-1 6379 2
        sentinel down-after-milliseconds main 5000
        sentinel failover-timeout main 10000
        EOF
        exec docker-entrypoint.sh redis-server /data/sentinel.conf --sentinel
    volumes: [sentinel:/data]
    deploy: *member

# There is no password, so attach only trusted containers.
networks:
  default:
    attachable: true

volumes:
  data:
  sentinel:
