/** The check before a start in both mixtures with 0.4, and for a pin that 0.4 has made. */
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { earlierDaemon } from "../support/earlier-version.ts";
import { TestLab } from "../support/lab.ts";
import { switchDaemon } from "../support/switch-daemon.ts";
import { eventually } from "../support/wait.ts";

const WORKER = "worker-1";
const olderDaemon = earlierDaemon("98cdb596");
let lab: TestLab;
const manager = (...args: string[]) => lab.ok("manager", ...args);
const containers = (volume: string, ...flags: string[]) =>
  lab.ok(WORKER, "ps", "-q", ...flags, "--filter", `volume=${volume}`);

async function switchVersion(name: string, version: "0.4" | "current"): Promise<void> {
  await switchDaemon(lab, name, version === "current" ? undefined : olderDaemon);
  await eventually("both nodes are ready", async () => {
    return (await lab.try("manager", "node", "ls", "--format", "{{.Status}}")).stdout.trim() === "Ready\nReady";
  });
}

const shows = (name: string, text: RegExp) =>
  eventually(`${name} shows ${text}`, async () =>
    text.test(await manager("service", "ps", "--no-trunc", "--format", "{{.CurrentState}} {{.Error}}", name)),
  );

const create = (name: string, volume = name) =>
  manager(
    ...["service", "create", "-d", "--no-resolve-image", "--init", "--name", name],
    ...["--constraint", `node.hostname==${WORKER}`, "--label", "skein.placement.stay=true"],
    ...["--mount", `src=${volume},dst=/data`, "alpine", "sh", "-c", "echo row >>/data/rows; exec sleep 9999"],
  );

async function loseVolume(name: string, result: "missing" | "empty"): Promise<void> {
  await shows(name, /^Running/);
  await manager("service", "scale", "-d", `${name}=0`);
  await eventually("no container is left", async () => (await containers(name, "-a")) === "");
  await lab.ok(WORKER, "volume", "rm", name);
  if (result === "empty") await lab.ok(WORKER, "run", "--rm", "-v", `${name}:/www`, "alpine", "true");
  await manager("service", "scale", "-d", `${name}=1`);
}

before(async () => {
  lab = await TestLab.up("stup", "10.196.9.0/24", { hosts: 2 });
  await lab.swarm();
});
after(() => lab?.[Symbol.asyncDispose]());

test("under a 0.4 manager, a node holds no task", async () => {
  await switchVersion("manager", "0.4");
  await create("unchecked");
  await loseVolume("unchecked", "empty");
  await loseVolume("unchecked", "missing");
  await shows("unchecked", /Rejected.*pinned volume unchecked is missing/);
  await manager("service", "rm", "unchecked");
});

test("a pin of 0.4 gains the check without a restart", async () => {
  await create("existing");
  await shows("existing", /^Running/);
  const container = await containers("existing");
  await switchVersion("manager", "current");
  const records = join(lab.host(WORKER).stateDir, "pinned-directories.json");
  await eventually(
    "the directory is recorded",
    () => existsSync(records) && readFileSync(records, "utf8").includes("existing"),
  );
  assert.equal(await containers("existing"), container);
  await loseVolume("existing", "empty");
  await shows("existing", /^Preparing.*waiting for its files/);
  await manager("service", "rm", "existing");
});

test("the managers keep their guards for a 0.4 node", async () => {
  await switchVersion(WORKER, "0.4");
  await create("db");
  await shows("db", /^Running.*worker-1 did not answer/);
  await create("renamed", "db");
  await shows("renamed", /^Pending.*waiting for service db/);
  await manager("service", "rm", "renamed");
  await loseVolume("db", "missing");
  await shows("db", /Rejected.*pinned volume db is missing/);
});
