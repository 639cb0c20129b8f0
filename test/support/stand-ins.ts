/**
 * Stand-ins for the public images that the manual names, from Debian packages that are unpacked in `.cache/stand-ins`.
 * Each has the users, volumes and entrypoint of its public Dockerfile, and no program or certificate that the original lacks.
 */
import { execFileSync } from "node:child_process";
import { existsSync, globSync, readFileSync, realpathSync, statSync } from "node:fs";
import { join, relative } from "node:path";
import { type ImageRecipe, writeArchive } from "../../src/lab/image/archive.ts";
import { LayerWriter } from "../../src/lab/image/layer.ts";
import { librariesIn, unpackPackages } from "../../src/lab/image/packages.ts";
import { condaPrefix } from "./conda.ts";

const cache = new URL("../../.cache/stand-ins", import.meta.url).pathname;

export const slimPackages = ["bash", "dash", "coreutils", "sed", "grep", "findutils", "hostname", "libc-bin"];
const slimPrograms = "bash,cat,chmod,chown,date,env,find,grep,hostname,id,ln,locale,ls,mkdir,rm,sed,seq,sleep,timeout";
/** BusyBox has these in Debian, and not in Alpine. */
const notInAlpine = ["dpkg", "dpkg-deb", "httpd", "telnet", "tftp"];
const SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/** Starts a layer with the files that match, and the libraries that the `programs` need. */
export async function layerOf(root: string, programs: string[], data: string[] = []): Promise<LayerWriter> {
  const layer = new LayerWriter();
  for (const program of globSync(programs, { cwd: root })) {
    for (const path of [program, ...(await librariesIn(root, program))]) layer.copy(root, path);
  }
  for (const path of globSync(data, { cwd: root })) {
    if (statSync(join(root, path), { throwIfNoEntry: false })?.isFile()) layer.copy(root, path);
  }
  return layer;
}

/** Adds the accounts of root and of one more user. */
export const withUser = (layer: LayerWriter, name: string, id: number, home: string): LayerWriter =>
  layer
    .file("etc/passwd", `root:x:0:0::/root:/bin/sh\n${name}:x:${id}:${id}::${home}:/bin/sh\n`)
    .file("etc/group", `root:x:0:\n${name}:x:${id}:\n`);

const finishBase = (layer: LayerWriter) =>
  withUser(layer, "nobody", 65_534, "/").dir("root", 0o700).dir("tmp", 0o1777).finish();

/** A part of debian:slim, which has no BusyBox, wget, curl, nc or CA certificates. `root` needs `slimPackages`. */
export async function slimLayer(root: string) {
  const layer = await layerOf(root, [`{usr/,}bin/{${slimPrograms},dash}`], ["usr/lib/locale/C.utf8/**"]);
  return finishBase(layer.link("bin/sh", existsSync(join(root, "bin/dash")) ? "dash" : "/usr/bin/dash"));
}

/** BusyBox with all of its applets except `without`, by default as in Alpine. `root` needs the package `busybox`. */
export async function busyboxLayer(root: string, without = notInAlpine) {
  const [path = ""] = globSync("{usr/,}bin/busybox", { cwd: root });
  const layer = await layerOf(root, [path]);
  for (const applet of execFileSync(join(root, path), ["--list"], { encoding: "utf8" }).trim().split("\n")) {
    if (!without.includes(applet)) layer.link(`bin/${applet}`, `/${path}`);
  }
  return finishBase(layer);
}

/** The first server listens only on its socket, and is stopped again. */
const POSTGRES_ENTRYPOINT = `#!/bin/bash -e
case $1 in -*) set -- postgres "$@" ;; esac
[ "$1" = postgres ] || exec "$@"
[ -z "$POSTGRES_PASSWORD_FILE" ] || POSTGRES_PASSWORD=$(<"$POSTGRES_PASSWORD_FILE")
export POSTGRES_PASSWORD POSTGRES_PASSWORD_FILE=
mkdir -p "$PGDATA"
chmod 00700 "$PGDATA" || true
if [ $(id -u) = 0 ]; then chown -R postgres "$PGDATA"; exec gosu postgres "$0" "$@"; fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  initdb --no-sync --pwfile <(echo "\${POSTGRES_PASSWORD:?}")
  echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
  pg_ctl start -o "-c listen_addresses="
  [ "\${POSTGRES_DB:-postgres}" = postgres ] || psql -c "create database $POSTGRES_DB"
  pg_ctl stop
fi
exec "$@"
`;

const packagesRoot = () => unpackPackages(cache, [...slimPackages, "postgresql", "gosu", "busybox", "restic"]);

/** `layer` has a server in `home`. The image has C.UTF-8 in place of en_US.utf8. */
async function postgresImage(root: string, layer: LayerWriter, home: string, version: 17 | 18): Promise<ImageRecipe> {
  const volume = version === 17 ? "var/lib/postgresql/data" : "var/lib/postgresql";
  const data = version === 17 ? volume : `${volume}/${version}/docker`;
  withUser(layer, "postgres", 999, "/var/lib/postgresql")
    .copy(root, "usr/sbin/gosu")
    .dir("var/lib/postgresql", 0o1777, 999)
    .dir(volume, 0o1777, 999)
    .dir("var/run/postgresql", 0o3777, 999)
    .file("usr/local/bin/docker-entrypoint.sh", POSTGRES_ENTRYPOINT, 0o755);
  const config = {
    Entrypoint: ["docker-entrypoint.sh"],
    Cmd: ["postgres"],
    Env: [`PATH=${SYSTEM_PATH}:/${home}/bin`, "LANG=C.UTF-8", `PGDATA=/${data}`],
    ExposedPorts: { "5432/tcp": {} },
    StopSignal: "SIGINT",
    Volumes: { [`/${volume}`]: {} },
  };
  return { tags: [`postgres:${version}`], layers: [await slimLayer(root), await layer.finish()], config };
}

const POSTGRES_PROGRAMS = "bin/{postgres,initdb,psql,pg_{ctl,dump,dumpall,isready}}";
const listening = (sample: string) => `${readFileSync(sample)}listen_addresses = '*'\n`;

/** Has Debian's version of PostgreSQL. */
async function postgres(root: string): Promise<ImageRecipe> {
  const [home = ""] = globSync("usr/lib/postgresql/*", { cwd: root });
  const layer = await layerOf(
    root,
    [`${home}/${POSTGRES_PROGRAMS}`],
    [`${home}/lib/{plpgsql,dict_snowball}.so`, "usr/share/postgresql/*/{!(postgresql.conf.sample),*/**}"],
  );
  for (const sample of globSync("usr/share/postgresql/*/postgresql.conf.sample", { cwd: root }))
    layer.file(sample, listening(join(root, sample)));
  return postgresImage(root, layer.dir("usr/share/zoneinfo"), home, 17);
}

export const POSTGRES_18 = "postgres-18";

/** Has conda-forge's PostgreSQL 18. */
async function postgres18(root: string): Promise<ImageRecipe> {
  const prefix = realpathSync(condaPrefix(POSTGRES_18, "postgresql=18"));
  // Its files are looked up under the name with which the package was installed.
  const home = `${prefix.slice(1)}.new`;
  const programs = globSync(POSTGRES_PROGRAMS, { cwd: prefix });
  const libraries = execFileSync("ldd", programs, { cwd: prefix, encoding: "utf8" }).match(/(?<==> )\S+/g) ?? [];
  const data = [
    "lib/{plpgsql,dict_snowball}.so",
    "share/{*.{bki,sql,txt,sample},extension/plpgsql*,timezonesets/*,tsearch_data/*}",
  ];
  const layer = await layerOf(root, [], ["lib/*/lib{dl,m,pthread,resolv,rt}.so.*"]);
  layer.file(`${home}/share/postgresql.conf.sample`, listening(join(prefix, "share/postgresql.conf.sample")));
  const own = libraries.map((path) => relative(prefix, path)).filter((path) => !path.startsWith(".."));
  for (const path of [...programs, ...own, ...globSync(data, { cwd: prefix })])
    layer.copy(prefix, path, 0o755, `${home}/${path}`);
  return postgresImage(root, layer.dir(`${home}/share/zoneinfo`), home, 18);
}

/** restic's image, with a static `program` in place of Debian's older one, and `bundle` as its CA certificates. */
export async function resticImage(program?: string, bundle = ""): Promise<ImageRecipe> {
  const root = await packagesRoot();
  const layer = program
    ? new LayerWriter().copy("/", program, 0o755, "usr/bin/restic")
    : await layerOf(root, ["usr/bin/restic"]);
  layer.file("etc/ssl/certs/ca-certificates.crt", bundle);
  const config = { Entrypoint: ["/usr/bin/restic"], Cmd: [] };
  return { tags: ["restic/restic:latest"], layers: [await busyboxLayer(root), await layer.finish()], config };
}

const recipes = {
  postgres,
  postgres18,
  restic: () => resticImage(),
  busybox: async (root: string) => ({
    tags: ["busybox:latest"],
    layers: [await busyboxLayer(root, [])],
    config: { Cmd: ["sh"] },
  }),
};

export const standIn = async (name: keyof typeof recipes): Promise<ImageRecipe> => recipes[name](await packagesRoot());

/** The path of an archive for `docker load`, which is rebuilt when this file changes. The first call needs a network. */
export async function cachedArchive(name: string, images: () => Promise<ImageRecipe[]>): Promise<string> {
  const archive = join(cache, `${name}.tar`);
  if (existsSync(archive) && statSync(archive).mtimeMs > statSync(import.meta.filename).mtimeMs) return archive;
  await writeArchive(archive, await images());
  return archive;
}

export const standInArchive = (name: keyof typeof recipes): Promise<string> =>
  cachedArchive(name, async () => [await standIn(name)]);
