/** Clients compete for a stack's deploy lock through all managers, under elections and a slow store. Some are killed. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { sleep } from "../../src/base/time/clock.ts";
import { seedRange } from "../support/long-form.ts";
import { random } from "../support/random.ts";
import { inject } from "./scenario/faults.ts";
import { SimWorld } from "./world.ts";

const CLIENTS = 4;
const TURNS = 4;
const POLL_MS = 2_000;
/** A simulated leader that dies during a commit never responds. A real manager gives up after this time. */
const WRITE_TIMEOUT_MS = 20_000;
const MINUTE_MS = 60_000;

async function compete(seed: number): Promise<void> {
  using world = new SimWorld({ seed, stack: { a: { replicas: 1 } } });
  const { cluster } = world;
  const below = random(seed);
  const pause = (ms: number) => sleep(cluster.time, ms);
  const call = (method: string, path: string, body?: object) => {
    const daemon = cluster.managers[below(cluster.managers.length)]?.daemon ?? assert.fail();
    const response = daemon.request(method, `/skein/v1/stacks/app/${path}`, body).catch(() => undefined);
    return Promise.race([response, pause(WRITE_TIMEOUT_MS).then(() => undefined)]);
  };
  const applying = new Set<string>();
  const heardAt = new Map<string, number>();
  const numbers: number[] = [];

  async function takeTurn(id: string): Promise<void> {
    const request = { id, user: id, action: below(3) ? "deploy" : "rollback", isWaiting: false };
    const lock = async (step: string) => {
      const state = await call("POST", "lock", { ...request, step });
      if (!state?.holder) heardAt.set(id, cluster.now);
      else
        assert.ok(cluster.now - (heardAt.get(state.holder.user) ?? cluster.now) < MINUTE_MS, "a killed client blocks");
      return state !== undefined && !state.holder;
    };
    const hold = async () => {
      for (let polls = below(40); polls > 0; polls--) await pause(POLL_MS).then(() => lock("renew"));
    };
    while (!(await lock("take"))) await pause(POLL_MS);
    assert.deepEqual([...applying], [], `${id} got the lock while another client applied changes`);
    applying.add(id);
    const begun = await call("POST", "releases", { lock: id });
    if (begun) numbers.push(begun.number);
    await hold();
    applying.delete(id);
    if (below(4) === 0) return;
    request.isWaiting = true;
    await hold();
    await call("DELETE", `lock?id=${id}`);
  }

  await world.start();
  await world.finish(world.operator.perform({ do: "deploy" }));
  for (let minute = 1; minute < 30; minute++) {
    const fault = below(2) ? ({ fault: "leader change" } as const) : ({ fault: "slow store", seconds: 20 } as const);
    cluster.time.after(minute * MINUTE_MS + below(MINUTE_MS), () => inject(cluster, fault));
  }
  const clients = Array.from({ length: CLIENTS }, async (_, client) => {
    for (let turn = 0; turn < TURNS; turn++) await takeTurn(`client ${client}.${turn}`);
  });
  await world.finish(Promise.all(clients));
  assert.ok(numbers.length > CLIENTS);
  assert.deepEqual(
    numbers,
    [...new Set(numbers)].sort((a, b) => a - b),
  );
  // The lock is stored as a secret, which its release deletes.
  assert.deepEqual(
    world.violations.filter(({ message }) => !message.includes("secret skein:deploy-locks/")),
    [],
  );
}

test("one client applies changes at a time, a killed one blocks for less than a minute, and releases are numbered in order", async () => {
  for (const seed of seedRange(3, 100)) await compete(seed);
});
