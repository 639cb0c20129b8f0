# A database with a backup job and a restore job; docs/backups.md explains them.
# Both jobs have 0 replicas, so that a deploy runs neither.
version: "3.9"

x-restic: &restic
  image: restic/restic
  entrypoint: [sh, -ec]
  environment:
    # Any restic backend will do. Pass its credentials as secrets.
    RESTIC_REPOSITORY: /repository
    RESTIC_PASSWORD_FILE: /run/secrets/restic_password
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
    # A fixed --host, because each task has another host name. The path, not ".", so that the root's mode is saved.
    command: ["restic cat config >/dev/null 2>&1 || restic init; exec restic backup --host db /data"]
    volumes:
      - data:/data:ro
      - ${BACKUP_DIR:-/mnt/backup}:/repository # a network share that every node mounts
    deploy:
      mode: replicated-job
      replicas: 0
      restart_policy: { condition: none }
      labels:
        skein.volume.access: stopped
        skein.volume.timeout: 30m

  restore:
    <<: *restic
    command: ["exec restic restore $${SNAPSHOT:-latest} --host db --verify --target /"]
    volumes:
      - data:/data
      - ${BACKUP_DIR:-/mnt/backup}:/repository
    deploy:
      mode: replicated-job
      replicas: 0
      restart_policy: { condition: none }
      labels:
        skein.volume.access: replace

volumes:
  data:

secrets:
  db_password: { external: true }
  restic_password: { external: true }
