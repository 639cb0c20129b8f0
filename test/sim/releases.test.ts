/** Failed releases, and what operators do next. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { taskError } from "../../src/swarm/status/service-status.ts";
import { isUp, isWanted } from "./invariants/observer.ts";
import { releaseIn, zoneOf } from "./invariants/specs.ts";
import { inject } from "./scenario/faults.ts";
import type { Operation } from "./scenario/types.ts";
import type { Definition } from "./scenario/workload.ts";
import { SimWorld } from "./world.ts";

const FIRST = "RELEASE=0";
const crashing = { program: "crashes while starting" } as const;
const rollback = { do: "rollback", service: "a" } as const;

class ReleaseWorld extends SimWorld {
  get service() {
    return this.cluster.view.byName("service", "app_a") ?? assert.fail("the service is missing");
  }

  get tasks() {
    return this.cluster.view.tasksOfService(this.service.id).filter(isWanted);
  }

  /** The running tasks of the first release. */
  get original() {
    return this.tasks.filter((task) => isUp(task) && releaseIn(task.spec) === FIRST);
  }

  get message(): string {
    return this.service.updateStatus?.message ?? "";
  }

  get hasPassed() {
    return this.service.rollout?.passed;
  }

  get target() {
    return releaseIn(this.service.previousSpec?.task);
  }

  pass(seconds: number) {
    return this.cluster.time.advanceAsync(seconds * 1000);
  }

  async perform(operation: Operation, seconds = 20): Promise<void> {
    await this.finish(this.operator.perform(operation));
    await this.pass(seconds);
  }

  release(change: Definition, seconds?: number): Promise<void> {
    return this.perform({ do: "edit and deploy", service: "a", change }, seconds);
  }

  async untilReleaseRuns(): Promise<void> {
    const release = releaseIn(this.service.spec?.task);
    const runs = () => this.tasks.some((task) => isUp(task) && releaseIn(task.spec) === release);
    for (let step = 0; step < 300 && !runs(); step++) await this.pass(0.1);
    assert.ok(runs());
  }

  async releaseUntilRunning(change: Definition): Promise<void> {
    await this.release(change, 0);
    await this.untilReleaseRuns();
  }

  async crash(task = this.original[0], seconds = 15): Promise<void> {
    const container = this.swarm.containers.get(task?.id ?? "") ?? assert.fail("no task runs");
    this.cluster.host(container.host).machine.exit(container, 137);
    await this.pass(seconds);
  }
}

function scenario(name: string, definition: Definition, play: (world: ReleaseWorld) => Promise<void>): void {
  test(name, async () => {
    using world = new ReleaseWorld({ seed: 1, stack: { a: definition } });
    try {
      await world.start();
      await world.perform({ do: "deploy" }, 30);
      await play(world);
      assert.deepEqual([...world.violations, ...world.cluster.errors], []);
    } catch (error) {
      throw new Error(`${inspect(error, { depth: 0 })}\n${world.cluster.log.slice(-40).join("\n")}`);
    }
  });
}

scenario("failed releases share one batch, and a rollback passes over them", { replicas: 3 }, async (world) => {
  for (const attempt of [
    () => world.release(crashing),
    () => world.perform({ do: "deploy" }),
    () => world.perform({ do: "update --force", service: "a" }),
    () => world.release({ program: "cannot start" }),
    () => world.perform({ do: "scale", service: "a", replicas: 4 }),
  ]) {
    await attempt();
    assert.deepEqual([world.original.length, world.target], [2, FIRST]);
    assert.match(world.message, /^update paused/);
    inject(world.cluster, { fault: "leader change" });
    await world.pass(10);
  }
  assert.equal(world.tasks.length, 4);
  for (const _ of [1, 2]) {
    await world.perform(rollback);
    assert.equal(world.original.length, 3);
  }
});

scenario(
  "the trial takes at most a minute, and overlaps the delay",
  { replicas: 2, monitor: 300, delay: 30 },
  async (world) => {
    await world.release({}, 55);
    assert.equal(world.original.length, 1);
    assert.match(world.message, /waiting for a task of the new version to keep running for 60 s/);
    await world.pass(12);
    assert.equal(world.original.length, 0);
  },
);

scenario("max_failure_ratio allows its failures, once", { replicas: 4, failureRatio: 0.25 }, async (world) => {
  await world.release(crashing);
  assert.equal(world.original.length, 2);
  await world.perform({ do: "deploy" });
  assert.equal(world.original.length, 2);
  assert.match(world.message, /^update paused/);
});

scenario("continue waits for no trial", { replicas: 3, monitor: 60, onFailure: "continue" }, async (world) => {
  await world.release(crashing);
  assert.equal(world.original.length, 0);
});

scenario("broken slots are repaired without a trial", { replicas: 3, monitor: 60, ...crashing }, async (world) => {
  await world.release({ program: "server" });
  assert.deepEqual([world.tasks.filter(isUp).length, world.original.length], [3, 0]);
});

scenario(
  "a start-first predecessor outlives an early crash",
  { startFirst: true, onFailure: "rollback", monitor: 20 },
  async (world) => {
    const [before] = world.original;
    await world.release(crashing);
    assert.equal(world.original[0]?.id, before?.id);
    await world.release({ program: "server" }, 9);
    assert.equal(world.original.length, 0);
  },
);

for (const limit of [{ maxPerNode: 1 }, { port: "host" }, { port: "host", parallelism: 2 }] as const) {
  scenario(
    `a replica without a place stays without one: ${inspect(limit)}`,
    { replicas: 4, ...limit },
    async (world) => {
      const runningSlots = () => new Set(world.tasks.filter(isUp).map(({ slot }) => slot));
      const before = runningSlots();
      await world.release({}, 40);
      assert.deepEqual([runningSlots(), world.original.length, world.message], [before, 0, "update completed"]);
    },
  );
}

scenario("passing is final, also for a version that crashes later", {}, async (world) => {
  await world.release({ program: "crashes later" }, 52);
  const second = releaseIn(world.service.spec?.task);
  await world.perform({ do: "deploy" });
  assert.deepEqual([world.hasPassed, world.target], [true, second]);
});

scenario("a one-shot passes by its success", { program: "quick one-shot", restart: "on-failure" }, async (world) => {
  assert.equal(world.hasPassed, true);
});

scenario("an unchanged deploy of a release that has passed overwrites the target", {}, async (world) => {
  await world.release({});
  assert.equal(world.target, FIRST);
  await world.perform({ do: "deploy" });
  assert.equal(world.target, releaseIn(world.service.spec?.task));
});

scenario("a release that has begun and not failed becomes the target", { monitor: 20 }, async (world) => {
  await world.release({}, 8);
  const second = releaseIn(world.service.spec?.task);
  await world.perform({ do: "deploy" }, 1);
  assert.deepEqual([world.hasPassed, world.target], [false, FIRST]);
  await world.release({ mistyped: true }, 1);
  assert.equal(world.target, second);
});

scenario("the target's image survives pruning", { constraint: "node.hostname==w1" }, async (world) => {
  await world.perform({ do: "rebuild and deploy", service: "a" });
  await world.perform({ do: "prune", host: "w1" });
  inject(world.cluster, { fault: "registry refuses", seconds: 60 });
  await world.perform(rollback);
  assert.equal(world.message, "rollback completed");
});

scenario("a rollback warns of a skipped version that ran on a volume", { mount: "volume" }, async (world) => {
  await world.release(crashing);
  await world.release(crashing);
  await world.perform(rollback);
  assert.match(world.cluster.log.join("\n"), /warning: the rollback skips a release that ran on volume a_data/);
});

scenario(
  "an unreached slot keeps its version through a crash, a drain and a failover",
  { replicas: 2 },
  async (world) => {
    const host = () => world.original[0]?.nodeId ?? assert.fail("the first release no longer runs");
    await world.release(crashing);
    await world.crash();
    await world.perform({ do: "drain", host: host() });
    inject(world.cluster, { fault: "power loss", host: host(), seconds: 45 });
    await world.pass(70);
    const [kept] = world.original;
    assert.equal(kept?.keptVersion, true);
    await world.perform(rollback);
    assert.ok(world.original.some(({ id }) => id === kept?.id));
  },
);

scenario("a kept version obeys an added constraint", {}, async (world) => {
  const isOnWorker = world.original[0]?.nodeId === "w1";
  await world.release({ mistyped: true, constraint: isOnWorker ? "node.role==manager" : "node.hostname==w1" });
  await world.crash();
  assert.match(world.original[0]?.nodeId ?? "", isOnWorker ? /^m/ : /^w1$/);
});

scenario(
  "a version is not kept on a node that its own constraints exclude, and a rollback restores it",
  { constraint: "node.hostname==w1" },
  async (world) => {
    await world.release({ mistyped: true, constraint: "node.role==manager" });
    await world.crash();
    assert.equal(world.original.length, 0);
    await world.perform(rollback);
    assert.equal(world.original[0]?.nodeId, "w1");
  },
);

scenario(
  "a version that has lost its pin does not start on another node's empty volume",
  { mount: "volume", stay: true },
  async (world) => {
    const host = world.original[0]?.nodeId ?? assert.fail("the first release does not run");
    await world.release({ mistyped: true, stay: false });
    inject(world.cluster, { fault: "power loss", host, seconds: 60 });
    await world.pass(50);
    assert.equal(world.original.length, 0);
  },
);

for (const [label, change] of [
  ["skein.placement.stay", { stay: true }],
  ["skein.policy.from", { label: "skein.policy.from=none" }],
] as const) {
  scenario(
    `a rollback keeps the label ${label} of a spec that it skips`,
    { mount: "volume", network: true },
    async (world) => {
      await world.release({ mistyped: true, ...change });
      await world.release({ onFailure: "rollback" });
      assert.equal(releaseIn(world.service.spec?.task), FIRST);
      assert.ok(world.service.spec?.annotations?.labels[label]);
    },
  );
}

scenario("a fix whose batch has no node names the way forward", { replicas: 3, port: "host" }, async (world) => {
  await world.release(crashing);
  const host = ["m1", "m2", "w1"].find((id) => world.original.every(({ nodeId }) => nodeId !== id)) ?? "";
  await world.perform({ do: "drain", host });
  await world.release({ program: "server" });
  assert.match(world.original.map(({ waitReason }) => waitReason).join(), /skein\.update\.trial=false/);
});

for (const [mount, expected] of [
  ["nfs", 0],
  ["volume per slot", 1],
  ["volume", 1],
] as const) {
  scenario(
    `an earlier version restarts only on data that the new one has not opened: ${mount}`,
    { replicas: 2, mount, maxPerNode: 1 },
    async (world) => {
      await world.release(crashing);
      await world.crash();
      assert.equal(world.original.length, expected);
    },
  );
}

scenario("a slot does not get back a network that the release removed", { network: true }, async (world) => {
  await world.release({ mistyped: true, network: false });
  await world.crash();
  assert.equal(world.original.length, 0);
});

scenario("a lost node holds up no rollback", { replicas: 6, label: "skein.failover.delay=1m" }, async (world) => {
  await world.release({}, 40);
  inject(world.cluster, { fault: "partition", host: "w1", seconds: 100 });
  await world.pass(18);
  await world.perform(rollback, 25);
  assert.equal(world.original.length, 4);
});

scenario(
  "a release that was rolled back no longer counts as having reached its slot",
  { mount: "volume" },
  async (world) => {
    await world.release(crashing);
    await world.perform(rollback);
    await world.release({ mistyped: true });
    await world.crash();
    assert.equal(world.original.length, 1);
  },
);

for (const startFirst of [false, true]) {
  scenario(
    `an unhealthy task passes no trial during its grace period: ${startFirst ? "start-first" : "stop-first"}`,
    { replicas: 2, healthCheck: true, grace: 20, monitor: 10, startFirst },
    async (world) => {
      const released = () => world.tasks.find((task) => isUp(task) && releaseIn(task.spec) !== FIRST);
      await world.release({}, 1);
      for (let second = 0; second < 60 && !released(); second++) await world.pass(1);
      const container = world.swarm.containers.get(released()?.id ?? "") ?? assert.fail("no new task runs");
      world.cluster.host(container.host).machine.setHealth(container, "unhealthy");
      await world.pass(15);
      assert.equal(world.hasPassed, false);
      await world.pass(10);
      assert.match(world.message, /^update paused/);
      assert.equal(world.original.length, startFirst ? 2 : 1);
    },
  );
}

scenario("a rollback keeps the replicas of the spec that it passes over", { replicas: 2 }, async (world) => {
  await world.perform({ do: "scale", service: "a", replicas: 0 });
  await world.release({ program: "cannot start", replicas: 3 });
  await world.release(crashing);
  await world.perform(rollback, 40);
  assert.equal(world.original.length, 3);
});

const ownRollback = { replicas: 3, parallelism: 0, healthCheck: true, rollback: { parallelism: 1 } };

scenario("a rollback has its own parallelism", ownRollback, async (world) => {
  await world.release({}, 12);
  await world.perform(rollback, 1);
  assert.equal(world.tasks.filter(isUp).length, 2);
});

for (const startFirst of [false, true]) {
  scenario(
    `a task that crashed while its node was reconnecting passes no trial: ${startFirst ? "start-first" : "stop-first"}`,
    { replicas: 2, constraint: "node.hostname==w1", startFirst },
    async (world) => {
      await world.releaseUntilRunning(crashing);
      inject(world.cluster, { fault: "daemon restart", host: "w1", seconds: 6 });
      inject(world.cluster, { fault: "delay", host: "w1", seconds: 20 });
      inject(world.cluster, { fault: "leader change" });
      await world.pass(40);
      assert.equal(world.original.length, startFirst ? 2 : 1);
      assert.match(world.message, /^update paused/);
    },
  );
}

scenario("a kept version gets the spec if it ends within a minute", { replicas: 2 }, async (world) => {
  await world.release(crashing, 30);
  for (const seconds of [70, 70, 15]) await world.crash(undefined, seconds);
  assert.equal(world.original.length, 1);
  await world.crash();
  assert.equal(world.original.length, 0);
});

for (const fault of ["daemon restart", "stall"] as const) {
  for (const startFirst of [false, true]) {
    scenario(
      `a task that crashed during a ${fault} passes no trial: ${startFirst ? "start-first" : "stop-first"}`,
      { replicas: 2, constraint: "node.hostname==w1", startFirst },
      async (world) => {
        await world.releaseUntilRunning(crashing);
        inject(world.cluster, { fault, host: "w1", seconds: 8 });
        for (let step = 0; step < 100; step++) {
          await world.pass(0.2);
          assert.equal(world.hasPassed, false);
        }
        assert.equal(world.original.length, startFirst ? 2 : 1);
        assert.match(world.message, /^update paused/);
      },
    );
  }
}

scenario("the trial on a responding node does not end late", { constraint: "node.hostname==w1" }, async (world) => {
  for (const _ of [1, 2, 3, 4]) {
    await world.releaseUntilRunning({});
    await world.pass(5.1);
    assert.equal(world.hasPassed, true);
  }
});

for (const definition of [{}, { mount: "volume per slot" }, { mount: "volume per slot", stay: true }] as const) {
  scenario(
    `scaling after a failed release keeps the working replica: ${inspect(definition)}`,
    { replicas: 2, ...definition },
    async (world) => {
      await world.release(crashing);
      const working = world.original.map(({ id }) => id);
      await world.untilReleaseRuns();
      for (const replicas of [1, 3, 1]) {
        await world.perform({ do: "scale", service: "a", replicas });
        assert.deepEqual([world.original.map(({ id }) => id), world.tasks.length], [working, replicas]);
        assert.match(world.message, /^update paused/);
      }
      await world.release({ program: "server" });
      assert.equal(world.message, "update completed");
    },
  );
}

scenario(
  "new constraints stop tasks in their turns, also after a node change or an election",
  { replicas: 3, constraint: "node.hostname==w1", delay: 60 },
  async (world) => {
    await world.release({ constraint: "node.role==manager" }, 10);
    await world.perform({ do: "change zone", host: "w1" }, 5);
    assert.equal(world.original.length, 2);
    inject(world.cluster, { fault: "leader change" });
    await world.pass(15);
    assert.equal(world.original.length, 2);
    await world.pass(120);
    assert.equal(world.message, "update completed");
  },
);

scenario(
  "a node that stops meeting the new constraints loses its tasks at once",
  { replicas: 9, delay: 60 },
  async (world) => {
    await world.release({ constraint: "node.labels.zone==east" }, 10);
    const host = world.cluster.view.all("node").find((node) => zoneOf(node) === "east")?.id ?? "";
    assert.ok(world.original.some(({ nodeId }) => nodeId === host));
    await world.perform({ do: "change zone", host }, 2);
    assert.ok(world.tasks.every(({ nodeId }) => nodeId !== host));
  },
);

scenario(
  "a slot that is released for its update starts its empty volume with the new version",
  { mount: "volume", stay: true, constraint: "node.role==manager" },
  async (world) => {
    await world.release({ constraint: "node.hostname==w1" });
    await world.perform({ do: "release", service: "a" });
    const onNewNode = world.swarm.historyOf(world.service.id).filter(({ nodeId }) => nodeId === "w1");
    assert.deepEqual(
      onNewNode.map(({ spec }) => releaseIn(spec)),
      [releaseIn(world.service.spec?.task)],
    );
  },
);

for (const operation of [{ do: "deploy" }, { do: "scale", service: "a", replicas: 3 }] as const) {
  for (const hasElection of [false, true]) {
    scenario(
      `an exit in the batch is still a failure after "${operation.do}"${hasElection ? " and an election" : ""}`,
      { replicas: 2, monitor: 50, onFailure: "rollback" },
      async (world) => {
        await world.pass(30);
        await world.releaseUntilRunning({});
        const released = world.tasks.find((task) => releaseIn(task.spec) !== FIRST);
        await world.perform(operation, 2);
        if (hasElection) inject(world.cluster, { fault: "leader change" });
        await world.pass(15);
        await world.crash(released, 30);
        assert.deepEqual([world.message, world.original.length], ["rollback completed", 2]);
      },
    );
  }
}

for (const startFirst of [false, true]) {
  scenario(
    `a rollback that restores a network keeps the working task: ${startFirst ? "start-first" : "stop-first"}`,
    { network: true, onFailure: "rollback", startFirst },
    async (world) => {
      const [before] = world.original;
      await world.release({ mistyped: true, network: false }, 40);
      assert.deepEqual([world.message, world.original[0]?.id], ["rollback completed", before?.id]);
    },
  );
}

scenario(
  "a task that waits for its predecessor's host port takes another node after a minute",
  { replicas: 2, port: "host", grace: 70, monitor: 1, network: true, serves: "clients" },
  async (world) => {
    await world.release({}, 100);
    const pending = world.tasks.find((task) => !isUp(task));
    assert.match(pending?.status?.err ?? "", /^waiting for an earlier task to stop on node /);
    await world.pass(25);
    assert.equal(world.tasks.filter(isUp).length, 2);
    assert.equal(world.swarm.running.length, 3, "the predecessor is still stopping");
  },
);

scenario(
  "a task with a bind mount keeps waiting for its predecessor's host port on the node that was checked",
  { replicas: 2, port: "host", grace: 70, monitor: 1, network: true, serves: "clients", mount: "socket" },
  async (world) => {
    await world.release({}, 125);
    const pending = world.tasks.find((task) => !isUp(task));
    assert.match(pending?.status?.err ?? "", /^waiting for an earlier task to stop on node /);
  },
);

const server = { startFirst: true, port: "ingress", network: true } as const;
const errorsOf = (world: ReleaseWorld) => world.cluster.view.tasksOfService(world.service.id).map(taskError).join("\n");

for (const [name, definition] of Object.entries({
  "a published port": server,
  "a host port": { startFirst: true, port: "host" },
  "an exposed port": { startFirst: true, network: true, label: "skein.expose=8000-8001" },
} as const)) {
  scenario(`a task serves until its successor listens on ${name}`, definition, async (world) => {
    await world.release({ program: "slow to start" }, 20);
    assert.equal(world.original.length, 1);
    assert.match(errorsOf(world), /waiting until it listens on (port 80|ports 8000, 8001),/);
    await world.pass(20);
    assert.deepEqual([world.original.length, world.message], [0, "update completed"]);
  });
}

for (const onFailure of [undefined, "rollback"] as const) {
  const definition = { ...server, ...(onFailure && { onFailure }) };
  scenario(
    `a successor that never listens fails after five minutes (${onFailure ?? "pause"})`,
    definition,
    async (world) => {
      const [first] = world.original;
      await world.release({ neverListens: true }, 100);
      inject(world.cluster, { fault: "leader change" });
      await world.pass(190);
      assert.doesNotMatch(errorsOf(world), /five minutes/);
      await world.pass(40);
      assert.match(errorsOf(world), /did not listen on port 80 within five minutes/);
      assert.match(world.message, onFailure ? /^rollback completed/ : /^update paused/);
      assert.deepEqual(
        world.tasks.filter(isUp).map(({ id }) => id),
        [first?.id],
      );
    },
  );
}

scenario(
  "a successor waits for no port that its predecessor has closed",
  { ...server, neverListens: true },
  async (world) => {
    const [{ id = "", status } = {}] = world.original;
    await world.release({}, 3);
    assert.partialDeepStrictEqual(world.cluster.view.get("task", id)?.status, {
      closedPorts: [80],
      appliedAt: status?.appliedAt,
    });
    await world.pass(20);
    assert.deepEqual([world.original.length, world.message], [0, "update completed"]);
  },
);

scenario("a successor stops waiting once its predecessor has ended", server, async (world) => {
  await world.release({ neverListens: true });
  await world.crash();
  assert.deepEqual([world.original.length, world.tasks.filter(isUp).length], [0, 1]);
});

scenario("a rollback ends the wait for a successor's ports", server, async (world) => {
  const [first] = world.original;
  await world.release({ neverListens: true });
  await world.perform(rollback);
  assert.deepEqual(
    world.tasks.map(({ id }) => id),
    [first?.id],
  );
});

scenario(
  "a successor on the host's network waits for no port",
  { startFirst: true, network: "host", label: "skein.expose=80" },
  async (world) => {
    await world.release({ neverListens: true });
    assert.equal(world.original.length, 0);
  },
);
