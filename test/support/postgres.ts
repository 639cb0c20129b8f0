/**
 * An image with Debian's PostgreSQL, built from packages that are unpacked in `.cache/postgres` and never installed.
 * PostgreSQL's own lock file does not work across containers, so the image holds a kernel lock and logs each start.
 */
import { existsSync, mkdirSync, readdirSync, statSync } from "node:fs";
import { join, relative } from "node:path";
import { writeArchive } from "../../src/lab/image/archive.ts";
import { LayerWriter } from "../../src/lab/image/layer.ts";
import { baseLayer } from "../../src/lab/image/library.ts";
import { librariesIn, unpackPackages } from "../../src/lab/image/packages.ts";

const cache = new URL("../../.cache/postgres", import.meta.url).pathname;

export const POSTGRES_IMAGE = "skein/postgres";

/** Every server process inherits descriptor 9, so the lock is free only when the last of them has exited. */
const SERVE = `#!/bin/sh
exec 9>>/data/lock
if flock -n 9; then echo alone >>/data/starts; else echo OVERLAP >>/data/starts; fi
if [ ! -d /data/pg ]; then
  rm -rf /data/new
  initdb --no-sync --no-locale --auth trust --username postgres /data/new >/dev/null || exit 1
  echo 'host all all all trust' >>/data/new/pg_hba.conf
  echo 'create table acks (id uuid primary key)' | postgres --single -D /data/new postgres >/dev/null || exit 1
  mv /data/new /data/pg
fi
exec postgres -D /data/pg -c listen_addresses='*' -c unix_socket_directories=/tmp -c jit=off -c shared_buffers=8MB
`;

/** Commits a row ten times a second on one connection, reconnects when it fails, and prints each acknowledged id. */
const COMMIT = `#!/bin/sh
while :; do
  printf '%s\\n' 'insert into acks values (gen_random_uuid()) returning id \\watch 0.1' |
    psql -qAt "host=$1 user=postgres connect_timeout=2 tcp_user_timeout=4000"
  sleep 0.5
done
`;

/** The path of the archive for `docker load`. The first call needs a network. */
export async function postgresArchive(): Promise<string> {
  const archive = join(cache, "postgres.tar");
  if (existsSync(archive) && statSync(archive).mtimeMs > statSync(import.meta.filename).mtimeMs) return archive;
  mkdirSync(cache, { recursive: true });
  const root = await unpackPackages(cache, ["postgresql", "busybox", "util-linux"]);
  const [version] = readdirSync(join(root, "usr/lib/postgresql"));
  const home = `usr/lib/postgresql/${version}`;
  const layer = new LayerWriter().dir("data", 0o777);
  const programs = ["bin/postgres", "bin/initdb", "bin/psql", "lib/plpgsql.so", "lib/dict_snowball.so"];
  for (const path of [...programs.map((name) => `${home}/${name}`), "usr/bin/flock"]) {
    layer.copy(root, path);
    if (!path.endsWith(".so")) for (const library of await librariesIn(root, path)) layer.copy(root, library);
  }
  for (const entry of readdirSync(join(root, "usr/share/postgresql"), { recursive: true, withFileTypes: true })) {
    if (entry.isFile()) layer.copy(root, relative(root, join(entry.parentPath, entry.name)), 0o644);
  }
  layer.dir("usr/share/zoneinfo").file("usr/bin/serve", SERVE, 0o755).file("usr/bin/commit", COMMIT, 0o755);
  const config = { Cmd: ["serve"], Env: [`PATH=/${home}/bin:/usr/bin:/bin`] };
  const layers = [await baseLayer(root), await layer.finish()];
  await writeArchive(archive, [{ tags: [`${POSTGRES_IMAGE}:latest`], layers, config }]);
  return archive;
}
