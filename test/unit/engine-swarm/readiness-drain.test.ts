/** How long a stopping task waits for its clients before it is signalled. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { FakeHost, makeTask } from "./host.ts";

const never = new AbortController().signal;

interface Case {
  readonly graceS?: number;
  readonly label?: string;
  readonly busy?: number;
  readonly idle?: number;
  readonly substitute?: boolean;
  /** Called every 50 ms of the drain. */
  readonly during?: (fake: FakeHost, ms: number) => void;
}

async function signalledAfterMs({ graceS = 60, label, busy = 0, idle = 0, substitute = true, during }: Case) {
  const fake = Object.assign(new FakeHost(), { busy, idle, substitute });
  const controller = fake.controller(
    makeTask({
      serviceAnnotations: { name: "web", labels: label === undefined ? {} : { "skein.drain.timeout": label } },
      spec: { runtime: { case: "container", value: { image: "nginx", stopGracePeriod: { seconds: BigInt(graceS) } } } },
    }),
  );
  await controller.prepare(never);
  await controller.start(never);
  const shutdown = controller.shutdown(never);
  await new Promise(setImmediate);
  let ms = 0;
  for (; fake.calls.at(-1) !== `stop ${graceS}`; ms += 50) {
    assert.ok(ms < 600_000, "never signalled");
    during?.(fake, ms);
    await fake.clock.advanceAsync(50);
  }
  await shutdown;
  assert.deepEqual(fake.calls.slice(-3, -1), ["draining", "acknowledged"]);
  return ms;
}

const cases: [string, Case, number][] = [
  ["no client", {}, 150],
  ["no client, no other task", { substitute: false }, 150],
  ["an idle client gets Docker's two seconds", { idle: 1 }, 2_100],
  ["a busy client gets the grace period", { busy: 1 }, 60_000],
  ["and Docker's two seconds if that is shorter", { busy: 1, graceS: 0 }, 2_000],
  ["with no other task, a busy client gets two seconds", { busy: 1, substitute: false }, 2_000],
  ["the label does not lengthen an outage", { busy: 1, substitute: false, label: "5m" }, 2_000],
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
