/** Which mounts hold a database, and who else writes to them. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { copyFileSync, mkdirSync, mkdtempDisposableSync, realpathSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { databaseOfImage } from "../../../../src/base/databases.ts";
import { childrenOf } from "../../../../src/base/process/process.ts";
import { Databases } from "../../../../src/engine/volumes/databases.ts";
import { localDirectoryDisk } from "../../../../src/engine/volumes/directory-contents.ts";
import { findServers, type ServerProcess } from "../../../../src/engine/volumes/server-processes.ts";
import { eventually } from "../../../support/wait.ts";
import { request, testHost } from "../fakes.ts";

test("a real server shows its working directory and its locks, and only descendants of the first process count", async () => {
  using dir = mkdtempDisposableSync(join(realpathSync(tmpdir()), "servers-"));
  for (const name of ["mysqld", "postgres"]) copyFileSync("/bin/bash", join(dir.path, name));
  const server = "exec 7>locked 8>open; flock 7; cd /; read -r _";
  using main = spawn("sh", ["-c", `./mysqld -c '${server}'; :`], { cwd: dir.path });
  using exec = spawn("./postgres", ["-c", "read -r _"], { cwd: dir.path });
  const look = () => findServers(main.pid ?? 0, [main.pid ?? 0, ...childrenOf(main.pid ?? 0), exec.pid ?? 0]);
  try {
    await eventually("the server has started", async () => (await look())[0]?.paths[0] === "/");
    const found = (await look()).map(({ server, paths }) => [server.name, ...paths]);
    assert.deepEqual(found, [["MySQL", "/", join(dir.path, "locked")]]);
  } finally {
    main.stdin.end();
  }
});

test("PostgreSQL shows where its write-ahead log and its tablespaces are", async () => {
  using dir = mkdtempDisposableSync(join(realpathSync(tmpdir()), "servers-"));
  copyFileSync("/bin/bash", join(dir.path, "postgres"));
  mkdirSync(join(dir.path, "pg_tblspc"));
  symlinkSync("/wal/pg", join(dir.path, "pg_wal"));
  symlinkSync("/fast/ts", join(dir.path, "pg_tblspc/16384"));
  using main = spawn("./postgres", ["-c", "read -r _"], { cwd: dir.path });
  const look = () => findServers(main.pid ?? 0, [main.pid ?? 0]);
  await eventually("the server has started", async () => (await look()).length > 0);
  assert.deepEqual(await (await look())[0]?.links?.(), ["/wal/pg", "/fast/ts"]);
  main.stdin.end();
});

const volume = (Source: string, Target: string, more = {}) => ({
  Type: "volume",
  Source,
  Target,
  VolumeOptions: { NoCopy: true },
  ...more,
});

async function world() {
  const host = await testHost({}, "/var/tmp");
  const ctx = host.engine.context;
  const servers = new Map<number, ServerProcess[]>();
  const counts = { looks: 0 };
  const databases = new Databases(ctx, localDirectoryDisk(ctx).identify, async (pid) => {
    counts.looks++;
    return servers.get(pid) ?? [];
  });
  let pids = 0;
  const create = async (name: string, Mounts: object[], config: object = {}, service?: string) => {
    const Labels = { "com.docker.swarm.service.id": service, "com.docker.swarm.service.name": service };
    const plain = request({ name, config: service ? { Labels, ...config } : config, host: { Mounts } });
    await host.engine.containers.create({ ...plain, ...(service && { task: { attachments: [], files: [] } }) });
    return ctx.registry.get(name);
  };
  const start = async (...args: Parameters<typeof create>) => {
    const container = await create(...args);
    await host.engine.containers.start(container.id);
    container.record.state.pid = ++pids;
    return container;
  };
  const runs = (name: string, image: string, paths: string[] = ["/"], startsSlowly = false, links: string[] = []) =>
    servers.set(ctx.registry.get(name).record.state.pid, [
      { server: databaseOfImage(image) ?? assert.fail(), paths, startsSlowly, links: async () => links },
    ]);
  const seen = async (name: string) => {
    const { mounts, isSettled } = await databases.look(ctx.registry.get(name));
    return [
      ...mounts.map(({ target, volume }) => `${target}${volume ? " anonymous" : ""}`),
      ...(isSettled ? [] : ["…"]),
    ].join();
  };
  const beside = async (name: string, starting: string[] = []) =>
    (await databases.serversBeside(ctx.registry.get(name), starting)).map((other) => other.name).join();
  return {
    host,
    databases,
    counts,
    create,
    start,
    runs,
    seen,
    beside,
    [Symbol.asyncDispose]: () => host[Symbol.asyncDispose](),
  };
}

const imageVolume = (path: string) => ({ Volumes: { [path]: {} } });
const twoVolumes = [volume("data", "/data"), volume("backups", "/backups")];

test("a mount becomes part of a database when it gets a tablespace, and one for backups does not", async () => {
  await using w = await world();
  await w.start("db", [...twoVolumes, volume("fast", "/fast")]);
  w.runs("db", "postgres", ["/data"]);
  assert.equal(await w.seen("db"), "/data");
  w.runs("db", "postgres", ["/data"], false, ["/fast/ts"]);
  assert.equal(await w.seen("db"), "/data,/fast");
});

test("a server that is still opening its files does not claim a volume for backups", async () => {
  await using w = await world();
  await w.start("db", twoVolumes, imageVolume("/data/configdb"));
  w.runs("db", "mongo");
  assert.equal(await w.seen("db"), "…");
  w.runs("db", "mongo", ["/", "/data/mongod.lock"]);
  assert.equal(await w.seen("db"), "/data");
  w.runs("db", "mongo");
  w.host.clock.advance(60_000);
  assert.equal(await w.seen("db"), "/data", "it is restarting");
});

test("a server that shows no mount has each writable directory, and an anonymous one once it has files", async () => {
  await using w = await world();
  writeFileSync(join(w.host.root, "settings"), "");
  const others = [
    volume("keys", "/keys", { ReadOnly: true }),
    { Type: "bind", Source: join(w.host.root, "settings"), Target: "/settings" },
  ];
  await w.start("one", [volume("data", "/data"), ...others]);
  w.runs("one", "minio");
  assert.equal(await w.seen("one"), "/data");
  const several = await w.start("several", twoVolumes, imageVolume("/own"));
  await w.start("java", twoVolumes);
  w.runs("several", "minio");
  w.runs("java", "elasticsearch", ["/"], true);
  assert.deepEqual([await w.seen("several"), await w.seen("java")], ["…", "…"]);
  w.host.clock.advance(10_000);
  assert.deepEqual([await w.seen("several"), await w.seen("java")], ["/data,/backups", "…"]);
  writeFileSync(join(several.record.mounts.at(-1)?.source ?? "", "rows"), "row");
  await w.host.engine.containers.kill("several");
  assert.equal(await w.seen("several"), "/data,/backups,/own anonymous");
});

test("Redis is a cache unless it mounts a directory, and a database in memory has no mount", async () => {
  await using w = await world();
  for (const [name, image, mounts, expected] of [
    ["cache", "redis", [], ""],
    ["mounted", "redis", [volume("data", "/var/lib/redis")], "/data anonymous"],
    ["throwaway", "postgres", [], "/data anonymous"],
    ["memory", "postgres", [{ Type: "tmpfs", Target: "/data" }, volume("dumps", "/dumps")], ""],
  ] as const) {
    await w.start(name, [...mounts], imageVolume("/data"));
    w.runs(name, image, ["/data"]);
    assert.equal(await w.seen(name), expected, name);
  }
});

test("a container has no server after ten seconds, unless its command is one", async () => {
  await using w = await world();
  await w.start("dump", twoVolumes, { Cmd: ["pg_dump", "-U", "postgres"] });
  await w.start("slow", twoVolumes, { Cmd: ["docker-entrypoint.sh", "postgres"] });
  assert.equal(await w.seen("dump"), "…");
  w.host.clock.advance(10_000);
  assert.deepEqual([await w.seen("dump"), await w.seen("slow")], ["", "…"]);
});

test("a client that fails has no server, but one that was killed may have been about to start it", async () => {
  await using w = await world();
  for (const [name, exitCode, expected] of [
    ["failed", 1, ""],
    ["killed", 137, "…"],
  ] as const) {
    const container = await w.create(name, twoVolumes, { Cmd: ["pg_dump"] });
    Object.assign(container.record.state, { status: "exited", exitCode });
    assert.equal(await w.seen(name), expected);
  }
});

test("a server is beside a container that writes its directory at the same path, under any name", async () => {
  await using w = await world();
  const db = await w.start("db", twoVolumes);
  const path = db.record.mounts[0]?.source ?? "";
  symlinkSync(path, join(w.host.root, "link"));
  mkdirSync(join(path, "part"));
  const cases = {
    same: [volume("data", "/data"), "db"],
    linked: [{ Type: "bind", Source: join(w.host.root, "link"), Target: "/data" }, "db"],
    reader: [volume("data", "/data", { ReadOnly: true }), ""],
    elsewhere: [volume("data", "/files"), ""],
    other: [volume("other", "/data"), ""],
    part: [volume("data", "/data", { VolumeOptions: { NoCopy: true, Subpath: "part" } }), ""],
    dumps: [volume("backups", "/backups"), ""],
  } as const;
  for (const [name, [mount]] of Object.entries(cases)) await w.create(name, [mount]);
  assert.equal(await w.beside("same"), "");
  w.runs("db", "postgres", ["/data"]);
  for (const [name, [, expected]] of Object.entries(cases)) assert.equal(await w.beside(name), expected, name);
  await w.host.engine.containers.kill("db");
  assert.equal(await w.beside("same"), "");
});

test("two images of one server do not start together, and a start looks at one replica of each service", async () => {
  await using w = await world();
  const mounts = [volume("data", "/data")];
  const first = await w.create("first", mounts);
  const second = await w.create("second", mounts);
  first.record.config.Image = "postgres";
  second.record.config.Image = "pgvector/pgvector";
  assert.deepEqual([await w.beside("second"), await w.beside("second", [first.id])], ["", "first"]);
  for (let slot = 1; slot <= 8; slot++) await w.start(`worker.${slot}`, mounts, {}, "worker");
  assert.equal(await w.beside("second"), "");
  assert.equal(w.counts.looks, 1);
});

test("docker compose up starts nothing new on the files of a task's server", async () => {
  await using w = await world();
  const mounts = [volume("data", "/data")];
  const compose = (oneoff: string, more = {}) => ({
    Cmd: ["other"],
    Labels: { "com.docker.compose.oneoff": oneoff, ...more },
  });
  const refusal = async (name: string) =>
    w.databases.refuseSecondServer(w.host.engine.context.registry.get(name)).then(() => "", String);
  await w.start("sidecar", mounts, compose("False"));
  await w.create("up", mounts, compose("False"));
  await w.create("run", mounts, compose("True"));
  await w.create("allowed", mounts, compose("False", { "skein.placement.writers": "multiple" }));
  await w.start("plain", mounts);
  w.runs("plain", "postgres");
  assert.equal(await refusal("up"), "", "no task is involved");
  await w.start("shop_db.1.a", mounts, {}, "shop_db");
  assert.equal(await refusal("up"), "", "the task is no server");
  w.runs("shop_db.1.a", "postgres");
  assert.match(await refusal("up"), /service shop_db runs PostgreSQL on volume data/);
  for (const name of ["sidecar", "run", "allowed"]) assert.equal(await refusal(name), "", name);
});

test("only a writable directory on a disk is local", async () => {
  await using w = await world();
  writeFileSync(join(w.host.root, "file"), "");
  const bind = (Source: string, Target: string, ReadOnly = false) => ({ Type: "bind", Source, Target, ReadOnly });
  await w.create("app", [
    bind(w.host.root, "/disk"),
    bind(w.host.root, "/read", true),
    bind(join(w.host.root, "file"), "/file"),
    bind("/dev/shm", "/memory"),
  ]);
  const local = (await w.host.engine.containers.mounts("app")).flatMap(({ target, isLocal }) =>
    isLocal ? target : [],
  );
  assert.deepEqual(local, ["/disk"]);
});

test("a pinned anonymous volume outlasts its container and a prune", async () => {
  await using w = await world();
  const { engine } = w.host;
  const { record } = await w.create("db", [], { Volumes: { "/pinned": {}, "/seen": {}, "/scratch": {} } });
  const [pinned = "", seen = ""] = record.mounts.map(({ name }) => name);
  const left = () =>
    engine.context.volumes
      .all()
      .map(({ name }) => name)
      .sort();
  engine.pruneExemptions.set({ volumes: [pinned], images: [] });
  await engine.containers.remove("db", { force: true, volumes: true, keptVolumes: [seen] });
  assert.deepEqual(left(), [pinned, seen].sort());
  await engine.volumes.prune(new Map([["all", ["true"]]]));
  assert.deepEqual(left(), [pinned]);
});
