/** A Docker swarm of two hosts becomes Skein's and Docker's again. The other takeover tests are in test/takeover. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { soonStable, TestLab } from "../support/lab.ts";
import { convert, takeover } from "../support/takeover.ts";
import { eventually } from "../support/wait.ts";
import { BOX, IDLE, Workloads } from "./support/takeover-host.ts";

let lab: TestLab;
let manager: Workloads;
let worker: Workloads;
let unlockKey = "";
let original: unknown;

/** What must survive a change of the manager's engine. */
const swarmState = async () => ({
  token: await manager.docker("swarm join-token -q worker"),
  nodes: await manager.docker("node ls --format {{.ID}},{{.Status}}"),
  tasks: await manager.docker("service ps -q --no-trunc app"),
  process: await worker.docker(`inspect -f {{.State.Pid}} ${await worker.docker("ps -q --filter name=app")}`),
});

before(async () => {
  lab = await TestLab.up("tkshort", "10.171.0.0/24", { names: ["m", "w"], dockerd: ["m", "w"] });
  [manager, worker] = [new Workloads(lab, "m"), new Workloads(lab, "w")];
  await lab.swarm();
  await Promise.all([manager.createWeb(), manager.docker("swarm update --autolock")]);
  unlockKey = await manager.docker("swarm unlock-key -q");
  await manager.docker("secret create password /etc/passwd");
  const options = `--no-resolve-image --constraint node.role==worker --secret password ${soonStable.join(" ")}`;
  const tmpfs = "--mount type=tmpfs,dst=/cache,tmpfs-size=1m";
  await manager.docker(`service create --name app ${options} ${tmpfs} ${BOX}`, IDLE);
  // The label that an image has if it was committed from a task.
  await manager.docker(`create --name committed --label com.docker.swarm.task.id=gone ${BOX}`, IDLE);
  original = await swarmState();
});
after(() => lab?.[Symbol.asyncDispose]());

test("a wrong unlock key is refused before anything stops", async () => {
  const { code, stdout } = await takeover(lab, "m", "run", { unlockKey: `SWMKEY-1-${"A".repeat(43)}` });
  assert.equal(code, 1);
  assert.match(stdout, /^refuse .*key/m);
  await manager.assertWeb(1);
});

test("the manager becomes Skein's with its containers, and the worker's task keeps running", async () => {
  const listed = await manager.listing();
  const said = await convert(lab, "m", "run", { unlockKey });
  assert.match(said, /Volumes +moved\nRestarted once +web\n/);
  assert.match(said, /1 of 1 tasks on other nodes kept running/);
  assert.deepEqual(await swarmState(), original);
  assert.deepEqual(await manager.listing(), listed);
  await manager.assertWeb(2);
  assert.deepEqual(manager.holdersOf("data"), ["Skein"]);
});

test("the manager returns to Docker with what has changed since", async () => {
  await manager.docker("config create added /etc/passwd");
  await manager.docker(`run --name later -v fresh:/fresh ${BOX}`, "echo new >/fresh/file");
  await convert(lab, "m", "back", { unlockKey });
  assert.deepEqual(await swarmState(), original);
  assert.equal(await manager.docker("config ls --format {{.Name}}"), "added");
  assert.equal(await manager.docker(`run --rm --volumes-from later ${BOX}`, "cat /fresh/file"), "new");
  await manager.assertWeb(3);
  assert.deepEqual(manager.holdersOf("data"), ["Docker"]);
});

test("Docker's first scaling after the return replaces no task", async () => {
  const task = await manager.docker("service ps -q --no-trunc app");
  await manager.docker("service scale app=2");
  const desired = await manager.docker("service ps -q --no-trunc --filter desired-state=running app");
  assert.ok(desired.includes(task), await manager.docker("service ps app"));
});

test("a worker keeps its identity, and gets its task again with the secret", async () => {
  const id = await worker.docker("info -f {{.Swarm.NodeID}}");
  // Docker 29.10 leaves such a namespace if it is killed.
  const overlays = `${lab.host("w").runDir}/docker/netns/overlay`;
  const left = await lab.in(
    "w",
    "sh",
    "-ec",
    `mkdir -p ${overlays}; cd ${overlays}; touch 0-a; unshare --net=0-a true`,
  );
  assert.equal(left.code, 0, left.stderr);
  await convert(lab, "w", "run");
  assert.equal((await lab.in("w", "ls", overlays)).stdout, "");
  assert.equal(await worker.docker("info -f {{.Swarm.NodeID}}"), id);
  const task = await eventually("a task runs", async () => (await worker.docker("ps -q --filter name=app.1")) || false);
  assert.match(await worker.docker(`exec ${task}`, "cat /run/secrets/password"), /^root:/);
});
