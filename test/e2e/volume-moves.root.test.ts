/**
 * Moves, backups and restores of a PostgreSQL whose client keeps committing, with the stack of docs/examples/restic.yml.
 * `--long` makes the database 500 MB, and adds a fault in every phase of a move.
 */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { call } from "../../src/base/engine-client.ts";
import { terminate } from "../../src/base/process/process.ts";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { open } from "../../src/engine/swarm/volumes/handshake.ts";
import { dockerOk } from "../../src/lab/docker.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { runCommand } from "../../src/lab/process.ts";
import { transferConnection, VOLUMES_ALPN } from "../../src/swarm/ca/transport.ts";
import { checkCalls } from "../../src/swarm/calls/check-calls.ts";
import { callerAt } from "../../src/swarm/calls/node-call.ts";
import type { PinnedSlotView, VolumeMoveView } from "../../src/swarm/volumes/move-views.ts";
import type { OldCopy } from "../../src/swarm/volumes/transfers.ts";
import { cable, ensureDaemon, killDaemon } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { isLong, longOnly } from "../support/long-form.ts";
import { POSTGRES_IMAGE, postgresArchive } from "../support/postgres.ts";
import { standInArchive } from "../support/stand-ins.ts";
import { startCases } from "../support/start-cases.ts";
import { despiteErrors, eventually, HANG_TIMEOUT_MS } from "../support/wait.ts";

const root = new URL("../..", import.meta.url).pathname;
const workers = ["worker-1", "worker-2"];
const [DB, VOLUME] = ["shop_db", "shop_data"];

// The first run downloads packages, which must not count against a test's time limit.
const [postgres, restic] = [await postgresArchive(), await standInArchive("restic")];
const scratch = mkdtempSync(join(tmpdir(), "skein-moves-"));
let lab: TestLab;
/** When each server ran, by container. All hosts have this machine's clock. */
const servers = new Map<string, { from: number; to: number }>();

const manager = (command: string) => lab.ok("manager", ...command.split(" "));
const api = (method: string, path: string, host = "manager") =>
  call({ kind: "unix", path: lab.host(host).socket }, { method, path: `/skein/v1/${path}`, timeoutMs: 0 });
const otherThan = (worker: string) => workers.find((name) => name !== worker) as string;
const tasks = (name: string, format: string) =>
  lab.ok("manager", "service", "ps", "--no-trunc", "--format", format, name);
const newest = async (name: string) =>
  (await tasks(name, "{{.Node}} {{.CurrentState}} {{.Error}}")).split("\n")[0] ?? "";
const shows = (name: string, text: RegExp) =>
  eventually(`${name} shows ${text}`, async () => assert.match(await newest(name), text) ?? true);
const containerOn = (host: string, service = DB) =>
  lab.ok(host, "ps", "-q", "--filter", `label=com.docker.swarm.service.name=${service}`);

/** A fetched image has no tag. */
const imageId = () => manager(`image inspect -f {{.Id}} ${POSTGRES_IMAGE}`);

const skein = (command: string) =>
  runCommand([`${root}bin/skein`, ...command.split(" "), "-H", `unix://${lab.host("manager").socket}`], {
    timeoutMs: 5 * HANG_TIMEOUT_MS,
  });

async function succeeds(command: string): Promise<string> {
  const { code, stdout, stderr } = await skein(command);
  assert.equal(code, 0, `${stdout}${stderr}${lab.warnings().join("\n")}`);
  return stdout;
}

async function refused(command: string, message: RegExp): Promise<string> {
  const { code, stderr } = await skein(command);
  assert.match(stderr, message);
  assert.equal(code, 1);
  return stderr;
}

/** The example, with the test's image. That has its data in /data, and needs a network that the client can join. */
async function deploy(): Promise<void> {
  const db = {
    image: POSTGRES_IMAGE,
    user: "nobody",
    volumes: ["data:/data"],
    stop_grace_period: "1s",
    networks: ["net"],
    deploy: { placement: { constraints: ["node.role==worker"] }, restart_policy: { delay: "1s" } },
  };
  // The result must not depend on the time of day.
  const manual = { deploy: { labels: { "skein.schedule": "manual" } } };
  const services = { db, backup: manual, retention: manual };
  const override = join(scratch, "override.json");
  writeFileSync(override, JSON.stringify({ version: "3.9", services, networks: { net: { external: true } } }));
  await manager(`stack deploy --resolve-image never -c ${root}docs/examples/restic.yml -c ${override} shop`);
}

async function pinnedTo(service = DB): Promise<string> {
  const { slots } = (await api("GET", "pins")) as { slots: PinnedSlotView[] };
  return slots.find((slot) => slot.service === service)?.node ?? "";
}

const acknowledged = async () =>
  (await manager("logs client")).split("\n").filter((line) => /^[\da-f-]{36}$/.test(line));

const sql = async (host: string, query: string) =>
  lab.ok(host, "exec", await containerOn(host), "psql", "-h", "/tmp", "-U", "postgres", "-Atc", query);

/** Sealed volumes and tombstones have a status. */
async function isMountable(host: string): Promise<boolean> {
  const { code, stdout } = await lab.try(host, "volume", "inspect", VOLUME);
  return code === 0 && JSON.parse(stdout)[0].Status === undefined;
}

async function recordServers(host: string): Promise<void> {
  const ids = await lab.ok(host, "ps", "-aq", "--filter", `label=com.docker.swarm.service.name=${DB}`);
  const format = "{{.Id}} {{.State.Status}} {{.State.StartedAt}} {{.State.FinishedAt}}";
  // One may have been removed meanwhile.
  const { stdout } = await lab.try(host, "inspect", "--format", format, ...ids.split("\n"));
  for (const [id = "", status, from = "", to = ""] of stdout.split("\n").map((line) => line.split(" "))) {
    if (Date.parse(from) > 0)
      servers.set(id, { from: Date.parse(from), to: status === "exited" ? Date.parse(to) : Date.now() });
  }
}

/** Waits until the database serves its client on the node of its pin, and returns that node. */
async function served(hosts = workers, rows?: string[]): Promise<string> {
  const host = await eventually(
    "the database accepts commits",
    despiteErrors(async () => {
      const [pinned, count] = [await pinnedTo(), "select count(*) from acks"];
      assert.match(await newest(DB), new RegExp(`^${pinned} Running`));
      const first = await sql(pinned, count);
      return (await sql(pinned, count)) !== first && pinned;
    }),
  );
  const acks = rows ?? (await acknowledged());
  const stored = new Set((await sql(host, "select id from acks")).split("\n"));
  assert.deepEqual(
    acks.filter((ack) => !stored.has(ack)),
    [],
    "acknowledged rows are lost",
  );
  for (const one of hosts) {
    assert.equal(await isMountable(one), one === host, `the volume on ${one}`);
    await recordServers(one);
  }
  const runs = [...servers.values()].sort((a, b) => a.from - b.from);
  assert.ok(
    runs.every(({ from }, at) => from >= (runs[at - 1]?.to ?? 0)),
    `two servers ran: ${JSON.stringify(runs)}`,
  );
  return host;
}

async function removeOldCopies(host: string): Promise<void> {
  for (const { id, volume } of (await api("GET", "transfers/old-copies", host)) as OldCopy[]) {
    await api("DELETE", `transfers/old-copies/${id}/${volume}`, host);
  }
}

const NODE_DOWN = /state.new=down/;
/** The CLI would round `--until 0s` down to a whole second. */
const swarmEvents = (since: number) =>
  manager(`events --since ${since} --until ${new Date().toISOString()} --filter scope=swarm`);

const load = (host: string, archive: string) =>
  dockerOk(lab.host(host), ["load", "-q", "-i", archive], { timeoutMs: 3 * HANG_TIMEOUT_MS });

before(async () => {
  lab = await TestLab.up("volmove", "10.161.160.0/24", { hosts: 3, images: [] });
  // No registry has the images, so the target of a move or a job must get them from the manager.
  await Promise.all([load("manager", postgres), load("manager", restic), lab.swarm()]);
  process.env.BACKUP_DIR = join(scratch, "repository");
  mkdirSync(process.env.BACKUP_DIR);
  writeFileSync(join(scratch, "password"), "secret");
  for (const name of ["db_password", "restic_password"]) await manager(`secret create ${name} ${scratch}/password`);
  await manager("network create --driver overlay --attachable net");
  await deploy();
  await manager(`run -d --name client --network net ${POSTGRES_IMAGE} commit ${DB}`);
  await served();
});

after(async () => {
  await lab?.[Symbol.asyncDispose]();
  removeTree(scratch);
});

test("a dry run and each refusal leave the task running", async () => {
  const source = await pinnedTo();
  const [target, container] = [otherThan(source), await containerOn(source)];
  const plan = await succeeds(`service move --dry-run ${DB}.1 ${target}`);
  assert.match(plan, new RegExp(`^shop_db.1: from ${source} to ${target}, which has [\\d.]+ .iB free\n`));
  assert.match(plan, /\nshop_data +[\d.]+ MiB +\d+\nrestarts: shop_db.1\n$/);
  await refused(`service move --dry-run --verify fully ${DB}.1 ${target}`, /invalid verification 'fully'/);
  await refused(`service move --dry-run --max-downtime 5 ${DB}.1 ${target}`, /invalid maximum downtime '5'/);
  await refused(
    `service move ${DB}.1 manager`,
    /constraints not satisfied\n +docker service update --constraint-rm node.role==worker/,
  );
  await lab.ok(target, "volume", "create", VOLUME);
  const other = await lab.ok(source, "create", "-v", `${VOLUME}:/data`, await imageId());
  await refused(
    `service move ${DB}.1 ${target}`,
    /container \w+ also uses volume shop_data[\s\S]+already has a volume shop_data/,
  );
  await lab.ok(target, "volume", "rm", VOLUME);
  await lab.ok(source, "rm", other);
  await refused(`service move --cancel ${DB}.1`, /shop_db.1 is not being moved/);
  assert.deepEqual([await containerOn(source), await tasks(DB, "{{.Node}}")], [container, source]);
});

test("a running job delays the stop, no third node can join the transfer, and a cancellation changes nothing", async () => {
  const source = await pinnedTo();
  const [target, container] = [otherThan(source), await containerOn(source)];
  const job = `--mode replicated-job --label skein.volume.access=live --stop-grace-period 0s --mount src=${VOLUME},dst=/data,ro`;
  await manager(`service create -d --no-resolve-image --name reader ${job} ${POSTGRES_IMAGE} sleep 9999`);
  await shows("reader", new RegExp(`^${source} Running`));
  const { id } = (await api("POST", `services/${DB}/move?slot=1&node=${target}`)) as VolumeMoveView;
  const viewOf = () => api("GET", `volume-moves/${id}`) as Promise<VolumeMoveView>;
  await eventually("a pass has ended", async () => (await viewOf()).expectedDowntimeMs !== undefined);

  const dial = async (host: string, opening: Parameters<typeof open>[1]) => {
    const read = (name: string) => readFileSync(`${lab.host(host).stateDir}/swarm/certificates/swarm-${name}`, "utf8");
    const node = { rootPem: read("root-ca.crt"), certPem: read("node.crt"), keyPem: read("node.key") };
    const socket = await transferConnection(`${lab.host("manager").address}:2377`, VOLUMES_ALPN, node);
    await open(socket, opening, AbortSignal.timeout(HANG_TIMEOUT_MS)).finally(() => socket.destroy());
  };
  for (const host of ["manager", target]) {
    await assert.rejects(dial(host, { op: "send", id, volume: VOLUME, step: "copy" }), /no move \w+ copies volume/);
    await assert.rejects(dial(host, { op: "receive", token: id }), /was not asked to receive/);
  }
  assert.equal((await viewOf()).state, "copying");

  await succeeds(`service move --cancel ${DB}.1`);
  await eventually("the move is aborted", async () => (await viewOf()).state === "aborted");
  await manager("service rm reader");
  await eventually("the job is gone", async () => !(await lab.ok(source, "ps", "-aq", "--filter", "name=reader")));
  assert.deepEqual([await served(), await containerOn(source)], [source, container]);
});

test("the database moves to the other worker, and back with a drain: no row is lost, and no node goes down", async () => {
  const source = await pinnedTo();
  const [target, since] = [otherThan(source), Math.floor(Date.now() / 1000)];
  if (isLong)
    await sql(source, "create table ballast as select repeat(md5(n::text), 32) from generate_series(1, 450000) n");
  const output = await succeeds(`service move ${DB}.1 ${target}`);
  assert.match(
    output,
    new RegExp(`\nshop_db.1 moved to ${target}; it was down for [\\d.]+ s\n${source} keeps 1 old copy`),
  );
  assert.equal(await served(), target);
  assert.equal(await newest(DB).then((line) => /data left/.test(line)), false);

  assert.match(
    await succeeds(`node drain --move-volumes --verify full ${target}`),
    /moved to worker-\d[\s\S]+is drained/,
  );
  assert.equal(await served(), source);
  await manager(`node update --availability active ${target}`);
  const events = await swarmEvents(since);
  assert.deepEqual(events.match(/move_\w+/g)?.slice(0, 3), ["move_started", "move_stopping", "move_committed"]);
  assert.doesNotMatch(events, NODE_DOWN);
  if (!isLong) return;
  await sql(source, "drop table ballast");
  await sql(source, "alter system set max_wal_size = 32");
  await sql(source, "select pg_reload_conf()");
  await sql(source, "checkpoint");
});

test("a node finds what would fail a task's start, and creates nothing", async () => {
  const host = "manager";
  const image = await imageId();
  const engine = { kind: "unix", path: lab.host(host).socket } as const;
  const ask = callerAt(engine);
  const objects = () => Promise.all(["volume ls -q", "ps -aq", "network ls -q"].map(manager));
  await runCommand(["tar", "-cf", join(scratch, "files.tar"), "-C", scratch, "password"]);
  const foreign = await manager(`import --platform linux/s390x ${scratch}/files.tar`);
  const before = await objects();
  for (const [task, expected] of startCases({ image, foreign, directory: scratch })) {
    const problems = await ask(checkCalls.task, { task, fetch: false, incoming: [] });
    assert.match(problems.join("\n"), expected);
  }
  assert.deepEqual(await objects(), before);
  assert.equal(existsSync(join(scratch, "missing")), false);
});

test("a drain moves a database once its port is free and its nested volume is rescued", longOnly, async () => {
  const target = await pinnedTo();
  const source = otherThan(target);
  await manager(`run --name template --network none ${POSTGRES_IMAGE} mkdir -pm 777 /srv/data`);
  // The second volume has only the image's files.
  const volumes = 'VOLUME ["/srv/data", "/usr/share/postgresql"]';
  await lab.ok("manager", "commit", "--change", volumes, "template", "nested");
  const create = `service create -d --no-resolve-image --stop-grace-period 0s --update-monitor 1ms --constraint node.hostname==${source}`;
  const mounts =
    "--mount src=plain,dst=/srv --mount src=shared,dst=/usr/share --publish mode=host,published=5433,target=5432";
  const serve = "sed s,/data,/srv/data,g /usr/bin/serve >/tmp/serve; exec sh /tmp/serve";
  // Only a task that was created before its pin has an anonymous volume below its own.
  await lab.ok(
    "manager",
    ...`${create} --name plain --label skein.placement.stay=false --user nobody --constraint node.role==worker ${mounts} nested`.split(
      " ",
    ),
    "sh",
    "-c",
    serve,
  );
  await manager(`${create} --name agent --mode global --mount src=cache,dst=/cache ${POSTGRES_IMAGE} sleep 9999`);
  const query = (host: string, text: string) =>
    eventually(
      text,
      despiteErrors(async () =>
        lab.ok(host, "exec", await containerOn(host, "plain"), "psql", "-h", "/tmp", "-U", "postgres", "-qAtc", text),
      ),
    );
  await shows("plain", /Running/);
  const row = await query(source, "insert into acks values (gen_random_uuid()) returning id");
  await manager(
    `service update -d --no-resolve-image --constraint-rm node.hostname==${source} --label-rm skein.placement.stay plain`,
  );
  const container = await containerOn(source, "plain");
  const rival = await lab.ok(target, "run", "-d", "-p", "5433:1", await imageId(), "sleep", "9999");

  const drain = `node drain --move-volumes ${source}`;
  const message = await refused(
    drain,
    /has started no move[\s\S]+plain.1 has written to \/srv\/data, .*--discard-nested/,
  );
  assert.match(message, /plain.1 cannot start on worker-\d: Bind for 0.0.0.0:5433 failed: port is already allocated/);
  assert.doesNotMatch(message, /share/);
  assert.match(await succeeds(`${drain} --dry-run --leave plain`), /warning: plain.1 leaves its volumes behind/);
  await refused(`${drain} --leave plane`, /service plane not found/);
  await lab.ok(target, "rm", "-f", rival);
  assert.match(await succeeds(`${drain} --dry-run --discard-nested`), /warning: plain.1 has written to/);
  assert.equal(await containerOn(source, "plain"), container);

  // As the manual says.
  const [, anonymous] = /anonymous volume (\w{64})/.exec(JSON.stringify(await api("GET", "doctor"))) ?? [];
  await lab.ok(
    source,
    ...`create --name rescue -v ${anonymous}:/from:ro -v plain:/to ${await imageId()} cp -a /from/. /to/`.split(" "),
  );
  await manager("service scale -d plain=0");
  await eventually("it has stopped", async () => (await containerOn(source, "plain")) === "");
  await lab.ok(source, "start", "--attach", "rescue");
  await lab.ok(source, "rm", "rescue");
  await manager(`node update --availability pause ${target}`);
  await manager(
    "service update -d --no-resolve-image --mount-rm /srv --mount-add src=plain,dst=/srv/data --replicas 1 plain",
  );
  await shows("plain", /Running/);
  await manager(`node update --availability active ${target}`);

  assert.match(
    await succeeds(drain),
    /^warning: agent.worker-\d leaves volume cache behind[\s\S]+plain.1 moved to[\s\S]+is drained/,
  );
  assert.deepEqual([await query(target, "select id from acks"), await pinnedTo("plain")], [row, target]);
  await manager("service rm plain agent");
  await manager(`node update --availability active ${source}`);
});

test("a restore that writes no file changes nothing", async () => {
  const host = await pinnedTo();
  const container = await containerOn(host);
  const job = `--mode replicated-job --restart-condition none --label skein.volume.access=replace --mount src=${VOLUME},dst=/data`;
  await manager(`service create -d --no-resolve-image --name empty ${job} ${POSTGRES_IMAGE} mkdir /data/pg`);
  await shows("empty", /Failed.*the job wrote no file to volume shop_data/);
  await manager("service rm empty");
  assert.equal(await containerOn(host), container);
});

interface Sides {
  readonly source: string;
  readonly target: string;
  readonly id: string;
}

const nodeIs = (host: string, state: string) =>
  eventually(
    `${host} is ${state}`,
    despiteErrors(async () => (await manager(`node inspect -f {{.Status.State}} ${host}`)) === state),
  );

async function restart(host: string): Promise<void> {
  await killDaemon(lab, host);
  await ensureDaemon(lab, host);
}

async function disconnect(host: string, noticed = host): Promise<void> {
  cable(lab, host, false);
  await nodeIs(noticed, "down").finally(() => cable(lab, host, true));
}

const faults: Record<string, (sides: Sides) => Promise<unknown>> = {
  "the source is killed": ({ source }) => restart(source),
  "the target is killed": ({ target }) => restart(target),
  "the leader is killed": () => restart("manager"),
  "the source is disconnected": ({ source }) => disconnect(source),
  "the target is disconnected": ({ target }) => disconnect(target),
  "the leader is disconnected": ({ source }) => disconnect("manager", source),
  "it is cancelled": ({ id }) =>
    api("POST", `volume-moves/${id}/cancel`).catch((error) => assert.match(error.message, /is committed/)),
  "the service is redeployed": () => manager(`service update -d --no-resolve-image --force ${DB}`),
  "the service is removed": () => manager(`service rm ${DB}`).then(deploy),
};

const phases = ["copying", "stopping", "final", "starting"];
for (const [at, phase] of phases.entries()) {
  for (const [name, fault] of Object.entries(faults)) {
    test(`in the phase ${phase}, ${name}`, longOnly, async (t) => {
      for (const host of workers) await nodeIs(host, "ready");
      const source = await pinnedTo();
      const target = otherThan(source);
      const { id } = (await api("POST", `services/${DB}/move?slot=1&node=${target}`)) as VolumeMoveView;
      const viewOf = despiteErrors(() => api("GET", `volume-moves/${id}`) as Promise<VolumeMoveView>);
      let view = await viewOf();
      // Without a pause, because a phase can be short.
      while (!view.finished && phases.indexOf(view.state) < at) view = await viewOf();
      await fault({ source, target, id });
      const end = await eventually("the move ends", async () => {
        // In this order, because the volume only ever passes from the source to the target.
        if ((await isMountable(target)) && (await isMountable(source))) throw new Error("two copies can be mounted");
        const now = await viewOf();
        return now.finished && !JSON.stringify(await unfinished()).includes(id) && now;
      });
      t.diagnostic(`hit in ${view.state}: ${end.state} ${end.error ?? ""}`);
      assert.equal(await served(), end.state === "moved" ? target : source);
      await removeOldCopies(source);
    });
  }
}

const unfinished = () => Promise.all(workers.map((host) => api("GET", "transfers", host)));

test("the target's disk fills up during the copy", longOnly, async () => {
  const source = await pinnedTo();
  const [target, container] = [otherThan(source), await containerOn(source)];
  const incoming = join(lab.host(target).stateDir, "volumes/.incoming");
  assert.equal(
    (await lab.in(target, "sh", "-c", `mkdir -p ${incoming} && mount -t tmpfs -o size=4m tmpfs ${incoming}`)).code,
    0,
  );
  await refused(`service move ${DB}.1 ${target}`, /aborted: [\s\S]*No space left[\s\S]*remains on/i);
  assert.equal((await lab.in(target, "umount", incoming)).code, 0);
  assert.deepEqual([await served(), await containerOn(source)], [source, container]);
});

test("managers that are restored from before a move follow it", longOnly, async () => {
  const source = await pinnedTo();
  const [target, { stateDir }] = [otherThan(source), lab.host("manager")];
  const swarm = async (...words: string[]) => {
    const { code, stderr } = await lab.in(
      "manager",
      `${root}bin/skein`,
      "swarm",
      ...words,
      `${stateDir}/swarm.tar`,
      "--data-root",
      stateDir,
    );
    assert.equal(code, 0, stderr);
  };
  await swarm("backup", "--online");
  await succeeds(`service move ${DB}.1 ${target}`);
  await served();
  const { daemon } = hostOf(lab.lab, "manager").state;
  assert.ok(daemon && (await terminate(daemon, "SIGTERM", HANG_TIMEOUT_MS)));
  removeTree(`${stateDir}/swarm`);
  await swarm("restore");
  await ensureDaemon(lab, "manager");
  await eventually(
    "the pin follows",
    despiteErrors(async () => (await pinnedTo()) === target),
  );
  await shows(DB, new RegExp(`^${target} Running`));
  await manager("start client");
  assert.equal(await served(), target);
});

test("a backup job that is killed resumes the service", async () => {
  const host = await pinnedTo();
  const job = `--mode replicated-job --restart-condition none --label skein.volume.access=stopped --mount src=${VOLUME},dst=/data,ro`;
  await manager(`service create -d --no-resolve-image --name hanging ${job} ${POSTGRES_IMAGE} sleep 9999`);
  await shows("hanging", new RegExp(`^${host} Running`));
  assert.equal(await containerOn(host), "");
  await shows(DB, /waiting for job hanging/);
  await lab.ok(host, "kill", await containerOn(host, "hanging"));
  await served();
  await manager("service rm hanging");
});

test("restic backs the database up, a failed restore changes nothing, and another node restores it", async () => {
  const lost = await pinnedTo();
  const backedUp = await acknowledged();
  assert.equal(await tasks("shop_backup", "{{.ID}}"), "", "a deploy runs no job");
  await manager(
    `run --rm -e RESTIC_PASSWORD=secret -v ${process.env.BACKUP_DIR}:/repository restic/restic -r /repository init`,
  );
  assert.match(await succeeds("job run shop_backup"), /snapshot \w+ saved\n$/);
  await served();

  const container = await containerOn(lost);
  await manager("service update -d --no-resolve-image --env-add SNAPSHOT=00000000 shop_restore");
  await refused("job run shop_restore", /shop_restore, run 1: failed/);
  await manager("service update -d --no-resolve-image --env-rm SNAPSHOT shop_restore");
  assert.deepEqual([await served(), await containerOn(lost)], [lost, container]);

  cable(lab, lost, false);
  await nodeIs(lost, "down");
  assert.match(await swarmEvents(0), NODE_DOWN);
  await refused("job run shop_restore", /is down.*skein service release --hold shop_db.1/);
  await succeeds(`service release --hold ${DB}.1`);
  await shows(DB, /waiting for a restore job to fill volume shop_data/);
  await succeeds("job run shop_restore");
  assert.equal(await served([otherThan(lost)], backedUp), otherThan(lost));
});
