# A database with a nightly backup, retention and a manual restore; docs/backups.md explains them.
# The database is stopped during each backup; pg-dump.yml avoids that.
# Create the repository first. No job does, so that a backup fails if the share is not mounted.
version: "3.9"

x-restic: &restic
  image: restic/restic
  # Runs the job's command once the repository has answered, because restic itself retries for 15 minutes.
  entrypoint:
    - sh
    - -ec
    - |
      errors=$$(timeout -s KILL 40 restic cat config --no-lock -o s3.retries=1 2>&1 >/dev/null) ||
        { echo "Failed to open the repository: $${errors:-no answer within 40 seconds}" >&2; exit 1; }
      eval "$$0"
  environment:
    # Any restic backend will do. Pass its credentials as secrets.
    RESTIC_REPOSITORY: /repository
    RESTIC_PASSWORD_FILE: /run/secrets/restic_password
    # The host of this stack's snapshots, which separates them from all others in the repository.
    SERIES: 'stack-{{index .Service.Labels "com.docker.stack.namespace"}}'
    # A file that the database writes only when it is created. Its time tags the snapshots, so that those of a new,
    # empty database never displace the real ones. Without such a file, the tag changes with each new deployment.
    CREATION_FILE: /data/PG_VERSION
    DEPLOYMENT: "{{.Service.ID}}"
  secrets: [restic_password]

services:
  db:
    image: postgres:17
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes:
      - data:/var/lib/postgresql/data
      - { type: tmpfs, target: /dev/shm, tmpfs: { size: 268435456 } } # parallel queries outgrow 64 MB
    stop_grace_period: 2m
    deploy:
      replicas: ${DB_REPLICAS:-1} # 0 on new hosts, until the restore has succeeded

  backup:
    <<: *restic
    # The path, not ".", so that the root's mode is saved.
    command:
      - |
        [ -n "$$(ls -A /data)" ] || { echo "The volume is empty, so nothing was saved. See skein doctor." >&2; exit 1; }
        tag=$$(date -u -r "$$CREATION_FILE" +created-%Y-%m-%dT%H:%M:%SZ 2>/dev/null) || tag=deployment-$$DEPLOYMENT
        exec restic backup --host $$SERIES --tag $$tag /data
    volumes:
      - data:/data:ro
      - ${BACKUP_DIR:-/mnt/backup}:/repository # a network share that every node mounts
    deploy:
      mode: replicated-job
      restart_policy: { condition: none }
      labels:
        skein.schedule: "0 3 * * *"
        skein.volume.access: stopped
        skein.volume.timeout: 30m

  # A job of its own, so that the database is not stopped meanwhile.
  retention:
    <<: *restic
    # `unlock` removes only stale locks, such as that of a backup whose node was lost.
    command:
      - |
        restic unlock
        exec restic forget --host $$SERIES --group-by host,tags --prune \
          --keep-within 7d --keep-daily 7 --keep-weekly 4 --keep-monthly 12
    volumes:
      - ${BACKUP_DIR:-/mnt/backup}:/repository
    deploy:
      mode: replicated-job
      # Another stack may have locked the repository.
      restart_policy: { condition: on-failure, delay: 10m, max_attempts: 5 }
      labels:
        skein.schedule: "0 5 * * *"

  restore:
    <<: *restic
    command:
      - |
        groups=$$(restic snapshots --host $$SERIES --group-by tags --json)
        if [ -z "$$SNAPSHOT" ] && [ $$(echo "$$groups" | grep -o '"group_key"' | wc -l) -gt 1 ]; then
          restic snapshots --host $$SERIES
          echo "These snapshots have different tags, so the latest may be of a new database. Set SNAPSHOT to an ID." >&2
          exit 1
        fi
        exec restic restore $${SNAPSHOT:-latest} --host $$SERIES --verify --target /
    volumes:
      - data:/data
      - ${BACKUP_DIR:-/mnt/backup}:/repository
    deploy:
      mode: replicated-job
      replicas: 0 # only `skein job run` starts it
      restart_policy: { condition: none }
      labels:
        skein.schedule: manual
        skein.volume.access: replace

volumes:
  data:

secrets:
  db_password: { external: true }
  restic_password: { external: true }
