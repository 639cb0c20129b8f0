# A database with a nightly backup, retention and a manual restore; docs/backups.md explains them.
# Create the repository first. No job does, so that a backup fails if the share is not mounted.
version: "3.9"

x-restic: &restic
  image: restic/restic
  entrypoint: [sh, -ec]
  environment:
    # Any restic backend will do. Pass its credentials as secrets.
    RESTIC_REPOSITORY: /repository
    RESTIC_PASSWORD_FILE: /run/secrets/restic_password
    # The host of this stack's snapshots, which separates them from all others in the repository.
    SERIES: 'stack-{{index .Service.Labels "com.docker.stack.namespace"}}'
  secrets: [restic_password]

services:
  db:
    image: postgres:17
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes: [data:/var/lib/postgresql/data]
    stop_grace_period: 2m
    deploy:
      labels:
        skein.placement.stay: "true"

  backup:
    <<: *restic
    # The path, not ".", so that the root's mode is saved.
    command: ["exec restic backup --host $$SERIES /data"]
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
      - restic unlock; exec restic forget --host $$SERIES --keep-daily 7 --keep-weekly 4 --keep-monthly 12 --prune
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
    command: ["exec restic restore $${SNAPSHOT:-latest} --host $$SERIES --verify --target /"]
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
