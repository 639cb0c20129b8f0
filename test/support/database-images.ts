/**
 * Images with Debian's MariaDB and Redis, from packages that are unpacked in `.cache/databases`. Each has the volume, working
 * directory and entrypoint of its public Dockerfile.
 */
import { existsSync, mkdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { writeArchive } from "../../src/lab/image/archive.ts";
import { unpackPackages } from "../../src/lab/image/packages.ts";
import { busyboxLayer, layerOf, withUser } from "./stand-ins.ts";

const cache = new URL("../../.cache/databases", import.meta.url).pathname;

const MARIADB_ENTRYPOINT = `#!/bin/sh -e
case $1 in -*) set -- mariadbd "$@" ;; esac
[ "$1" = mariadbd ] || exec "$@"
chown -R mysql /var/lib/mysql
[ -d /var/lib/mysql/mysql ] || mariadb-install-db --basedir=/usr --datadir=/var/lib/mysql --force --skip-test-db >/dev/null
exec "$@"
`;
const MARIADB_SETTINGS = `[client-server]
socket = /tmp/mysqld.sock
[mariadbd]
user = mysql
datadir = /var/lib/mysql
innodb_buffer_pool_size = 16M
innodb_log_file_size = 4M
`;
const REDIS_ENTRYPOINT = `#!/bin/sh
case $1 in -*) set -- redis-server "$@" ;; esac
exec "$@"
`;

/** The path of the archive for `docker load`, with `mariadb` and `redis:7`. The first call needs a network. */
export async function databaseArchive(): Promise<string> {
  const archive = join(cache, "databases.tar");
  if (existsSync(archive) && statSync(archive).mtimeMs > statSync(import.meta.filename).mtimeMs) return archive;
  mkdirSync(cache, { recursive: true });
  const root = await unpackPackages(cache, ["mariadb-server-core", "mariadb-client-core", "redis-tools", "busybox"]);
  const base = await busyboxLayer(root);
  const mariadb = await layerOf(
    root,
    ["usr/sbin/mariadbd", "usr/bin/{mariadb,my_print_defaults,resolveip}"],
    ["usr/bin/mariadb-install-db", "usr/share/{mysql,mariadb}/{*.sql,english/*,charsets/*}"],
  );
  withUser(mariadb, "mysql", 999, "/var/lib/mysql")
    .dir("var/lib/mysql", 0o755, 999)
    .file("etc/mysql/my.cnf", MARIADB_SETTINGS)
    .file("usr/bin/docker-entrypoint.sh", MARIADB_ENTRYPOINT, 0o755);
  // Debian's server is a link to this program, which acts by its name.
  const redis = (await layerOf(root, ["usr/bin/redis-{cli,check-rdb}"]))
    .link("usr/bin/redis-server", "redis-check-rdb")
    .dir("data")
    .file("usr/bin/docker-entrypoint.sh", REDIS_ENTRYPOINT, 0o755);
  const common = { Entrypoint: ["docker-entrypoint.sh"], Env: ["PATH=/usr/sbin:/usr/bin:/bin"] };
  await writeArchive(archive, [
    {
      tags: ["mariadb:latest"],
      layers: [base, await mariadb.finish()],
      config: { ...common, Cmd: ["mariadbd"], Volumes: { "/var/lib/mysql": {} } },
    },
    {
      tags: ["redis:7"],
      layers: [base, await redis.finish()],
      config: { ...common, Cmd: ["redis-server"], WorkingDir: "/data", Volumes: { "/data": {} } },
    },
  ]);
  return archive;
}

/** A shell command that becomes an idle process with a server's name, in an image that has bash, such as the lab's `alpine`. */
export const posingAs = (program = "postgres"): string =>
  `cp /bin/bash /tmp/${program}; exec /tmp/${program} -c "sleep 1d; :"`;
