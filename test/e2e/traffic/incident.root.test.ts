/** A database's host is first busy and then lost, as an operator sees it. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { before, test } from "node:test";
import { signal } from "../../../src/base/process/process.ts";
import { hostOf } from "../../../src/lab/lab.ts";
import { runCommand } from "../../../src/lab/process.ts";
import { cable } from "../../support/faults.ts";
import { soonStable, type TestLab } from "../../support/lab.ts";
import { eventually } from "../../support/wait.ts";
import { call } from "../../../src/base/engine-client.ts";
import type { ServiceView, StatusView } from "../../../src/diagnostics/inspect/types.ts";
import { useLab } from "./lab.ts";

let lab: TestLab;
const skein = (...args: string[]) => runCommand(["bin/skein", "-H", `unix://${lab.host("manager").socket}`, ...args]);
const view = (path: string) => call({ kind: "unix", path: lab.host("manager").socket }, { path: `/skein/v1/${path}` });

async function servingTasks(): Promise<number> {
  const { networks } = (await view("services/shop_app")) as ServiceView;
  return networks.flatMap(({ backends }) => backends).filter(({ state }) => state === "serving").length;
}

before(async () => {
  lab = await useLab();
  await lab.swarm();
  await lab.ok("manager", "network", "create", "--driver=overlay", "net");
  const common = ["--quiet", "--init", "--network=net", "--label=com.docker.stack.namespace=shop", ...soonStable];
  const create = (...args: string[]) =>
    lab.ok(
      "manager",
      "service",
      "create",
      ...common,
      ...args,
      "alpine",
      "sh",
      "-c",
      "while echo tick; do sleep 0.2; done",
    );
  await Promise.all([
    create("--name=shop_app", "--mode=global"),
    create(
      "--name=shop_db",
      "--label=skein.placement.stay=true",
      "--mount=src=rows,dst=/data",
      "--constraint=node.hostname==worker-1",
    ),
  ]);
});

test("the logs of a service and of a stack are in time order", async () => {
  const ofStack = (await skein("logs", "--timestamps", "shop")).stdout;
  assert.equal(new Set(ofStack.match(/shop_\S+/g)).size, 4);
  for (const text of [ofStack, await lab.ok("manager", "service", "logs", "--timestamps", "shop_app")]) {
    const times = text.match(/^\S+/gm) ?? [];
    assert.ok(times.length > 4);
    assert.deepEqual(times, times.toSorted());
  }
});

test("a host whose daemon is stalled keeps its task in use, even when gossip has just declared it dead", async () => {
  await eventually("all tasks serve", async () => (await servingTasks()) === 3);
  const daemon = hostOf(lab.lab, "worker-2").state.daemon;
  assert.ok(daemon);
  const counts = new Set<number>();
  signal(daemon, "SIGSTOP");
  try {
    await eventually("gossip declares it dead", async () => {
      const { gossip } = (await view("status")) as StatusView;
      counts.add(await servingTasks());
      return gossip?.alive === 2 && gossip.suspect === 0;
    });
    assert.deepEqual([...counts], [3]);
    await eventually("its task is withdrawn in the end", async () => (await servingTasks()) === 2);
  } finally {
    signal(daemon, "SIGCONT");
  }
  await eventually("all tasks serve again", async () => (await servingTasks()) === 3);
});

test("a lost host is the first finding of status and doctor, and the logs name it", async () => {
  cable(lab, "worker-1", false);
  try {
    // The global service counts its task there for as long as the node may still return.
    await eventually(
      "only the database is degraded",
      async () => ((await view("status")) as StatusView).services?.well === 1,
    );
    const [status, doctor, logs] = await Promise.all([skein("status"), skein("doctor"), skein("logs", "shop")]);
    for (const { stdout } of [status, doctor]) {
      assert.match(stdout, /1 of 2 healthy, 1 down/);
      assert.deepEqual(
        stdout.match(/^ *(?:ERROR|WARNING) {2}[^:]+/gm)?.slice(0, 2),
        ["ERROR  node worker-1", "    ERROR  service shop_db"],
        stdout,
      );
    }
    assert.match(logs.stderr, /is not available \(worker-1\)/);
    assert.equal(logs.code, 1);
    assert.match(
      readFileSync(`${lab.host("manager").runDir}/skeind.log`, "utf8"),
      /"node is down" .*hostname=worker-1 /,
    );
  } finally {
    cable(lab, "worker-1", true);
  }
});
