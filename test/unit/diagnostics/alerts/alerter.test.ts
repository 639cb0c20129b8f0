/** The leader's alerts on virtual time, with the real control loops and findings. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSpec_Availability, NodeSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import {
  NodeStatus_State,
  RestartPolicy_RestartCondition,
  UpdateConfig_FailureAction,
} from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../src/base/log.ts";
import { startAlerter } from "../../../../src/diagnostics/alerts/alerter.ts";
import type { DeliveryFailure } from "../../../../src/diagnostics/alerts/outbox.ts";
import { addReceiver, listReceivers, testReceiver } from "../../../../src/diagnostics/alerts/receivers.ts";
import { sightingsOf } from "../../../../src/diagnostics/alerts/sightings.ts";
import { alertFindings } from "../../../../src/diagnostics/health/alert-findings.ts";
import { aboutHost, distinctFindings, finding } from "../../../../src/diagnostics/health/findings.ts";
import { serviceStates, swarmFindings } from "../../../../src/diagnostics/health/swarm-findings.ts";
import type { Finding } from "../../../../src/diagnostics/health/types.ts";
import { taskImage } from "../../../../src/diagnostics/rows/image-name.ts";
import { volumeRecordsOf } from "../../../../src/diagnostics/rows/service-data.ts";
import { type AlertMessage, storedAlertState } from "../../../../src/swarm/alert-records.ts";
import { REBOOT_SINCE } from "../../../../src/swarm/status/host-shutdown.ts";
import type { ControlApi } from "../../../../src/swarm/types.ts";
import { seedRange } from "../../../support/long-form.ts";
import { random } from "../../../support/random.ts";
import { containerOf, swarmOf } from "../../swarm/support/changes.ts";
import { container } from "../../swarm/support/moves.ts";

const { DOWN, READY } = NodeStatus_State;
const { ACTIVE, DRAIN } = NodeSpec_Availability;
const MINUTE = 60_000;
const onNode = (id: string) => container({}, { placement: { constraints: [`node.id==${id}`] } });

const summary = ({ problems, ended }: AlertMessage) =>
  [...problems.map(({ name }) => `+${name}`), ...ended.map(({ name }) => `-${name}`)].join(" ");

async function swarm(t: TestContext) {
  const world = await swarmOf(t, ["n1", "n2", "n3"]);
  const { control, clock } = world;
  world.fate = (task) => (taskImage(task) === "broken" ? "fail" : "run");
  const { id } = await addReceiver(control, "https://chat.example/hook/secret", "");
  const received: { to: string; at: number; message: AlertMessage }[] = [];
  const outside = {
    attempts: 0,
    failure: undefined as DeliveryFailure | undefined,
    hostFindings: [] as Finding[],
    unanswered: new Set<string>(),
    isStoreFull: false,
    /** Runs after a receiver has accepted a message, before the leader learns of that. */
    afterReceipt: () => {},
  };
  let stop = () => {};
  function lead(): void {
    let isLeader = true;
    const own: ControlApi = {
      ...control,
      putInternalSecret: async (...given) => {
        if (!isLeader || outside.isStoreFull) throw new Error("the write failed");
        await control.putInternalSecret(...given);
      },
    };
    const alerter = startAlerter({
      clock,
      log: nullLogger,
      leader: () => (isLeader ? own : undefined),
      async observe() {
        const services = serviceStates(control, volumeRecordsOf(control), clock.now());
        const findings = distinctFindings([...outside.hostFindings, ...swarmFindings(control, services)]);
        const reporters = new Map(outside.hostFindings.map((found) => [found.id, found.name]));
        const sightings = sightingsOf(findings, services, control, clock.now());
        return { findings, sightings, reporters, unanswered: outside.unanswered };
      },
      async send(receiver, message) {
        outside.attempts++;
        if (outside.failure) return outside.failure;
        received.push({ to: receiver.id, at: clock.steady(), message });
        outside.afterReceipt();
        return undefined;
      },
    });
    stop = () => {
      isLeader = false;
      alerter[Symbol.dispose]();
    };
  }
  lead();
  t.after(() => stop());
  return Object.assign(world, {
    id,
    outside,
    received,
    messages: (to = id) => received.filter((sent) => sent.to === to).map(({ message }) => summary(message)),
    loseLeader: () => stop(),
    /** Another manager takes over, which knows only the store. */
    newLeader() {
      stop();
      lead();
    },
    crash: (serviceId: string) => world.exit(world.running(serviceId)[0]?.id ?? "", 1),
  });
}

const hostProblem = (name: string) => finding("resolver-failed", aboutHost(name), { what: "the resolver failed" });

test("a crash loop is posted after two minutes with its cause and remedy, and again when it has ended", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 1, container({ image: "broken" }));
  await world.run(115_000);
  assert.deepEqual(world.messages(), []);
  await world.run(20_000);
  assert.deepEqual(world.messages(), ["+web"]);
  const [report] = world.received[0]?.message.problems ?? [];
  assert.match(report?.why ?? "", /^task: non-zero exit/);
  assert.match(report?.remedy ?? "", /docker service logs web/);
  await world.run(10 * MINUTE);
  await world.update(web, (spec) => Object.assign(containerOf(spec), { image: "good" }));
  await world.run(90_000);
  assert.deepEqual(world.messages(), ["+web", "-web"]);
});

for (const gapSeconds of [20, 50, 100, 400]) {
  test(`a service that crashes every ${gapSeconds} s is one problem, which ends with its crashes`, async (t) => {
    const world = await swarm(t);
    const web = await world.deploy("web", 1);
    await world.run(MINUTE);
    const began = world.clock.steady();
    for (let crash = 0; crash < 12; crash++) {
      world.crash(web.id);
      await world.run(gapSeconds * 1000);
    }
    assert.deepEqual(world.messages(), ["+web"]);
    // A crash loop takes three crashes. Of the earliest one, the history may have only the minute.
    const limitSeconds = Math.max(120 + 60 + gapSeconds, 2 * gapSeconds) + 15;
    assert.ok((world.received[0]?.at ?? 0) - began <= limitSeconds * 1000);
    await world.run(3 * gapSeconds * 1000 + 90_000);
    assert.deepEqual(world.messages(), ["+web", "-web"]);
  });
}

test("a few crashes while the database starts send nothing, although the finding lasts an hour", async (t) => {
  const world = await swarm(t);
  world.fate = () => "fail";
  await world.deploy("app", 1);
  await world.run(40_000);
  world.fate = () => "run";
  await world.run(10 * MINUTE);
  const [found] = swarmFindings(
    world.control,
    serviceStates(world.control, volumeRecordsOf(world.control), world.clock.now()),
  );
  assert.match(found?.what ?? "", /^failed \d+ times/);
  assert.deepEqual(world.messages(), []);
});

test("a node with ten services is one message, and its return another", async (t) => {
  const world = await swarm(t);
  const names = Array.from({ length: 10 }, (_, at) => `s${at}`);
  for (const name of names) await world.deploy(name, 1, onNode("n2"));
  await world.run(MINUTE);
  await world.setNode("n2", { state: DOWN });
  await world.run(3 * MINUTE);
  await world.deploy("late", 1, onNode("n2"));
  await world.run(20 * MINUTE);
  world.startMs = 90_000;
  await world.setNode("n2", { state: READY });
  await world.run(10 * MINUTE);
  const [first = "", ...rest] = world.messages();
  assert.deepEqual(
    [first.split(" ")[0], first.split(" ").sort(), rest],
    ["+n2", ["n2", ...names].map((name) => `+${name}`), ["-n2"]],
  );
});

test("a service that stays down after its cause has ended gets its own message", async (t) => {
  const world = await swarm(t);
  await world.deploy("db", 1, onNode("n2"));
  await world.setNode("n2", { state: DOWN });
  await world.run(5 * MINUTE);
  await world.control.removeNode("n2", true);
  await world.run(5 * MINUTE);
  assert.deepEqual(world.messages(), ["+n2 +db", "-n2", "+db"]);
  const [waiting, , alone] = world.received.map(({ message }) => message.problems.at(-1)?.remedy ?? "");
  assert.match(waiting ?? "", /^Bring n2 back/);
  assert.match(alone ?? "", /^Change the service's placement/);
});

test("services that fail one after another within a minute share a message", async (t) => {
  const world = await swarm(t);
  for (const name of ["a", "b", "c"]) {
    await world.deploy(name, 1, container({ image: "broken" }));
    await world.run(20_000);
  }
  await world.run(10 * MINUTE);
  assert.deepEqual(
    world.messages().map((text) => text.split(" ").sort()),
    [["+a", "+b", "+c"]],
  );
});

test("slow releases, drains and reboots send nothing, unless a service stays down", async (t) => {
  const world = await swarm(t);
  world.startMs = 4 * MINUTE;
  const web = await world.deploy("web", 20);
  await world.deploy("spread", 3, container({}, { placement: { maxReplicas: 1n } }));
  await world.run(5 * MINUTE);
  world.startMs = 80_000;
  await world.deploy("single", 1);
  await world.update(web, (spec) => Object.assign(containerOf(spec), { image: "v2" }));
  await world.run(35 * MINUTE);
  assert.deepEqual([...new Set(world.running(web.id).map(taskImage))], ["v2"]);
  for (const node of ["n1", "n2", "n3"]) {
    await world.setNode(node, { availability: DRAIN });
    await world.run(100_000);
    await world.setNode(node, { state: DOWN });
    await world.run(5 * MINUTE);
    await world.setNode(node, { state: READY, availability: ACTIVE });
    await world.run(100_000);
  }
  assert.deepEqual(world.messages(), []);

  await world.deploy("db", 1, onNode("n2"));
  await world.run(100_000);
  await world.setNode("n2", { availability: DRAIN });
  await world.run(140_000);
  assert.deepEqual(world.messages(), ["+db"]);
  const [report] = world.received[0]?.message.problems ?? [];
  assert.match(report?.why ?? "", /^node n2: set to drain; no suitable node/);
  assert.match(report?.remedy ?? "", /^Run `docker node update --availability active n2`/);
  await world.setNode("n2", { availability: ACTIVE });
  await world.run(4 * MINUTE);
  assert.deepEqual(world.messages(), ["+db", "-db"]);
});

test("a first start that never ends is posted after a quarter of an hour", async (t) => {
  const world = await swarm(t);
  world.startMs = 600 * MINUTE;
  await world.deploy("web", 1);
  await world.run(16 * MINUTE);
  assert.deepEqual(world.messages(), ["+web"]);
});

test("an outage is posted although the service's rollback was posted before", async (t) => {
  const world = await swarm(t);
  const update = { failureAction: UpdateConfig_FailureAction.ROLLBACK };
  const web = await world.deploy("web", 1, { ...onNode("n2"), update });
  await world.run(MINUTE);
  await world.update(web, (spec) => Object.assign(containerOf(spec), { image: "broken" }));
  await world.run(5 * MINUTE);
  world.fate = () => "fail";
  world.crash(web.id);
  await world.run(5 * MINUTE);
  const texts = world.received.map(({ message }) => message.problems.map(({ what }) => what).join());
  assert.equal(texts.length, 2);
  assert.match(texts[0] ?? "", /^update failed and was rolled back/);
  assert.match(texts[1] ?? "", /does not run|failed \d+ times/);
});

test("a node's own problem does not end while the node does not respond", async (t) => {
  const world = await swarm(t);
  world.outside.hostFindings = [hostProblem("n2")];
  await world.run(3 * MINUTE);
  Object.assign(world.outside, { hostFindings: [], unanswered: new Set(["n2"]) });
  await world.run(10 * MINUTE);
  assert.deepEqual(world.messages(), ["+n2"]);
  world.outside.unanswered.clear();
  await world.run(2 * MINUTE);
  assert.deepEqual(world.messages(), ["+n2", "-n2"]);
});

test("failed deliveries are reported, retried in order, and given up after an hour", async (t) => {
  const world = await swarm(t);
  const { outside, control } = world;
  Object.assign(outside, { failure: { error: "HTTP status 500" }, hostFindings: [hostProblem("a")] });
  await world.run(3 * MINUTE);
  outside.hostFindings = [];
  await world.run(3 * MINUTE);
  assert.match(
    alertFindings(control)[0]?.what ?? "",
    /^failed to deliver an alert to chat.example in \d attempts: HTTP/,
  );
  assert.equal(listReceivers(control)[0]?.queued, 2);
  outside.failure = undefined;
  await world.run(6 * MINUTE);
  assert.deepEqual([world.messages(), alertFindings(control)], [["+a", "-a"], []]);

  Object.assign(outside, { failure: { error: "ECONNREFUSED" }, hostFindings: [hostProblem("b")], attempts: 0 });
  await world.run(65 * MINUTE);
  const { attempts } = outside;
  assert.ok(attempts > 10 && attempts < 20, `${attempts} attempts`);
  await world.run(30 * MINUTE);
  assert.deepEqual([outside.attempts, alertFindings(control).length], [attempts, 1]);
  await testReceiver(control, world.id, async () => undefined);
  await world.run(MINUTE);
  assert.deepEqual(alertFindings(control), []);
});

test("Retry-After delays the next attempt", async (t) => {
  const world = await swarm(t);
  const failure = { error: "HTTP status 429", retryAfterMs: 10 * MINUTE };
  Object.assign(world.outside, { failure, hostFindings: [hostProblem("a")] });
  await world.run(12 * MINUTE);
  assert.equal(world.outside.attempts, 1);
  await world.run(MINUTE);
  assert.equal(world.outside.attempts, 2);
});

test("a store that cannot be written stops no message", async (t) => {
  const world = await swarm(t);
  Object.assign(world.outside, { isStoreFull: true, hostFindings: [hostProblem("a")] });
  await world.run(10 * MINUTE);
  assert.deepEqual(world.messages(), ["+a"]);
});

test("a new receiver gets the open problems, and a heartbeat only beats while there is a leader", async (t) => {
  const world = await swarm(t);
  world.outside.hostFindings = [hostProblem("a")];
  await world.run(3 * MINUTE);
  const second = await addReceiver(world.control, "https://other.example/", "");
  const monitor = await addReceiver(world.control, "https://monitor.example/ping", "heartbeat");
  const { version } = await world.run(MINUTE).then(() => storedAlertState(world.control));
  await world.run(9 * MINUTE);
  assert.equal(storedAlertState(world.control).version, version, "nothing is written while nothing changes");
  world.loseLeader();
  await world.run(10 * MINUTE);
  assert.deepEqual([world.messages(), world.messages(second.id)], [["+a"], ["+a"]]);
  assert.equal(world.messages(monitor.id).length, 10);
});

for (const seed of seedRange(10, 1000)) {
  test(`generated incidents, elections and failing deliveries: seed ${seed}`, async (t) => {
    const below = random(seed);
    const world = await swarm(t);
    const { outside, clock } = world;
    const began = clock.steady();
    // A blip is over well within two minutes. A lasting incident leaves time for elections, and some come and go.
    const incidents = Array.from({ length: 1 + below(8) }, (_, at) => {
      const isLasting = below(3) > 0;
      const from = began + below(20 * 60) * 1000;
      const seconds = isLasting ? 480 + below(600) : 1 + below(100);
      return { name: `h${at}`, isLasting, from, to: from + seconds * 1000, hasGaps: below(3) === 0 };
    });
    let elections = 0;
    let leaderAt = 0;
    let electedAt = began;
    const elect = () => {
      if (clock.steady() - electedAt < 70_000) return;
      elections++;
      world.loseLeader();
      electedAt = leaderAt = clock.steady() + 1000 + below(10_000);
    };
    outside.afterReceipt = () => below(3) === 0 && elect();
    for (let step = 0; step < 50 * 12; step++) {
      const now = clock.steady();
      outside.hostFindings = incidents
        .filter(({ from, to, hasGaps }) => from <= now && now < to && !(hasGaps && (now - from) % 90_000 > 70_000))
        .map(({ name }) => hostProblem(name));
      if (below(60) === 0) elect();
      if (leaderAt > 0 && now >= leaderAt) {
        leaderAt = 0;
        world.newLeader();
      }
      if (below(20) === 0) outside.failure = below(3) === 0 && step < 40 * 12 ? { error: "ECONNRESET" } : undefined;
      if (step === 40 * 12) outside.failure = undefined;
      await world.run(5_000);
    }

    const all = world.messages();
    const distinct = all.filter((text, at) => text !== all[at - 1]);
    assert.ok(all.length - distinct.length <= elections, "an election repeats at most one message");
    const words = distinct.flatMap((text) => text.split(" "));
    for (const { name, isLasting, from, to } of incidents) {
      const expected = isLasting ? [`+${name}`, `-${name}`] : [];
      assert.deepEqual(
        words.filter((word) => word.slice(1) === name),
        expected,
      );
      const [postedAt = Number.POSITIVE_INFINITY, endedAt = Number.POSITIVE_INFINITY] = expected.map(
        (word) => world.received.find(({ message }) => summary(message).split(" ").includes(word))?.at,
      );
      assert.ok(postedAt >= from + 2 * MINUTE && endedAt >= to, `${name} is posted neither too early nor as ended`);
    }
    assert.deepEqual(storedAlertState(world.control).state.problems, []);
  });
}

test("a requested stop, a slow start after it and a restart send nothing, but a start that hangs does", async (t) => {
  const world = await swarm(t);
  const { id } = await world.deploy("db", 1);
  await world.run(MINUTE);
  world.startMs = 4 * MINUTE;
  await world.control.stopService(id);
  await world.run(60 * MINUTE);
  await world.control.startService(id);
  await world.run(10 * MINUTE);
  await world.control.restartService(id);
  await world.run(10 * MINUTE);
  assert.deepEqual([world.messages(), world.running(id).length], [[], 1]);
  world.startMs = 60 * MINUTE;
  await world.control.restartService(id);
  await world.run(20 * MINUTE);
  assert.deepEqual(world.messages(), ["+db"]);
});

const onFailure = { restart: { condition: RestartPolicy_RestartCondition.ON_FAILURE } };
const withPort = { ...container({}, onFailure), endpoint: { ports: [{ targetPort: 80, publishedPort: 8080 }] } };
const servers = {
  "a published port": withPort,
  "a health check": container({ healthcheck: { test: ["CMD", "true"] } }, onFailure),
  "a port on every node": { ...withPort, mode: { case: "global", value: {} } },
};

for (const [name, spec] of Object.entries(servers)) {
  test(`a server with ${name} is down after it has exited with status 0, and a script is not`, async (t) => {
    const world = await swarm(t);
    const { control, clock } = world;
    const web = await world.deploy("web", 1, spec);
    const script = await world.deploy("script", 1, container({}, onFailure));
    const verdicts = () =>
      [web, script].map(
        (own) =>
          serviceStates(control, volumeRecordsOf(control), clock.now(), [control.service(own.id) ?? own])[0]?.verdict
            .state,
      );
    await world.run(20 * MINUTE);
    for (const { id } of [...world.running(web.id), ...world.running(script.id)]) world.exit(id, 0);
    await world.run(140_000);
    assert.deepEqual([world.messages(), verdicts()], [["+web"], ["failed", "ready"]]);
    const [report] = world.received[0]?.message.problems ?? [];
    assert.partialDeepStrictEqual(report, { code: "service-exited", level: "bad", why: "exited with status 0" });
    await world.update(web, ({ task }) => task && task.forceUpdate++);
    await world.run(3 * MINUTE);
    assert.deepEqual(
      [world.messages(), verdicts()],
      [
        ["+web", "-web"],
        ["ready", "ready"],
      ],
    );
  });
}

test("the message about a job that hangs says why a run was skipped, and how to end the active one", async (t) => {
  const world = await swarm(t);
  await world.deploy("backup", 1, {
    ...container({}, onFailure),
    annotations: { name: "backup", labels: { "skein.schedule": "* * * * *" } },
    mode: { case: "replicatedJob", value: { maxConcurrent: 1n, totalCompletions: 1n } },
  });
  await world.run(5 * MINUTE);
  const [report] = world.received[0]?.message.problems ?? [];
  assert.equal(report?.why, "the previous run was still active");
  assert.match(report?.remedy ?? "", /`skein job stop backup`.*`skein job run backup`/);
});

test("a planned reboot holds alerts back for 15 minutes, and no longer even if its label stays", async (t) => {
  const world = await swarm(t);
  const labels = { [REBOOT_SINCE]: new Date(world.clock.now()).toISOString() };
  await world.store.update((tx) => {
    const node = tx.get("node", "n2") ?? assert.fail();
    tx.update("node", { ...node, spec: create(NodeSpecSchema, { annotations: { labels } }) });
  });
  await world.setNode("n2", { state: DOWN });
  await world.run(14 * MINUTE);
  assert.deepEqual(world.messages(), []);
  await world.run(MINUTE + 10_000);
  assert.deepEqual(world.messages(), ["+n2"]);
  await world.setNode("n3", { state: DOWN });
  await world.run(140_000);
  assert.deepEqual(world.messages(), ["+n2", "+n3"]);
});
