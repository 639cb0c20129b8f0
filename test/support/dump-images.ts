/**
 * Stand-ins for the images of docs/examples/pg-dump.yml: Debian's PostgreSQL with the paths, programs and variables of
 * the official image, and conda-forge's restic. Its rclone serves S3.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync } from "node:fs";
import { join, relative } from "node:path";
import { writeArchive } from "../../src/lab/image/archive.ts";
import { LayerWriter } from "../../src/lab/image/layer.ts";
import { baseLayer } from "../../src/lab/image/library.ts";
import { librariesIn, unpackPackages } from "../../src/lab/image/packages.ts";
import { condaPrefix } from "./conda.ts";

const cache = new URL("../../.cache/dump-images", import.meta.url).pathname;

export const S3_PROGRAMS = "restic-rclone";
export const s3Programs = (): string => condaPrefix(S3_PROGRAMS, "restic>=0.17", "rclone>=1.65");

const SERVE = `#!/bin/sh -e
chown postgres: $PGDATA
chmod 700 $PGDATA
if [ ! -s $PGDATA/PG_VERSION ]; then
  gosu postgres initdb --no-sync --auth trust --pwfile $POSTGRES_PASSWORD_FILE
  echo 'host all all all scram-sha-256' >>$PGDATA/pg_hba.conf
  echo "create database $POSTGRES_DB" | gosu postgres postgres --single postgres
fi
exec gosu postgres postgres -c listen_addresses='*'
`;

/** The path of the archive for `docker load`, with `postgres:17` and `restic/restic`. The first call needs a network. */
export async function dumpImagesArchive(): Promise<string> {
  const archive = join(cache, "images.tar");
  if (existsSync(archive) && statSync(archive).mtimeMs > statSync(import.meta.filename).mtimeMs) return archive;
  mkdirSync(cache, { recursive: true });
  const root = await unpackPackages(cache, ["postgresql", "busybox", "bash", "sed", "gosu"]);
  const [version] = readdirSync(join(root, "usr/lib/postgresql"));
  const home = `usr/lib/postgresql/${version}`;
  const layer = new LayerWriter().dir("var/lib/postgresql/data").dir("var/run/postgresql", 0o1777);
  const tools = ["postgres", "initdb", "psql", "pg_ctl", "pg_dump", "pg_dumpall"].map((name) => `${home}/bin/${name}`);
  for (const path of [...tools, "bin/bash", "bin/sed"]) {
    layer.copy(root, path);
    for (const library of await librariesIn(root, path)) layer.copy(root, library);
  }
  layer.copy(root, "usr/sbin/gosu");
  for (const name of ["plpgsql", "dict_snowball"]) layer.copy(root, `${home}/lib/${name}.so`);
  for (const entry of readdirSync(join(root, "usr/share/postgresql"), { recursive: true, withFileTypes: true })) {
    if (entry.isFile()) layer.copy(root, relative(root, join(entry.parentPath, entry.name)), 0o644);
  }
  layer
    .dir("usr/share/zoneinfo")
    .file("usr/bin/serve", SERVE, 0o755)
    .file("etc/passwd", "root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n")
    .file("etc/group", "root:x:0:\npostgres:x:999:\n");
  const Env = [`PATH=/${home}/bin:/usr/sbin:/usr/bin:/bin`, "PGDATA=/var/lib/postgresql/data"];
  const config = { Cmd: ["serve"], Env, StopSignal: "SIGINT", Volumes: { "/var/lib/postgresql/data": {} } };
  const restic = new LayerWriter().file("usr/bin/restic", readFileSync(join(s3Programs(), "bin/restic")), 0o755);
  await writeArchive(archive, [
    { tags: ["postgres:17"], layers: [await baseLayer(root), await layer.finish()], config },
    { tags: ["restic/restic:latest"], layers: [await restic.finish()], config: { Cmd: ["restic"] } },
  ]);
  return archive;
}
