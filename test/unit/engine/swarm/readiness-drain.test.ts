/** How long a stopping task waits for its clients before it is signalled. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Mount_Type, PortConfig_Protocol } from "#proto/docker/swarmkit/types_pb.js";
import { sleep } from "../../../../src/base/time/clock.ts";
import { FakeHost, makeTask } from "./host.ts";

const never = new AbortController().signal;

interface Case {
  readonly graceS?: number;
  readonly label?: string;
  readonly busy?: number;
  readonly listener?: boolean;
  readonly peers?: boolean;
  readonly successor?: boolean;
  readonly stateful?: boolean;
  readonly unhealthy?: boolean;
  readonly acknowledgedMs?: number;
  readonly task?: Parameters<typeof makeTask>[0];
  readonly substitute?: boolean;
  /** Called every 50 ms of the drain. */
  readonly during?: (fake: FakeHost, ms: number) => void;
}

async function signalledAfterMs({
  graceS = 60,
  label,
  stateful,
  unhealthy,
  acknowledgedMs,
  task,
  during,
  ...network
}: Case) {
  const fake = Object.assign(new FakeHost(), network);
  if (unhealthy) fake.startHealth = "healthy";
  const mounts = stateful ? [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }] : [];
  const controller = fake.controller(
    makeTask({
      serviceAnnotations: { name: "web", labels: label === undefined ? {} : { "skein.drain.timeout": label } },
      spec: {
        runtime: { case: "container", value: { image: "nginx", mounts, stopGracePeriod: { seconds: BigInt(graceS) } } },
      },
      ...task,
    }),
  );
  await controller.prepare(never);
  await controller.start(never);
  if (acknowledgedMs) fake.host.network.acknowledged = () => sleep(fake.clock, acknowledgedMs).then(() => []);
  if (unhealthy) fake.health("web.1.task1", "unhealthy");
  const shutdown = unhealthy ? assert.rejects(controller.wait(never), /unhealthy/) : controller.shutdown(never);
  await new Promise(setImmediate);
  let ms = 0;
  for (; fake.calls.at(-1) !== `stop ${graceS}`; ms += 50) {
    assert.ok(ms < 600_000, "never signalled");
    during?.(fake, ms);
    await fake.clock.advanceAsync(50);
  }
  await shutdown;
  assert.equal(fake.calls.filter((call) => call !== "acknowledged").at(-2), "draining");
  return ms;
}

const cases: [string, Case, number][] = [
  ["a task that does not listen is signalled immediately", {}, 0],
  ["one that listens gets Docker's two seconds", { listener: true, substitute: false }, 2_000],
  ["also over SCTP", { task: { endpoint: { ports: [{ protocol: PortConfig_Protocol.SCTP }] } } }, 2_100],
  [
    "also without an overlay",
    { busy: 1, task: { networks: [{ network: { driverState: { name: "macvlan" } } }] } },
    2_000,
  ],
  ["they count from the last node's acknowledgement", { listener: true, acknowledgedMs: 500 }, 2_700],
  ["unless that lengthens an outage", { listener: true, acknowledgedMs: 500, substitute: false }, 2_000],
  ["a task that exits is not waited for", { busy: 1, during: (fake) => fake.exit("web.1.task1", 0) }, 200],
  ["a busy client gets the grace period", { busy: 1 }, 60_000],
  ["and Docker's two seconds if that is shorter", { busy: 1, graceS: 0 }, 2_000],
  ["with no other task, a busy client gets two seconds", { busy: 1, substitute: false }, 2_000],
  ["the label applies without another task", { busy: 1, substitute: false, label: "8s" }, 8_000],
  ["a stateful task with peers gets two seconds", { busy: 1, stateful: true, peers: true }, 2_000],
  ["a stateless one gets ten", { busy: 1, peers: true }, 10_000],
  ["or its grace period, if that is shorter", { busy: 1, peers: true, graceS: 4 }, 4_000],
  ["or no more than its clients need", { listener: true, peers: true }, 2_100],
  [
    "a peer that connects later counts",
    { busy: 1, stateful: true, during: (fake, ms) => (fake.peers = ms > 5_000) },
    5_200,
  ],
  ["so does one that has disconnected", { busy: 1, during: (fake, ms) => (fake.peers = ms < 3_000) }, 10_000],
  ["state alone does not shorten the drain", { busy: 1, stateful: true }, 60_000],
  ["the label applies with peers", { busy: 1, stateful: true, peers: true, label: "20s" }, 20_000],
  ["a second writer overrides the label", { busy: 1, stateful: true, successor: true, label: "20s" }, 2_000],
  [
    "a second writer ends the drain",
    { busy: 1, stateful: true, during: (fake, ms) => (fake.successor = ms >= 7_000) },
    7_200,
  ],
  ["a stateless task drains beside its successor", { busy: 1, successor: true }, 60_000],
  ["an unhealthy task gets two seconds", { busy: 1, unhealthy: true }, 2_000],
  ["the label shortens the drain", { busy: 1, label: "5s" }, 5_000],
  ["the label lengthens the drain", { busy: 1, graceS: 1, label: "20s" }, 20_000],
  ["the label disables the drain", { busy: 1, label: "0" }, 0],
  ["an invalid label from a Docker manager is ignored", { busy: 1, graceS: 5, label: "soon" }, 5_000],
  [
    "the drain ends when the last other task goes",
    { busy: 1, during: (fake, ms) => (fake.substitute = ms < 7_000) },
    7_200,
  ],
];
for (const [name, given, ms] of cases) {
  test(name, async () => assert.equal(await signalledAfterMs(given), ms));
}
