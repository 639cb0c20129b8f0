/**
 * PostgreSQL under faults and updates, with a client that commits continuously: every acknowledged row survives, and two servers
 * never have one data directory open. One service has only a constraint, and one only its default pin; both run on the same
 * worker and meet each fault together. `--long` adds the long cases.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdtempDisposableSync } from "node:fs";
import { connect } from "node:net";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { childrenOf, processRef, signal, terminate } from "../../src/base/process/process.ts";
import { startDaemon, stopHost } from "../../src/lab/host.ts";
import { hostOf, up } from "../../src/lab/lab.ts";
import { runCommand } from "../../src/lab/process.ts";
import { saveState } from "../../src/lab/state.ts";
import { setLink } from "../../src/lab/switch.ts";
import { soonStable, TestLab } from "../support/lab.ts";
import { isLong, longOnly } from "../support/long-form.ts";
import { POSTGRES_IMAGE, postgresArchive } from "../support/postgres.ts";
import { eventually, HANG_TIMEOUT_MS, hold } from "../support/wait.ts";

const WORKER = "worker-1";
const ON_WORKER = `node.hostname==${WORKER}`;
const UNPINNED = ["--label", "skein.placement.stay=false"];
const pinning = { constrained: ["--constraint", ON_WORKER, ...UNPINNED], staying: [] };
type Name = keyof typeof pinning;

// The first run downloads packages, which must not count against a test's time limit.
const archive = await postgresArchive();
let lab: TestLab;
let names: Name[];
const manager = (...args: string[]) => lab.ok("manager", ...args);
const each = <T>(work: (name: Name) => Promise<T>) => Promise.all(names.map(work));
const update = (...flags: string[]) => each((name) => manager("service", "update", "-d", ...flags, name));
const containers = () => each((name) => lab.ok(WORKER, "ps", "-q", "--filter", `volume=${name}`));
const tasks = (name: string, format: string) => manager("service", "ps", "--no-trunc", "--format", format, name);
const nodeState = () => manager("node", "inspect", "--format", "{{.Status.State}}", WORKER);

/** SIGTERM makes PostgreSQL wait for its clients, so a stopping server keeps writing for its whole grace period. */
const create = (name: Name, grace: string) =>
  manager(
    ...["service", "create", "-d", "--no-resolve-image", "--name", name, "--network", "net", "--user", "nobody"],
    ...["--mount", `src=${name},dst=/data`, "--stop-grace-period", grace, ...pinning[name], ...soonStable],
    POSTGRES_IMAGE,
  );

async function acknowledged(name: Name): Promise<string[]> {
  const lines = (await manager("logs", `${name}-client`)).split("\n");
  return lines.filter((line) => /^[\da-f-]{36}$/.test(line));
}

/** Waits until the service's current task serves its client, then checks the two promises. */
async function verify(name: Name, replacing?: string): Promise<string> {
  const id = await eventually(
    `${name} runs one current task on ${WORKER}`,
    async () => {
      const [newest] = (await tasks(name, "{{.Node}} {{.DesiredState}} {{.CurrentState}}")).split("\n");
      const found = await lab.ok(WORKER, "ps", "-q", "--filter", `volume=${name}`);
      return newest?.startsWith(`${WORKER} Running Running`) && /^\w+$/.test(found) && found !== replacing && found;
    },
    3 * HANG_TIMEOUT_MS,
  );
  assert.doesNotMatch(await lab.ok(WORKER, "exec", id, "cat", "/data/starts"), /OVERLAP/, `${name} had two servers`);
  const { length } = await acknowledged(name);
  const acks = await eventually(`${name} accepts commits`, async () => {
    const now = await acknowledged(name);
    return now.length > length + 1 && now;
  });
  const rows = await lab.ok(WORKER, "exec", id, "psql", "-h", "/tmp", "-U", "postgres", "-Atc", "select id from acks");
  const stored = new Set(rows.split("\n"));
  assert.deepEqual(
    acks.filter((ack) => !stored.has(ack)),
    [],
    `${name} lost acknowledged rows`,
  );
  assert.doesNotMatch(await tasks(name, "{{.Node}}"), /manager/, `${name} left its volume`);
  return id;
}

async function survives(outcome: "kept" | "replaced" | "kept if pinned", fault: () => Promise<unknown>): Promise<void> {
  const old = await containers();
  await fault();
  await eventually("the worker is ready", async () => (await nodeState()) === "ready");
  await each(async (name) => {
    const before = old[names.indexOf(name)];
    if (outcome === "replaced" || (outcome === "kept if pinned" && name !== "staying")) await verify(name, before);
    else assert.equal(await verify(name), before);
  });
}

async function unplugged(meanwhile: () => Promise<unknown>): Promise<void> {
  setLink(lab.host(WORKER), false);
  await meanwhile().finally(() => setLink(lab.host(WORKER), true));
}

/** Freezes the worker like a paused virtual machine: no process runs, and its kernel does not respond. */
async function frozen(ms: number): Promise<void> {
  const tree = (pid: number): number[] => [pid, ...childrenOf(pid).flatMap(tree)];
  const processes = tree(hostOf(lab.lab, WORKER).state.init.pid).flatMap((pid) => processRef(pid) ?? []);
  for (const one of processes) signal(one, "SIGSTOP");
  try {
    await unplugged(() => hold("the length of the fault", ms));
  } finally {
    for (const one of processes) signal(one, "SIGCONT");
  }
}

/** Kills every process of the worker, and boots it again once the managers have noticed. */
async function powerCycle(): Promise<void> {
  setLink(lab.host(WORKER), false);
  await stopHost(hostOf(lab.lab, WORKER).state);
  await eventually("the worker is down", async () => (await nodeState()) === "down");
  lab = new TestLab(await up({ name: lab.lab.spec.name, names: ["manager", WORKER] }));
}

async function environmentFlags(name: string): Promise<string[]> {
  const format = "{{range .Spec.TaskTemplate.ContainerSpec.Env}}--env={{.}} {{end}}";
  return (await manager("service", "inspect", "--format", format, name)).split(" ").filter(Boolean);
}

const shows = (name: string, text: RegExp) =>
  eventually(`service ps ${name} shows ${text}`, async () => text.test(await tasks(name, "{{.Error}}")));

async function start(dockerd: readonly string[], services: Name[]): Promise<void> {
  names = services;
  lab = await TestLab.up("wrpg", "10.210.0.0/24", { hosts: 2, images: [], dockerd });
  await Promise.all(["manager", WORKER].map((host) => lab.ok(host, "load", "-q", "-i", archive)));
  await lab.swarm();
  await manager("network", "create", "--driver", "overlay", "--attachable", "net");
  await manager("node", "update", "--availability", "pause", "manager");
  await each((name) => create(name, "10s"));
  await eventually("the tasks are placed", async () => (await containers()).every((id) => id !== ""));
  // From here on the scheduler would prefer the manager, which has no tasks.
  await manager("node", "update", "--availability", "active", "manager");
  await each(async (name) => {
    // Docker's virtual IPs need IPVS, which not every kernel has.
    const server = dockerd.length > 0 ? `tasks.${name}` : name;
    await manager("run", "-d", "--name", `${name}-client`, "--network", "net", POSTGRES_IMAGE, "commit", server);
    await verify(name);
  });
}

before(() => start([], ["constrained", "staying"]));
after(() => lab?.[Symbol.asyncDispose]());

/** A session of PostgreSQL's protocol: the startup message, one query, and Terminate. */
function session(query: string): Buffer {
  const message = (type: string, body: string) => {
    const length = Buffer.alloc(4);
    length.writeInt32BE(4 + body.length);
    return [Buffer.from(type), length, Buffer.from(body)];
  };
  return Buffer.concat(
    [message("", "\0\x03\0\0user\0postgres\0\0"), message("Q", `${query}\0`), message("X", "")].flat(),
  );
}

test("skein forward reaches a server on another node from its network address, and leaves an event", async () => {
  const since = String(Math.floor(Date.now() / 1000));
  const forward = spawn("bin/skein", ["forward", "-H", `unix://${lab.host("manager").socket}`, "staying", "0:5432"]);
  try {
    let output = "";
    for (const stream of [forward.stdout, forward.stderr]) stream.on("data", (data) => (output += data));
    await eventually("it has started", () => output.endsWith("\n"));
    const port = Number(/^Forwarding 127\.0\.0\.1:(\d+) to port 5432 of staying\.1\./.exec(output)?.[1]);
    assert.ok(port, output);
    const response = await text(connect(port, "127.0.0.1").end(session("select 'from ' || inet_client_addr()")));
    assert.match(response, /from (?!127\.)\d+\./);
  } finally {
    forward.kill();
  }
  // The CLI rounds `--until` down to a second.
  await eventually("docker events shows the connection", async () => {
    const events = await manager("events", "--since", since, "--until", "0s", "--filter", "event=task_forward");
    return /node=worker-1, port=5432, task=staying\.1\./.test(events);
  });
});

for (const seconds of isLong ? [1, 3, 10] : [10]) {
  test(`a link cut of ${seconds} s restarts nothing`, () =>
    survives("kept", () => unplugged(() => hold("the length of the fault", seconds * 1000))));
}

test("a host that is frozen for 4 s keeps its servers", longOnly, () => survives("kept", () => frozen(4_000)));

test("a link cut of 60 s", longOnly, () =>
  survives("kept if pinned", () => unplugged(() => hold("the length of the fault", 60_000))),
);

test("a host that is frozen for 40 s", longOnly, () => survives("kept if pinned", () => frozen(40_000)));

test("a node that returns just after its tasks were given up keeps the pinned server, and stops the other first", async () => {
  await update("--label-add", "skein.failover.delay=0s");
  await survives("kept if pinned", () =>
    unplugged(async () => {
      await shows("constrained", /no suitable node/);
      await shows("staying", /waiting for node worker-1, which has volume staying/);
      const isGivenUp = async (name: Name) =>
        /^Shutdown Running/m.test(await tasks(name, "{{.DesiredState}} {{.CurrentState}}"));
      await each((name) => eventually(`${name}'s task is given up`, () => isGivenUp(name)));
    }),
  );
  await update("--label-rm", "skein.failover.delay");
});

// An update stops a task with the grace period that the task was created with, and sets the next case's.
test("a stop-first update with a grace period of 10 s", () =>
  survives("replaced", () => update("--stop-grace-period", isLong ? "2m" : "2s", "--restart-delay", "1s")));

test("a stop-first update with a grace period of 2 min, across a restart of the worker's daemon", longOnly, () =>
  survives("replaced", async () => {
    await update("--stop-grace-period", "2s");
    await each((name) => shows(name, /waiting for task \S+ to stop/));
    const { host, state } = hostOf(lab.lab, WORKER);
    assert.ok(state.daemon && (await terminate(state.daemon, "SIGKILL", HANG_TIMEOUT_MS)));
    lab.lab.state.running[WORKER] = await startDaemon(host, state);
    saveState(lab.lab.state);
  }),
);

test("a power cut", () => survives("replaced", powerCycle));

test("a reboot", longOnly, () =>
  survives("replaced", async () => {
    const { daemon } = hostOf(lab.lab, WORKER).state;
    assert.ok(daemon && (await terminate(daemon, "SIGPWR", HANG_TIMEOUT_MS)));
    await powerCycle();
  }),
);

test("services that are removed and immediately recreated", () =>
  survives("replaced", () =>
    each(async (name) => {
      await manager("service", "rm", name);
      await create(name, "1s");
    }),
  ));

const skeinService = (...args: string[]) =>
  runCommand(["bin/skein", "service", ...args, "-H", `unix://${lab.host("manager").socket}`]);
const release = (task: string) => skeinService("release", task);

/** Waits for a container of the service on the worker, other than `replacing`, and for its task to be running. */
const runsOnWorker = (name: string, replacing = "") =>
  eventually(`${name} runs a new task on ${WORKER}`, async () => {
    const id = await lab.ok(WORKER, "ps", "-q", "--filter", `label=com.docker.swarm.service.name=${name}`);
    return /^\w+$/.test(id) && id !== replacing && (await tasks(name, "{{.CurrentState}}")).startsWith("Running") && id;
  });

/** Runs a shell script as a service on the worker, and returns its container. */
async function shellService(name: string, flags: string[], script = "exec sleep 9999"): Promise<string> {
  await manager(
    ...["service", "create", "-d", "--no-resolve-image", "--init", "--name", name, "--constraint", ON_WORKER],
    ...["--restart-delay", "1s", ...flags, POSTGRES_IMAGE, "sh", "-c", script],
  );
  return runsOnWorker(name);
}

test("without a pin, an update keeps a task with its volume although another node is idle", async () => {
  const old = await shellService("plain", ["--mount", "src=plain,dst=/data", ...UNPINNED]);
  await lab.ok(WORKER, "exec", old, "sh", "-c", "echo rows >/data/file");
  await manager("service", "update", "-d", "--force", "--constraint-rm", ON_WORKER, "plain");
  assert.equal(await lab.ok(WORKER, "exec", await runsOnWorker("plain", old), "cat", "/data/file"), "rows");
  await manager("service", "rm", "plain");
});

test("a start-first update warns about the volume, and keeps the old task if the new one is never healthy", async () => {
  const health = ["--health-cmd", 'test -z "$BROKEN"', "--health-interval", "200ms", "--health-start-period", "1h"];
  const flags = ["--mount", "src=eager,dst=/data", "--update-order", "start-first", ...health, ...UNPINNED];
  const old = await shellService("eager", flags, 'test -z "$BROKEN" && exec sleep 9999; sleep 1; exit 1');
  const { stderr } = await lab.try("manager", "service", "update", "-d", "--env-add", "BROKEN=1", "eager");
  assert.match(stderr, /start-first and writes to volume eager/);
  await shows("eager", /non-zero exit \(1\)/);
  const [failed = ""] = (await tasks("eager", "{{.ID}} {{.CurrentState}}")).match(/\w+(?= Failed)/) ?? [];
  assert.equal(await manager("inspect", "--format", "{{.Status.Message}}", failed), "starting");
  assert.match(await tasks("eager", "{{.DesiredState}} {{.CurrentState}}"), /^Running Running/m);
  assert.equal(await lab.ok(WORKER, "ps", "-q", "--filter", "volume=eager"), old);
  await manager("service", "rm", "eager");
});

test("a restart returns to its volume after a start-first update on another node was rolled back", async () => {
  const health = ["--health-cmd", 'test -z "$BROKEN"', "--health-interval", "200ms", "--health-start-period", "1h"];
  await manager("node", "update", "--availability", "pause", "manager");
  await manager(
    ...[
      "service",
      "create",
      "-d",
      "--no-resolve-image",
      "--init",
      "--name",
      "undone",
      ...UNPINNED,
      "--restart-delay",
      "1s",
    ],
    ...["--mount", "src=undone,dst=/data", "--update-order", "start-first", ...health, POSTGRES_IMAGE, "sleep", "9999"],
  );
  const old = await runsOnWorker("undone");
  await lab.ok(WORKER, "exec", old, "sh", "-c", "echo rows >/data/file");
  await manager("node", "update", "--availability", "active", "manager");
  const reaches = (state: RegExp) =>
    eventually(`a task is ${state}`, async () => state.test(await tasks("undone", "{{.Node}} {{.CurrentState}}")));
  await manager("service", "update", "-d", "--env-add", "BROKEN=1", "undone");
  await reaches(/^manager Starting/m);
  await manager("service", "rollback", "-d", "undone");
  await reaches(/^manager Shutdown/m);
  await lab.ok(WORKER, "kill", old);
  assert.equal(await lab.ok(WORKER, "exec", await runsOnWorker("undone", old), "cat", "/data/file"), "rows");
  await manager("service", "rm", "undone");
});

test("a task that is slow to stop delays neither a service that shared its volume nor one that mounts its socket", async () => {
  // Under this name, only the node can tell that it is a socket.
  assert.equal((await lab.in(WORKER, "ln", "-s", lab.host(WORKER).socket, "/run/engine")).code, 0);
  const socket = ["--mount", "type=bind,src=/run/engine,dst=/engine"];
  const uploads = ["--mount", "src=uploads,dst=/data", "--label", "skein.placement.writers=multiple"];
  const [slow, web] = await Promise.all([
    shellService("slow", [...socket, ...uploads, "--stop-grace-period", "1h", "--stop-signal", "SIGCONT"]),
    shellService("web", uploads),
  ]);
  await manager("service", "rm", "slow");
  await shellService("proxy", socket);
  await manager("service", "update", "-d", "--force", "web");
  await runsOnWorker("web", web);
  await lab.ok(WORKER, "kill", slow);
  await manager("service", "rm", "web", "proxy");
});

test("a command's pin overrides the label, holds back an update, and is spared by a prune but not by volume rm", async () => {
  const container = await shellService("pruned", ["--mount", "src=pruned,dst=/data", ...UNPINNED]);
  const warningOf = async (...flags: string[]) =>
    (await lab.try("manager", "service", "update", "-d", ...flags, "pruned")).stderr;
  assert.match((await skeinService("pin", "pruned.1")).stderr, /applies to all of its slots/);
  assert.equal((await skeinService("pin", "pruned")).stdout, `pruned.1 is pinned to volume pruned on ${WORKER}\n`);
  assert.match(await warningOf("--constraint-add", "node.role==manager"), /update of pruned\.1 is waiting/);
  await shows("pruned", /update waiting for pruned\.1 to be moved or released/);
  assert.equal(await lab.ok(WORKER, "ps", "-q", "--filter", "volume=pruned"), container);
  assert.doesNotMatch(await warningOf("--constraint-rm", "node.role==manager"), /waiting/);

  const scale = (replicas: number) => manager("service", "scale", "-d", `pruned=${replicas}`);
  await scale(0);
  await eventually(
    "no container is left",
    async () => !(await lab.ok(WORKER, "ps", "-aq", "--filter", "volume=pruned")),
  );
  assert.doesNotMatch(await lab.ok(WORKER, "volume", "prune", "-af"), /^pruned$/m);
  await lab.ok(WORKER, "volume", "rm", "pruned");
  await scale(1);
  await shows("pruned", /pinned volume pruned is missing/);
  await scale(0);
  await eventually("no task is left", async () => (await tasks("pruned", "{{.ID}}")) === "");
  assert.match((await release("pruned.1")).stdout, /^released pruned\.1/);
  await scale(1);
  await runsOnWorker("pruned");
  await manager("service", "rm", "pruned");
  assert.equal((await skeinService("unpin", "pruned")).stdout, "pruned is not pinned\n");
});

test("a pinned database has one writer in a start-first update, beside its renamed copy, and when it is scaled", async () => {
  const old = await verify("staying");
  const order = ["service", "update", "-d", "staying", "--update-order"];
  assert.match((await lab.try("manager", ...order, "start-first", "--force")).stderr, /this update is stop-first/);
  await manager(
    ...["service", "create", "-d", "--no-resolve-image", "--name", "renamed", "--user", "nobody"],
    ...["--mount", "src=staying,dst=/data", "--env", "TZ=CET"],
    ...(await environmentFlags("staying")),
    POSTGRES_IMAGE,
  );
  await verify("staying", old);
  await shows("renamed", /waiting for service staying, which writes to the database in volume staying/);
  await manager("service", "rm", "renamed");
  await manager("service", "scale", "-d", "staying=2");
  await shows("staying", /has had only one replica on the database in volume staying/);
  await manager("service", "scale", "-d", "staying=1");
  await verify("staying");
  await manager(...order, "stop-first");
});

test("a server's anonymous volume outlasts a crash and a prune, and its local directory gets no second one", async () => {
  using disk = mkdtempDisposableSync("/var/tmp/skein-postgres-");
  const script = "printf '#!/bin/sh\\nsleep 1d; :' >/tmp/mongod; chmod +x /tmp/mongod; exec /tmp/mongod";
  const bind = ["--mount", `type=bind,src=${disk.path},dst=/data`];
  const [old] = await Promise.all([
    shellService("own", ["--mount", "dst=/data"], script),
    shellService("bound", bind, script),
  ]);
  await lab.ok(WORKER, "exec", old, "sh", "-c", "echo rows >/data/file");
  await eventually("both are pinned databases", async () =>
    /^bound\.1 .*\(local directory\) +MongoDB .*^own\.1 .*\(database's VOLUME\) +MongoDB /ms.test(
      (await skeinService("ls")).stdout,
    ),
  );
  await lab.ok(WORKER, "kill", old);
  await lab.ok(WORKER, "system", "prune", "-f", "--volumes");
  assert.equal(await lab.ok(WORKER, "exec", await runsOnWorker("own", old), "cat", "/data/file"), "rows");
  await manager("service", "scale", "-d", "own=2");
  await shows("own", /has had only one replica on the database/);
  const labels = ["--label", "com.docker.compose.oneoff=False"];
  const { stderr } = await lab.try(WORKER, "run", "--rm", ...labels, ...bind, POSTGRES_IMAGE, "true");
  assert.match(stderr, /service bound runs MongoDB on bind mount/);
  await manager("service", "rm", "own", "bound");
});

test("a first pin finds its volume, and waits once that has been recreated", async () => {
  const inVolume = (...command: string[]) =>
    lab.ok(WORKER, "run", "--rm", "-v", "found:/found", "--entrypoint", "sh", POSTGRES_IMAGE, "-c", ...command);
  await inVolume("echo row >/found/rows");
  await shellService("found", ["--mount", "src=found,dst=/data"]);
  await shows("found", /uses the existing volume found on worker-1 \(4 B, written \d+ s ago\)/);
  await manager("service", "scale", "-d", "found=0");
  await eventually(
    "no container is left",
    async () => !(await lab.ok(WORKER, "ps", "-aq", "--filter", "volume=found")),
  );
  await lab.ok(WORKER, "volume", "rm", "found");
  await inVolume(":");
  await manager("service", "scale", "-d", "found=1");
  await shows("found", /waiting for its files: volume found had files/);
  const [, override = ""] = /run 'skein service (.*)'/.exec(await tasks("found", "{{.Error}}")) ?? [];
  assert.match((await skeinService(...override.split(" "))).stdout, /^pinned found\.1/);
  await runsOnWorker("found");
  assert.match((await skeinService("pin", "--multiple-writers", "found")).stdout, /allows multiple writers/);
  await manager("service", "rm", "found");
});

test("skein service release lets a drained node's task go, and the move is reported", async () => {
  for (const [task, error] of [
    ["staying.1", /is running with volume staying on worker-1/],
    ["staying.2", /has no slot 2/],
    ["staying.one", /expected SERVICE\.SLOT/],
    ["missing.1", /not found/],
    ["constrained.1", /service constrained is not pinned/],
  ] as const) {
    const { code, stderr } = await release(task);
    assert.equal(code, 1);
    assert.match(stderr, error);
  }
  const since = String(Math.floor(Date.now() / 1000));
  await manager("node", "update", "--availability", "drain", WORKER);
  await shows("staying", /waiting for node worker-1, which has volume staying/);
  // The replacement is pending before the old task has stopped.
  await eventually("the old task has stopped", async () => {
    return !/^Running/m.test(await manager("service", "ps", "--format", "{{.CurrentState}}", "staying"));
  });
  assert.equal((await release("staying.1")).stdout, "released staying.1; volume staying remains on worker-1\n");
  await shows("staying", /data left on worker-1 in volume staying/);
  await eventually("docker events shows the move", async () => {
    const events = await manager("events", "--since", since, "--until", "0s", "--filter", "type=service");
    return /service volume_left .*data left on worker-1 in volume staying/.test(events);
  });
});

test(
  "under Docker's managers, which stop waiting after a minute, the agent holds the new server back",
  longOnly,
  async () => {
    await lab[Symbol.asyncDispose]();
    await start(["manager"], ["constrained"]);
    await survives("replaced", () => update("--stop-grace-period", "2m"));
    await survives("replaced", async () => {
      await update("--stop-grace-period", "20s");
      await shows("constrained", /waiting for task \S+ to stop/);
    });
    await survives("replaced", () => unplugged(() => hold("the length of the fault", 30_000)));
  },
);
