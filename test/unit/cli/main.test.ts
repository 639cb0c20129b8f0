/** Runs the package's `skein` without its dependencies, which are all native, against a fake engine. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, before, test } from "node:test";
import { runCommand } from "../../../src/lab/process.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-client-"));
const socket = join(dir, "engine.sock");
const host = `unix://${socket}`;
const service = (Name: string, Mode: object) => ({ ID: Name, Spec: { Name, Mode } });
const step = { service: "db", slot: 3, from: "a", to: "", what: "moves", why: "its volume is on a" };
const volume = {
  source: "data",
  kind: "local",
  node: { name: "a", state: "down" },
  pin: "pinned",
  otherCopies: [],
  oldCopies: [],
};
const slots = [{ name: "db.3", pinnedBy: ["label"], volumes: [volume] }];
const verdict = (name: string, summary: string) => ({
  id: name,
  name,
  summary,
  state: "ready",
  reason: "",
  serving: [],
});
const waiting = { state: "pending", done: 0, wanted: 2, reason: "waiting for migrate (skein.after)" };
const responses: Record<string, unknown> = {
  "/version": { Version: "28.0.0", GitCommit: "abc", Components: [{ Name: "Skein", Version: "9.9.9" }] },
  "/services/db": service("db", { Replicated: { Replicas: 1 } }),
  "/services/web": service("web", { Replicated: { Replicas: 2 } }),
  "/services/agent": service("agent", { Global: {} }),
  "/tasks": [
    { Slot: 1, DesiredState: "shutdown" },
    { Slot: 3, DesiredState: "running" },
  ],
  "/nodes/a": { ID: "a", Version: { Index: 7 }, Spec: {} },
  "/skein/v1/slots": { slots, unreachable: [{ node: "a", reason: "it is down" }] },
  "/skein/v1/services/db": { id: "db", name: "db", ports: [], networks: [], slots },
  "/skein/v1/status": { host: "a" },
  "/skein/v1/verdicts/idle": {
    services: [verdict("db", "has no replicas"), verdict("backup", "runs on its schedule")],
  },
  "/skein/v1/verdicts/failed": {
    services: [
      { ...verdict("web", "waits for another service"), ...waiting, serving: [{ tasks: 2, image: "app:1" }] },
      { ...verdict("migrate", "its run failed"), state: "failed", failedTask: "t1" },
    ],
  },
  "/skein/v1/tasks/t1/last-lines": { lastLines: ["code: 42"] },
  "/skein/v1/services/db/release": { released: [] },
  "/skein/v1/nodes/a/plan": { steps: [step], counts: { moves: 3 } },
  "/skein/v1/nodes/a/drain": {
    node: "a",
    drained: true,
    finished: true,
    moves: [{ task: "db.3", state: "failed", detail: "" }],
  },
};
const posted: string[] = [];
let connections = 0;
const engine = createServer(({ method, url = "" }, response) => {
  if (method === "POST") posted.push(url);
  response.end(JSON.stringify(responses[url.replace(/\?.*/, "")] ?? {}));
}).on("connection", () => connections++);

before(async () => {
  await runCommand(["bin/build"]);
  for (const path of [
    "bin/node",
    "bin/skein",
    "package.json",
    "dist/skein/main.js",
    "dist/skein/run.js",
    "dist/skeind/main.js",
  ])
    cpSync(path, join(dir, path));
  const relay = `process.stdin.pipe(require("net").connect("${socket}")).pipe(process.stdout)`;
  writeFileSync(join(dir, "ssh"), `#!/bin/sh\nexec node -e '${relay}'\n`, { mode: 0o755 });
  await once(engine.listen(socket), "listening");
});

after(() => {
  engine.close();
  rmSync(dir, { recursive: true });
});

function skein(line: string, variables = {}) {
  [posted.length, connections] = [0, 0];
  const env = {
    PATH: `${dir}:${dirname(process.execPath)}:/usr/bin:/bin`,
    DOCKER_HOST: `${host}.unused`,
    ...variables,
  };
  return runCommand([join(dir, "bin/skein"), ...line.split(" ")], { env });
}

test("-H works before and after the subcommand, but not with two values", async () => {
  assert.match(
    (await skein(`-H ${host} version`)).stdout,
    /^client {2}Skein .*\nengine {2}Skein 9\.9\.9 \(commit abc\)/,
  );
  assert.deepEqual(JSON.parse((await skein(`status --json -H ${host}`)).stdout), { host: "a" });
  assert.match((await skein(`-H ${host} show -H ${host}.other ports`)).stderr, /--host is given twice/);
});

test("commands for the local host refuse another engine", async () => {
  for (const line of ["--context prod takeover check", `-H ${host} swarm backup ${dir}/x`, "-c prod lab ls"])
    assert.match((await skein(line)).stderr, /works on the host where it runs, and does not accept --/, line);
});

test("a client without Linux refuses only the commands for the local host", async () => {
  const preload = join(dir, "darwin.cjs");
  writeFileSync(preload, 'Object.defineProperty(process, "platform", { value: "darwin" });');
  const onMac = (line: string) => skein(line, { NODE_OPTIONS: `--require=${preload}` });
  assert.match((await onMac(`swarm backup ${dir}/x`)).stderr, /skein swarm backup works on the host .* needs Linux/);
  await onMac(`swarm encryption -H ${host}`);
  assert.equal(connections, 1, "it asks the engine");
});

test("stateful slots are listed over SSH, and the nodes that did not report are named", async () => {
  for (const line of ["service ls", "show service db"]) {
    const { code, stdout, stderr } = await skein(`-H ssh://127.0.0.1 ${line}`);
    assert.match(stdout, /db\.3 +no task +data +a \(down\) +by label +-$/m);
    assert.deepEqual([code, stderr.trim()], [0, "skein: old copies on a are not listed: it is down"]);
  }
  assert.deepEqual(JSON.parse((await skein(`-H ${host} service ls --json`)).stdout), responses["/skein/v1/slots"]);
});

test("a service's name stands for its only slot, whichever that is", async () => {
  await skein(`-H ${host} service release db`);
  assert.deepEqual(posted, ["/skein/v1/services/db/release?slot=3"]);
  assert.match((await skein(`-H ${host} service release web`)).stderr, /web has 2 slots; name one, such as web\.3/);
  assert.match((await skein(`-H ${host} service move agent`)).stderr, /not a replicated service/);
});

test("a dry run of a drain changes nothing, and calls an outage an outage", async () => {
  const { stdout } = await skein(`-H ${host} node drain --dry-run a`);
  assert.match(stdout, /^db\.3 +stops and stays down +- +its volume is on a\nand 2 more tasks$/m);
  assert.deepEqual(posted, ["/skein/v1/nodes/a/plan?version=7"]);
});

test("a drain over SSH logs in once, and prints JSON also when it fails", async () => {
  const { code, stdout, stderr } = await skein("-H ssh://127.0.0.1 node drain --json a");
  assert.match(stderr, /^db\.3: failed$/m);
  assert.deepEqual([code, JSON.parse(stdout).outcome, connections], [1, "failed", 1]);
});

test("a wait says what runs meanwhile, what does not run at the end, and where the whole log is", async () => {
  const idle = await skein(`-H ${host} wait idle`);
  assert.deepEqual([idle.code, idle.stdout], [0, "db: has no replicas\nidle is deployed, with no replicas of db\n"]);
  const { stdout } = await skein(`-H ${host} wait failed`);
  assert.match(stdout, /^web: waits for another service \(0\/2 updated, 2 running\): waiting for migrate\n/);
  assert.match(stdout, /code: 42\n {2}Whole log: docker service logs t1\n/);
});

test("only a command that changes something names the context that it uses", async () => {
  const context = JSON.stringify({ Name: "prod", Endpoints: { docker: { Host: host } } });
  writeFileSync(join(dir, "docker"), `#!/bin/sh\necho '${context}'\n`, { mode: 0o755 });
  const variables = { DOCKER_HOST: "", DOCKER_CONTEXT: "prod" };
  assert.partialDeepStrictEqual(await skein("status --json", variables), { code: 0, stderr: "" });
  assert.match((await skein("job stop db", variables)).stderr, /using the Docker context "prod"/);
  rmSync(join(dir, "docker"));
});
