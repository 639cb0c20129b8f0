/** Tasks stay with their data, and containers on overlay networks return, when a swarm's nodes are converted. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { BOX, IDLE, Workloads } from "../interop/support/takeover-host.ts";
import { TestLab } from "../support/lab.ts";
import { convert, takeover } from "../support/takeover.ts";
import { eventually } from "../support/wait.ts";

let lab: TestLab;
let manager: Workloads;
let worker: Workloads;

async function createOn(node: string, name: string, options = ""): Promise<void> {
  const other = node === "m" ? "w" : "m";
  await manager.docker(`node update --availability pause ${other}`);
  const mount = `--mount src=${name},dst=/data --restart-delay 1s${options}`;
  await manager.docker(
    `service create -d --no-resolve-image --name ${name} ${mount} ${BOX}`,
    `echo start >>/data/starts; ${IDLE}`,
  );
  await hasStarted(node, name, 1);
  await manager.docker(`node update --availability active ${other}`);
}

const hasStarted = (node: string, name: string, times: number) =>
  eventually(`${name} has started ${times} times on ${node}`, async () => {
    const { stdout } = await lab.try(
      node,
      "exec",
      await lab.ok(node, "ps", "-q", "-f", `name=${name}.1`),
      "cat",
      "/data/starts",
    );
    return stdout === "start\n".repeat(times);
  });

before(async () => {
  lab = await TestLab.up("tkplace", "10.171.5.0/24", { names: ["m", "w"], dockerd: ["m", "w"] });
  [manager, worker] = [new Workloads(lab, "m"), new Workloads(lab, "w")];
  await lab.swarm();
});
after(() => lab?.[Symbol.asyncDispose]());

test("a worker's unpinned database needs consent, and the remedy keeps it with its data", async () => {
  await createOn("w", "db");
  await createOn("w", "pinned", " --constraint node.hostname==w");
  const { code, stdout } = await takeover(lab, "w", "check");
  assert.equal(code, 1);
  assert.deepEqual(stdout.match(/^confirm +service \w+/gm), ["confirm  service db"]);
  await manager.docker(`${/run docker (service update .* db);/.exec(stdout)?.[1]} --detach`);
  await convert(lab, "w", "run", { flags: ["--accept"] });
  await hasStarted("w", "db", 2);
  await convert(lab, "w", "back", { flags: ["--accept"] });
  await manager.docker("service rm db pinned");
});

test("a container on an overlay network returns once its drained node is active", async () => {
  await manager.docker("network create -d overlay --attachable front");
  await worker.docker(`run -d --name proxy --restart always --network front ${BOX}`, IDLE);
  await manager.docker("node update --availability drain w");
  await eventually("no task runs", async () => (await worker.docker("ps --format {{.Names}}")) === "proxy");
  assert.match(await convert(lab, "w", "run"), /proxy starts once this node is active/);
  await manager.docker("node update --availability active w");
  await eventually(
    "it runs",
    async () => (await worker.docker("inspect -f {{.State.Status}} proxy")) === "running",
    120_000,
  );
});

test("the manager's database is announced as pinned, and stays with its data", async () => {
  await createOn("m", "ledger");
  assert.match(await convert(lab, "m", "run"), /^warn +swarm: these services will be pinned.*: ledger/m);
  await hasStarted("m", "ledger", 2);
});

test("going back, default pins need one consent, and a volume that holds an image's VOLUME is refused", async () => {
  await manager.docker(`create --name template ${BOX}`, IDLE);
  await lab.ok("m", "commit", "--change", "VOLUME /srv/data", "template", "nested");
  const options = "--constraint node.hostname==m --mount src=nest,dst=/srv --stop-grace-period 0s";
  await manager.docker(`service create -q --no-resolve-image --name nest ${options} nested`, IDLE);
  const { code, stdout } = await takeover(lab, "m", "back", { flags: ["--accept"] });
  assert.equal(code, 1);
  assert.match(stdout, /^refuse +service nest: Docker would hide its files in \/srv\/data/m);
  assert.match(stdout, /^confirm +swarm: Docker has no pins.*: ledger$/m);
  await manager.docker("service rm nest");
  await eventually("its task is gone", async () => (await manager.docker("ps -aq -f name=nest")) === "");
  await manager.docker("volume rm nest");
  await manager.docker("service update -d --no-resolve-image --constraint-add node.hostname==m ledger");
  await convert(lab, "m", "back", { flags: ["--accept"] });
  await hasStarted("m", "ledger", 3);
});
