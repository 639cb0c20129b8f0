# A single PostgreSQL, held on the node of its volume by a constraint, which works on both engines.
version: "3.9"

services:
  postgres:
    image: patroni
    user: postgres
    environment:
      PGDATA: /var/lib/postgresql/data
    command:
      - sh
      - -ec
      - |
        PATH=$$PATH:/usr/lib/postgresql/15/bin
        if [ ! -d $$PGDATA ]; then
          initdb --pwfile /run/secrets/db_password
          echo host all all all scram-sha-256 >>$$PGDATA/pg_hba.conf
        fi
        exec postgres -h 0.0.0.0 -k /tmp
    # As in the official image.
    stop_signal: SIGINT
    stop_grace_period: 60s
    secrets: [db_password]
    volumes: [data:/var/lib/postgresql]
    deploy:
      endpoint_mode: dnsrr
      placement:
        constraints: [node.hostname == worker-1]

networks:
  default:
    attachable: true

secrets:
  db_password:
    external: true

volumes:
  data:
