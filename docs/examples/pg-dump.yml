# A database whose hourly dump goes to S3-compatible storage while it runs; docs/backups.md explains the jobs.
version: "3.9"

x-job: &job
  image: postgres-restic # the database's image with restic 0.17 or later, and CA certificates
  # Runs the job's command once the repository has answered, because restic itself retries for 15 minutes.
  entrypoint:
    - bash
    - -eo
    - pipefail
    - -c
    - |
      opened=0 # 10 if there is no repository yet
      errors=$$(timeout -s KILL 40 restic cat config --no-lock -o s3.retries=1 2>&1 >/dev/null) || opened=$$?
      if [ $$opened != 0 ] && [ $$opened != 10 ]; then
        echo "Failed to open the repository: $${errors:-no answer within 40 seconds}" >&2
        exit 1
      fi
      # Sets $$snapshot to restic's arguments for the backup of the path $$1 that is to be restored.
      choose_snapshot() {
        # RESTORE_FROM names another stack. Its repository may be read-only, so it is not locked.
        set -- $${RESTORE_FROM:+--no-lock} --host $${RESTORE_FROM:+dump-}$${RESTORE_FROM:-$$SERIES} --path $$1
        groups=$$(restic snapshots "$$@" --group-by tags --json)
        if [ -z "$$SNAPSHOT" ] && [[ $$groups == *group_key*group_key* ]]; then
          restic snapshots "$$@"
          echo "These snapshots have different tags, so the latest may be of a new database. Set SNAPSHOT to an ID." >&2
          exit 1
        fi
        snapshot="--retry-lock 1h $$* $${SNAPSHOT:-latest}"
      }
      restore_uploads() {
        choose_snapshot /uploads
        restic ls $$snapshot:/uploads >/dev/null # fails for a dump's ID
        restic restore $$snapshot --verify --target /
      }
      eval "$$0"
  environment:
    RESTIC_REPOSITORY: ${REPOSITORY:?such as s3:https://s3.example.com/BUCKET}
    RESTIC_PASSWORD_FILE: /run/secrets/restic_password
    AWS_SHARED_CREDENTIALS_FILE: /run/secrets/s3_credentials
    # The host of this stack's snapshots, which separates them from all others in the repository.
    SERIES: 'dump-{{index .Service.Labels "com.docker.stack.namespace"}}'
    PGUSER: postgres
    PGDATABASE: shop
  secrets: [db_password, restic_password, s3_credentials]
  # This covers the image's VOLUME, for which `skein deploy` would pin the job to one node.
  volumes: [{ type: tmpfs, target: /var/lib/postgresql/data }]

x-manual: &manual
  mode: replicated-job
  replicas: 0 # only `skein job run` starts it
  restart_policy: { condition: none }

services:
  app:
    image: adminer # stands for your application
    deploy:
      replicas: ${REPLICAS:-1} # 0 on new hosts, until the restore has succeeded

  db:
    image: postgres:17
    environment:
      POSTGRES_DB: shop
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes:
      - data:/var/lib/postgresql/data
      - &shared-memory { type: tmpfs, target: /dev/shm, tmpfs: { size: 268435456 } } # parallel queries outgrow 64 MB
    stop_grace_period: 2m
    deploy:
      replicas: ${DB_REPLICAS:-1}
      restart_policy: { condition: any }

  # Lists this stack's snapshots.
  repository:
    <<: *job
    command: [restic snapshots --host $$SERIES]
    deploy:
      <<: *manual
      labels: { skein.schedule: manual }

  backup:
    <<: *job
    command:
      - |
        export PGHOST=db PGPASSWORD=$$(cat /run/secrets/db_password)
        tables=$$(psql -Atc "select count(*) from pg_stat_user_tables")
        [ $$tables -gt 0 ] || { echo "The database $$PGDATABASE has no tables, so nothing was saved." >&2; exit 1; }
        # The tag is stored in the database, so a restored one keeps it and a new one gets another.
        tag=$$(psql -Atc "select current_setting('backup.tag', true)")
        if [ -z "$$tag" ]; then
          tag=$$(date -u +since-%Y-%m-%dT%H:%M:%SZ)
          psql -qc "alter database \"$$PGDATABASE\" set backup.tag = '$$tag'"
        fi
        [ $$opened = 0 ] || restic init
        restic unlock # only stale locks
        # pg_dumpall saves the roles, and runs pg_dump for each database. If it fails, restic stores no snapshot.
        restic backup --retry-lock 1h --host $$SERIES --tag $$tag --stdin-filename all.sql --stdin-from-command -- pg_dumpall
        # If a volume is mounted there. It comes second, so that every row in the dump has its file.
        [ ! -d /uploads ] || restic backup --retry-lock 1h --host $$SERIES --tag $$tag /uploads
        restic forget --retry-lock 1h --host $$SERIES --group-by host,tags,paths \
          --keep-within 7d --keep-daily 7 --keep-weekly 4 --keep-monthly 12
        # Once a day, because it reads and rewrites much of the repository.
        [ $$(date -u +%H) != 03 ] || restic prune --retry-lock 1h
    deploy:
      mode: replicated-job
      restart_policy: { condition: none }
      labels:
        skein.schedule: "0 * * * *"

  # Loads the dump into a new server in an empty directory, which replaces the volume only if this succeeds.
  restore:
    <<: *job
    command:
      - |
        choose_snapshot /all.sql
        mkdir -p $$PGDATA
        chown postgres: $$PGDATA
        gosu postgres initdb --auth trust
        echo "host all all all scram-sha-256" >>$$PGDATA/pg_hba.conf
        gosu postgres pg_ctl start -o "-c listen_addresses="
        # initdb has created the role postgres.
        restic dump $$snapshot /all.sql |
          sed '0,/^CREATE ROLE postgres;$$/{//d}' | psql -q -o /dev/null -v ON_ERROR_STOP=1 postgres
        # The backups log in with this swarm's password.
        psql -q -v ON_ERROR_STOP=1 <<'SQL'
        \set password `cat /run/secrets/db_password`
        alter role postgres password :'password';
        SQL
        gosu postgres pg_ctl stop --timeout 3600
    volumes: [data:/var/lib/postgresql/data, *shared-memory]
    deploy:
      <<: *manual
      labels:
        skein.schedule: manual
        skein.volume.access: replace

volumes:
  data:

secrets:
  db_password: { external: true }
  restic_password: { external: true }
  s3_credentials: { external: true }
