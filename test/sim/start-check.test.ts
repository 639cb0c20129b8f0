/** What a pinned task waits for before it starts: its files, its twin, or the choice of an existing volume. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { taskError } from "../../src/swarm/status/service-status.ts";
import { isLive, isPlaced, isUp } from "./invariants/observer.ts";
import { mountSourceOf } from "./invariants/specs.ts";
import { inject } from "./scenario/faults.ts";
import type { Definition } from "./scenario/workload.ts";
import { DATABASE, DatabaseWorld, database, VOLUME } from "./volume-moves/database.ts";

const SECOND = "app_b";
const server = { ...database, database: "own image" } as const;
const twin = { ...server, twin: true } as const;
/** Its volume is b_data, and it starts when a test scales it up. */
const newcomer = { mount: "volume", replicas: 0 } as const;

const pass = ({ cluster }: DatabaseWorld, seconds = 30) => cluster.time.advanceAsync(seconds * 1000);
const shown = (world: DatabaseWorld, name = SECOND) => world.tasksOf(name).filter(isLive).map(taskError).join("\n");
const runningOn = (world: DatabaseWorld, name = SECOND) =>
  world
    .tasksOf(name)
    .filter(isUp)
    .map(({ nodeId }) => nodeId)
    .sort();
const warnings = ({ cluster }: DatabaseWorld) => cluster.log.filter((line) => line.includes("warning: ")).join("\n");
const repin = (world: DatabaseWorld, name: string, query: string) =>
  world.call("POST", `/skein/v1/services/${name}/repin?slot=1&${query}`);

async function scale(world: DatabaseWorld, replicas: number, service: "a" | "b" = "b"): Promise<void> {
  await world.perform({ do: "scale", service, replicas });
  await pass(world, 10);
}

function fill(world: DatabaseWorld, ...hosts: string[]): void {
  for (const host of hosts) {
    const content = Symbol("earlier data");
    world.cluster.host(host).machine.volumes.set("b_data", content);
    world.disk(host).rows.set(content, 2048);
  }
}

const withSecond = (b: Definition, play: (world: DatabaseWorld) => Promise<void>) => () =>
  DatabaseWorld.run(1, { a: b.twin ? server : database, b: { ...b, replicas: 0 } }, async (world) => {
    world.isScripted = false;
    await scale(world, b.replicas ?? 1);
    await play(world);
  });

test("a task that was pinned while it ran waits for its disk, which uses no attempt and fails no update", () =>
  DatabaseWorld.run(1, { a: { ...database, stay: false, attempts: 1, onFailure: "rollback" } }, async (world) => {
    await world.call("POST", `/skein/v1/services/${DATABASE}/pin`);
    await pass(world);
    inject(world.cluster, { fault: "late disk", host: world.pinnedTo, seconds: 120 });
    await pass(world);
    inject(world.cluster, { fault: "daemon restart", host: world.pinnedTo, seconds: 2 });
    await pass(world);
    await world.perform({ do: "update --force", service: "a" });
    await pass(world);
    assert.match(shown(world, DATABASE), /^waiting for its files.*Mount its disk.*repin --force app_a\.1 \w+'$/);
    await world.isServed();
    await pass(world);
    assert.deepEqual([world.tasksOf(DATABASE).length, shown(world, DATABASE)], [3, ""]);
    assert.equal(world.cluster.view.byName("service", DATABASE)?.updateStatus?.message, "update completed");
  }));

for (const command of ["repin", "release", "unpin"] as const) {
  for (const loss of ["missing", "empty"]) {
    test(
      `${command} starts a task whose volume is ${loss}`,
      withSecond({ mount: "volume", constraint: "node.hostname==w1" }, async (world) => {
        await world.perform({ do: "pin", service: "b" });
        await pass(world, 10);
        await scale(world, 0);
        const { volumes } = world.cluster.host("w1").machine;
        if (loss === "missing") volumes.delete("b_data");
        else volumes.set("b_data", Symbol("recreated"));
        await scale(world, 1);
        assert.match(shown(world), new RegExp(`^waiting for its files: .* is ${loss}`));
        await assert.rejects(repin(world, SECOND, "node=w1"), /add --force|has no volume/);
        if (command === "repin") {
          // For the invariants, this gives up the data as a release does.
          world.operator.history.push({ do: "release", service: "b", at: world.cluster.now });
          await repin(world, SECOND, "node=w1&force=1");
        } else await world.perform({ do: command, service: "b" });
        await pass(world, 10);
        assert.deepEqual([runningOn(world), shown(world)], [["w1"], ""]);
      }),
    );
  }
}

test("a move there and back, and a restore, cause no warning", () =>
  DatabaseWorld.run(1, { a: database }, async (world) => {
    for (const to of [world.otherNode(), world.pinnedTo, undefined]) {
      await world.perform(to ? { do: "move", service: "a", to } : { do: "run a job", service: "a", access: "replace" });
      await pass(world);
      await world.isServed();
      assert.equal(shown(world, DATABASE), "");
    }
    assert.equal(world.disk(world.pinnedTo).recordOf(VOLUME)?.generation, 4);
  }));

for (const multipleWriters of [false, true]) {
  test(`a start-first update ${multipleWriters ? "overlaps with the label" : "is stop-first"}`, () =>
    DatabaseWorld.run(1, { a: { ...database, startFirst: true, multipleWriters } }, async (world) => {
      let writers = 0;
      world.swarm.onContainer("start", () => {
        writers = world.swarm.running.length;
      });
      await world.perform({ do: "update --force", service: "a" });
      await pass(world);
      assert.equal(writers, multipleWriters ? 2 : 1);
      assert.match(warnings(world), multipleWriters ? /shares the data/ : /this update is stop-first/);
    }));
}

test(
  "a twin waits through a crash, a backup and a reboot, inherits the pins, and is awaited in turn",
  withSecond(twin, async (world) => {
    const home = world.pinnedTo;
    inject(world.cluster, { fault: "container crash", host: home });
    await pass(world);
    await world.perform({ do: "run a job", service: "a", access: "stopped" });
    await pass(world);
    inject(world.cluster, { fault: "power loss", host: home, seconds: 45 });
    await pass(world, 90);
    assert.match(shown(world), /^waiting for service app_a.*docker service rm app_a.*--multiple-writers app_b/);
    const { Spec } = await world.call("GET", `/services/${DATABASE}`);
    await world.perform({ do: "remove", service: "a" });
    await pass(world, 10);
    assert.deepEqual(runningOn(world), [home]);
    await world.call("POST", "/services/create", Spec);
    await pass(world);
    assert.match(shown(world, DATABASE), /^waiting for service app_b/);
    assert.match(warnings(world), /service app_a is waiting for service app_b/);
  }),
);

test(
  "the flag of service pin starts a twin, and outlasts the service",
  withSecond(twin, async (world) => {
    await world.call("POST", `/skein/v1/services/${SECOND}/pin?multipleWriters=1`);
    await pass(world, 10);
    assert.deepEqual([runningOn(world), shown(world)], [[world.pinnedTo], ""]);
    await world.perform({ do: "remove", service: "b" });
    await world.perform({ do: "deploy" });
    await scale(world, 1);
    assert.deepEqual(runningOn(world), [world.pinnedTo]);
  }),
);

for (const multipleWriters of [false, true]) {
  test(`the response says that a renamed and reconfigured database waits${multipleWriters ? ", unless that is declared safe" : ""}`, () =>
    DatabaseWorld.run(1, { a: server }, async (world) => {
      world.isScripted = false;
      await pass(world, 5);
      const { Spec } = await world.call("GET", `/services/${DATABASE}`);
      Spec.TaskTemplate.ContainerSpec.Env.push("TZ=UTC");
      if (multipleWriters) Spec.Labels["skein.placement.writers"] = "multiple";
      const { Warnings = [] } = await world.call("POST", "/services/create", { ...Spec, Name: SECOND });
      const warning = new RegExp(
        `^service app_b is waiting for service app_a, which writes to the database in volume ${VOLUME}`,
      );
      assert.match(Warnings.join("\n"), multipleWriters ? /^$/ : warning);
    }));
}

test(
  "a service that is created with a removed one's volume spreads its separate replicas",
  withSecond({ ...database, replicas: 0 }, async (world) => {
    const { Spec } = await world.call("GET", `/services/${SECOND}`);
    for (const service of ["b", "a"] as const) await world.perform({ do: "remove", service });
    Spec.Labels["skein.replica.volumes"] = "separate";
    await world.call("POST", "/services/create", Spec);
    await scale(world, 3);
    assert.equal(new Set(runningOn(world)).size, 3);
    assert.equal(world.tasksOf(SECOND).find(({ slot }) => slot === 1n)?.nodeId, world.pinnedTo);
  }),
);

test(
  "a first pin goes to the one copy within seconds, and names the node that did not answer",
  withSecond(newcomer, async (world) => {
    const silent = world.pinnedTo === "w1" ? "w2" : "w1";
    fill(world, world.pinnedTo);
    inject(world.cluster, { fault: "stall", host: silent, seconds: 12 });
    await scale(world, 1);
    assert.deepEqual(runningOn(world), [world.pinnedTo]);
    assert.match(
      shown(world),
      new RegExp(`^uses the existing volume b_data .*2 MiB, written 0 s ago.; ${silent} did not`),
    );
  }),
);

for (const seconds of [6, 40]) {
  test(
    `a first pin waits for a busy node that takes ${seconds} s to report the only copy`,
    withSecond(newcomer, async (world) => {
      fill(world, world.pinnedTo);
      world.cluster.host(world.pinnedTo).machine.volumeSearchMs = seconds * 1000;
      await scale(world, 1);
      await pass(world, seconds);
      assert.deepEqual(runningOn(world), [world.pinnedTo]);
      assert.match(shown(world), /^uses the existing volume b_data/);
    }),
  );
}

for (const isLost of [false, true]) {
  test(
    `a first pin stops waiting for a node that ${isLost ? "goes down" : "never answers"}`,
    withSecond(newcomer, async (world) => {
      const silent = world.pinnedTo === "w1" ? "w2" : "w1";
      world.cluster.host(silent).machine.volumeSearchMs = 600_000;
      await scale(world, 1);
      assert.deepEqual(runningOn(world), []);
      if (isLost) inject(world.cluster, { fault: "power loss", host: silent, seconds: 60 });
      await pass(world, isLost ? 25 : 45);
      assert.equal(runningOn(world).length, 1);
      assert.match(shown(world), new RegExp(`${silent} did not answer`));
    }),
  );
}

for (const fault of ["power loss", "partition"] as const) {
  for (const { ago, delay } of [
    { ago: 0, delay: 20 },
    { ago: 30, delay: 3 },
  ]) {
    test(
      `a ${fault} ${ago} s before a first pin delays it by at most ${delay} s`,
      withSecond(newcomer, async (world) => {
        inject(world.cluster, { fault, host: world.pinnedTo === "w1" ? "w2" : "w1", seconds: 90 });
        await pass(world, ago);
        await world.perform({ do: "scale", service: "b", replicas: 1 });
        await pass(world, delay);
        assert.ok(world.tasksOf(SECOND).some(isPlaced));
      }),
    );
  }
}

test(
  "each copy serves one slot",
  withSecond(newcomer, async (world) => {
    fill(world, "w1", "w2");
    await scale(world, 3);
    assert.match(runningOn(world).join(), /^m\d,w1,w2$/);
  }),
);

test(
  "with more copies than slots, repin chooses and an outage does not",
  withSecond(newcomer, async (world) => {
    fill(world, "w1", "w2");
    await scale(world, 1);
    inject(world.cluster, { fault: "power loss", host: "w2", seconds: 45 });
    await pass(world, 90);
    assert.match(shown(world), /^waiting for a choice between .* on w1 \(2 MiB.* on w2 \(2 MiB.*repin app_b\.1 NODE/);
    await assert.rejects(repin(world, SECOND, "node=m1"), /m1 has no volume b_data/);
    await repin(world, SECOND, "node=w2");
    await pass(world, 5);
    assert.deepEqual(runningOn(world), ["w2"]);
  }),
);

test(
  "a slot waits for the drained node of its copy, but not once that copy is released",
  withSecond(newcomer, async (world) => {
    fill(world, "w2");
    await world.perform({ do: "drain", host: "w2" });
    await scale(world, 1);
    assert.match(shown(world), /^waiting for node w2, which has volume b_data/);
    for (const action of ["activate", "drain"] as const) {
      await world.perform({ do: action, host: "w2" });
      await pass(world);
    }
    await world.perform({ do: "release", service: "b" });
    await pass(world, 10);
    assert.match(runningOn(world).join(), /^(m\d|w1)$/);
  }),
);

test(
  "constraints win over a copy, with a warning",
  withSecond({ ...newcomer, constraint: "node.hostname==w1" }, async (world) => {
    fill(world, "w2");
    await scale(world, 1);
    assert.deepEqual(runningOn(world), ["w1"]);
    assert.match(shown(world), /^its constraints exclude the existing volume b_data on w2/);
  }),
);

test(
  "a running task stays, and the warning's commands lead to the other copy",
  withSecond({ mount: "volume", stay: false }, async (world) => {
    await pass(world, 10);
    const before = runningOn(world);
    const other = before.includes("w1") ? "w2" : "w1";
    fill(world, other);
    const view = await world.call("POST", `/skein/v1/services/${SECOND}/pin`);
    assert.match(view.warnings.join(), new RegExp(`there is also volume b_data on ${other}`));
    await pass(world, 10);
    assert.deepEqual(runningOn(world), before);
    await scale(world, 0);
    await repin(world, SECOND, `node=${other}&force=1`);
    await scale(world, 1);
    assert.deepEqual(runningOn(world), [other]);
  }),
);

test("an empty mount point is neither moved nor backed up", () =>
  DatabaseWorld.run(1, { a: database }, async (world) => {
    const home = world.pinnedTo;
    await pass(world);
    inject(world.cluster, { fault: "late disk", host: home, seconds: 150 });
    await pass(world);
    world.isScripted = false;
    await world.perform({ do: "move", service: "a", to: world.otherNode() });
    await pass(world);
    assert.match(world.cluster.log.join("\n"), /on \w+, volume \w+ had files.*: mount its disk/);
    for (const access of ["live", "stopped"] as const) {
      const earlier = new Set(world.cluster.view.all("task").map(({ id }) => id));
      await world.perform({ do: "run a job", service: "a", access });
      await pass(world);
      const job = world.cluster.view.all("task").filter((task) => task.jobIteration && !earlier.has(task.id));
      assert.match(job.map(taskError).join(), /had files.*: mount its disk/, access);
    }
    await world.isServed();
    assert.equal(world.pinnedTo, home);
  }));

test("a twin waits while the host of a bind mount rejoins, and only a forced repin resets the record", () => {
  const bound = { stay: true, mount: "directory", database: "own image", constraint: "node.hostname==w1" } as const;
  return DatabaseWorld.run(1, { a: database, b: bound }, async (world) => {
    const checkId = () => world.swarm.pins.find((pin) => pin.serviceName === SECOND)?.checkId;
    await pass(world);
    const before = checkId();
    const { Spec } = await world.call("GET", `/services/${SECOND}`);
    await world.call("POST", "/services/create", { ...Spec, Name: "app_c" });
    await world.finish(world.cluster.host("w1").rejoin(true));
    await pass(world, 10);
    await world.call("DELETE", "/nodes/w1?force=1");
    await pass(world);
    await repin(world, SECOND, "node=w1");
    await pass(world);
    assert.match(shown(world, "app_c"), /^waiting for service app_b/);
    assert.deepEqual([runningOn(world), checkId()], [["w1-2"], before]);
    await repin(world, SECOND, "node=w1&force=1");
    assert.notEqual(checkId(), before);
  });
});

test("a renamed service takes over the pin of the command, and waits", () =>
  DatabaseWorld.run(1, { a: database, b: { mount: "directory", database: "own image" } }, async (world) => {
    await world.perform({ do: "pin", service: "b" });
    await pass(world, 10);
    const home = runningOn(world);
    await createCopy(world, "app_c", "");
    await pass(world, 10);
    assert.match(shown(world, "app_c"), /^waiting for service app_b/);
    await world.perform({ do: "remove", service: "b" });
    await pass(world);
    assert.deepEqual(runningOn(world, "app_c"), home);
  }));

const onDirectory = {
  stay: true,
  fromCompose: false,
  mount: "directory",
  database: "own image",
  constraint: "node.hostname==w1",
} as const;

/** Creates a copy of the second service, whose bind mount has `prefix` before its path. */
async function createCopy(world: DatabaseWorld, name: string, prefix: string, fields = {}): Promise<void> {
  const { Spec } = await world.call("GET", `/services/${SECOND}`);
  const container = Object.assign(Spec.TaskTemplate.ContainerSpec, fields);
  container.Mounts[0].Source = prefix + container.Mounts[0].Source;
  await world.call("POST", "/services/create", { ...Spec, Name: name });
}

async function reconfigure(
  world: DatabaseWorld,
  name: string,
  fields: { Env?: string[]; [field: string]: unknown },
  seconds = 30,
): Promise<void> {
  const { Spec, Version } = await world.call("GET", `/services/${name}`);
  const container = Spec.TaskTemplate.ContainerSpec;
  Object.assign(container, fields, { Env: [...container.Env, ...(fields.Env ?? [])] });
  await world.call("POST", `/services/${name}/update?version=${Version.Index}`, Spec);
  await pass(world, seconds);
}

async function reboot(world: DatabaseWorld, host = "w1"): Promise<void> {
  inject(world.cluster, { fault: "power loss", host, seconds: 45 });
  await pass(world, 90);
}

const runningTwins = (world: DatabaseWorld) => [SECOND, "app_c"].filter((name) => runningOn(world, name).length > 0);

test("an update onto a twin's volume keeps the old task until the twin has stopped", () =>
  DatabaseWorld.run(1, { a: server, b: { ...twin, mount: "volume" } }, async (world) => {
    world.isScripted = false;
    await pass(world);
    const volumes = () => world.tasksOf(SECOND).filter(isUp).map(mountSourceOf);
    await world.perform({ do: "change the volume", service: "b" });
    await pass(world, 90);
    assert.match(warnings(world), /service app_b is waiting for service app_a/);
    assert.match(shown(world), /waiting for service app_a/);
    assert.deepEqual(volumes(), ["b_data"]);
    await scale(world, 0, "a");
    await pass(world);
    assert.deepEqual(volumes(), [VOLUME]);
  }));

test(
  "a twin that is no longer declared safe waits at its next start",
  withSecond(onDirectory, async (world) => {
    await createCopy(world, "app_c", "");
    await world.call("POST", "/skein/v1/services/app_c/pin?multipleWriters=1");
    await pass(world);
    await world.call("POST", "/skein/v1/services/app_c/pin");
    await pass(world);
    assert.deepEqual(runningTwins(world), [SECOND, "app_c"]);
    await reboot(world);
    assert.deepEqual(runningTwins(world), [SECOND]);
  }),
);

test(
  "a pinned twin waits for one that is not pinned",
  withSecond({ ...onDirectory, stay: false }, async (world) => {
    const { Spec } = await world.call("GET", `/services/${SECOND}`);
    Spec.Labels["skein.placement.stay"] = "true";
    await world.call("POST", "/services/create", { ...Spec, Name: "app_c" });
    await pass(world);
    assert.match(shown(world, "app_c"), /^waiting for service app_b/);
    await scale(world, 0);
    assert.deepEqual(runningTwins(world), ["app_c"]);
  }),
);

test(
  "the old twin waits when it is scaled up again, even if the new one was reconfigured",
  withSecond(onDirectory, async (world) => {
    await createCopy(world, "app_c", "");
    await scale(world, 0);
    await pass(world, 120);
    await reconfigure(world, "app_c", { Env: ["TZ=UTC"] });
    await scale(world, 1);
    await reboot(world);
    assert.match(shown(world), /^waiting for service app_c/);
    assert.deepEqual(runningTwins(world), ["app_c"]);
    await world.call("DELETE", "/services/app_c");
    await pass(world);
    assert.deepEqual(runningOn(world), ["w1"]);
  }),
);

test(
  "a twin keeps waiting whatever its variables and its command become",
  withSecond(onDirectory, async (world) => {
    await createCopy(world, "app_c", "");
    await pass(world, 120);
    for (const name of [SECOND, "app_c"]) await reconfigure(world, name, { Env: [`ROLE=${name}`] });
    assert.deepEqual(runningTwins(world), [SECOND]);
    await reconfigure(world, "app_c", { Command: ["nice"] });
    assert.deepEqual(runningTwins(world), [SECOND]);
  }),
);

for (const remedy of ["rm", "multiple writers"]) {
  test(
    `a twin behind a symbolic link waits until ${remedy}`,
    withSecond(onDirectory, async (world) => {
      await createCopy(world, "app_c", "/link");
      await pass(world);
      assert.match(shown(world, "app_c"), /^waiting for service app_b, which runs PostgreSQL on bind mount .link/);
      assert.deepEqual([runningOn(world), runningOn(world, "app_c")], [["w1"], []]);
      if (remedy === "rm") await world.perform({ do: "remove", service: "b" });
      else await world.call("POST", "/skein/v1/services/app_c/pin?multipleWriters=1");
      await pass(world);
      assert.deepEqual([runningOn(world, "app_c"), shown(world, "app_c")], [["w1"], ""]);
    }),
  );
}

test(
  "one of two new twins starts, although one is behind a symbolic link",
  withSecond({ ...onDirectory, database: "usual image" }, async (world) => {
    await createCopy(world, "app_c", "/other");
    await createCopy(world, "app_d", "/link/other");
    await pass(world);
    assert.equal(["app_c", "app_d"].flatMap((name) => runningOn(world, name)).length, 1);
  }),
);

for (const remedy of ["repin", "volume rm"]) {
  test(
    `a copy on a node that missed the search is reported by every task of the slot, until ${remedy}`,
    withSecond(newcomer, async (world) => {
      const late = world.pinnedTo === "w1" ? "w2" : "w1";
      fill(world, late);
      inject(world.cluster, { fault: "power loss", host: late, seconds: 90 });
      await pass(world, 45);
      await scale(world, 1);
      const first = runningOn(world);
      await pass(world, 90);
      await world.perform({ do: "update --force", service: "b" });
      await pass(world);
      assert.deepEqual(runningOn(world), first);
      assert.match(
        shown(world),
        new RegExp(`existing volume b_data on ${late} .2 MiB.*repin --force app_b.1 ${late}'`),
      );
      if (remedy === "repin") {
        await scale(world, 0);
        // For the invariants, this gives up the newer data as a release does.
        world.operator.history.push({ do: "release", service: "b", at: world.cluster.now });
        await repin(world, SECOND, `node=${late}&force=1`);
        await scale(world, 1);
      } else world.cluster.host(late).machine.volumes.delete("b_data");
      await pass(world);
      assert.deepEqual([runningOn(world), shown(world)], [remedy === "repin" ? [late] : first, ""]);
      assert.deepEqual(
        world.swarm.pins.flatMap(({ lateAnswers }) => lateAnswers),
        [],
      );
    }),
  );
}

for (const mount of ["volume", "directory"] as const) {
  for (const change of mount === "directory" ? ["nothing", "its command", "its node", "an unpin"] : ["nothing"]) {
    test(
      `a service with a ${mount} is pruned and renamed, and differs by ${change}`,
      withSecond({ mount }, async (world) => {
        await world.perform({ do: "pin", service: "b" });
        await pass(world, 10);
        const [home] = runningOn(world);
        const { Spec } = await world.call("GET", `/services/${SECOND}`);
        await world.perform({ do: "remove", service: "b" });
        if (change === "its command") Spec.TaskTemplate.ContainerSpec.Args = ["other"];
        if (change === "its node") Spec.TaskTemplate.Placement = { Constraints: ["node.hostname==w1"] };
        if (change === "an unpin") await world.call("POST", `/skein/v1/services/${SECOND}/unpin`);
        await world.call("POST", "/services/create", { ...Spec, Name: "app_c" });
        const { view } = world.cluster;
        const pin = world.swarm.pins.find(({ serviceName }) => serviceName === "app_c");
        const isHeir = change === "nothing";
        assert.deepEqual([view.byName("service", "app_c")?.pinned, pin?.nodeId], [isHeir, isHeir ? home : undefined]);
        if (!isHeir) return;
        await pass(world, 10);
        assert.deepEqual(runningOn(world, "app_c"), [home]);
      }),
    );
  }
}

test("a task that waits for its disk does not start when one update ends its pin and scales it to 0", () =>
  DatabaseWorld.run(1, { a: database }, async (world) => {
    await pass(world);
    inject(world.cluster, { fault: "late disk", host: world.pinnedTo, seconds: 300 });
    await pass(world, 60);
    assert.match(shown(world, DATABASE), /^waiting for its files/);
    const { Spec, Version } = await world.call("GET", `/services/${DATABASE}`);
    const unchecked: string[] = [];
    world.cluster.leader?.store.onCommit(() => {
      unchecked.push(...world.tasksOf(DATABASE).flatMap((task) => (isLive(task) && !task.startCheck ? task.id : [])));
    });
    const Labels = { ...Spec.Labels, "skein.placement.stay": "false" };
    const stopped = { ...Spec, Labels, Mode: { Replicated: { Replicas: 0 } } };
    await world.call("POST", `/services/${DATABASE}/update?version=${Version.Index}`, stopped);
    await pass(world);
    assert.deepEqual(unchecked, []);
  }));

test(
  "a slot keeps its node when its directory is mounted under another name",
  withSecond({ stay: true, mount: "directory" }, async (world) => {
    const [home] = runningOn(world);
    const [bind] = (await world.call("GET", `/services/${SECOND}`)).Spec.TaskTemplate.ContainerSpec.Mounts;
    const { Spec, Version } = await world.call("GET", `/nodes/${home}`);
    await world.call("POST", `/nodes/${home}/update?version=${Version.Index}`, { ...Spec, Availability: "drain" });
    await pass(world);
    const mountAs = (Source: string, device: string) => {
      const VolumeOptions = { DriverConfig: { Options: { type: "none", o: "bind", device } } };
      return reconfigure(world, SECOND, { Mounts: [{ Type: "volume", Source, Target: bind.Target, VolumeOptions }] });
    };
    for (const name of ["first", "second"]) {
      await mountAs(name, `${bind.Source}/`);
      assert.match(shown(world), new RegExp(`^waiting for node ${home}, which has volume ${name}; `));
    }
    assert.doesNotMatch(warnings(world), /stays behind|returns to/);
    await mountAs("third", "/elsewhere");
    assert.equal(runningOn(world).length, 1);
    assert.match(warnings(world), /stays behind in volume second/);
  }),
);
