/** Who gets a node's session when two requests name the same node. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { grpcCodeOf, status } from "../../../../../../src/base/grpc/grpc.ts";
import { type Claimant, SessionClaims } from "../../../../../../src/swarm/manager/serving/dispatcher/claims.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

const skein = (host: string, instance: string, registeredMs = 0): Claimant => ({
  host,
  instance,
  registeredMs,
  addr: `${host}:2377`,
});
const docker = (host: string): Claimant => ({ host, instance: "", addr: "", registeredMs: 0 });
const [A, B] = ["192.0.2.1", "192.0.2.2"];
const HOUR = 3_600_000;

function setup(options: { periodMs?: number; expected?: string; own?: string } = {}) {
  const { periodMs = 1_000 } = options;
  const clock = new VirtualClock();
  const duplicates: string[] = [];
  const claims = new SessionClaims({
    clock,
    periodMs: () => periodMs,
    expectedHost: () => options.expected,
    own: { nodeId: options.own ? "n" : "leader", host: options.own ?? "" },
    excuse: (_nodeId, until) => until,
    onDuplicate: (_nodeId, holder, refused) => duplicates.push(`${holder} ${refused}`),
  });
  /** Retries as an agent does; gives the outcome and the milliseconds until it. */
  async function claim(claimant: Claimant, stream = new AbortController().signal): Promise<[string, number]> {
    const began = clock.steady();
    let result: [string, number] | undefined;
    const attempt = (): Promise<string> =>
      claims
        .admit("n", claimant, stream, (resumes) => (resumes ? "resumed" : "admitted"))
        .catch((error) =>
          grpcCodeOf(error) === status.UNAVAILABLE ? attempt() : String(status[grpcCodeOf(error) ?? 0]),
        );
    void attempt().then((outcome) => {
      result = [outcome, clock.steady() - began];
    });
    await clock.advanceAsync(0);
    while (!result) await clock.advanceAsync(100);
    return result;
  }
  return { claim, claims, clock, duplicates, keepBeating: () => clock.every(periodMs, () => claims.beat("n")) };
}

for (const [name, original, copy, periodMs] of [
  ["a booted clone", skein(A, "a"), skein(B, "b"), 1_000],
  ["a clone of a running machine", skein(A, "a"), skein(B, "a", HOUR), 1_000],
  ["a clone behind the same NAT", skein(A, "a"), { ...skein(B, "b"), host: A }, 1_000],
  ["a host that returns after its replacement has settled", skein(A, "a", 120_000), skein(B, "b", HOUR), 1_000],
  ["a clone of a Docker node", docker(A), docker(B), 1_000],
  ["a clone in a swarm with slow heartbeats", skein(A, "a"), skein(B, "b"), 20_000],
] as const) {
  test(`${name} is refused`, async () => {
    const { claim, claims, duplicates, keepBeating } = setup({ periodMs });
    await claim(original);
    keepBeating();
    const [outcome, tookMs] = await claim(copy);
    assert.equal(outcome, "ALREADY_EXISTS");
    assert.ok(tookMs <= 3 * periodMs, `refused after ${tookMs} ms`);
    assert.deepEqual(duplicates, [`${A} ${copy.host}`]);
    assert.equal(claims.holderOf("n"), original);
    assert.deepEqual(
      [A, B].map((host) => claims.isHeldElsewhere("n", `${host}:40000`)),
      [false, true],
    );
  });
}

test("a node that restarts or reconnects is admitted immediately", async () => {
  const { claim } = setup();
  await claim(skein(A, "a"));
  const stream = new AbortController();
  assert.deepEqual(await claim(skein(A, "b")), ["admitted", 0]);
  assert.deepEqual(await claim(skein(A, "b", 5), stream.signal), ["resumed", 0]);
  stream.abort();
  assert.deepEqual(await claim(skein(B, "b", 9)), ["admitted", 0], "over another route");
  const other = setup();
  await other.claim(docker(A));
  assert.deepEqual(await other.claim(docker(A)), ["resumed", 0]);
});

for (const [before, after] of [
  [skein(A, "a"), skein(B, "b")],
  [docker(A), docker(B)],
] as const) {
  test(`a ${before.instance ? "Skein" : "Docker"} node with a new address is admitted, despite a late heartbeat`, async () => {
    const { claim, claims, clock, duplicates } = setup();
    await claim(before);
    clock.after(500, () => claims.beat("n"));
    assert.deepEqual(await claim(after), ["admitted", 4_500]);
    assert.deepEqual(duplicates, []);
  });
}

test("an original that was stalled takes its session back from the clone", async () => {
  const { claim, keepBeating } = setup();
  await claim(skein(A, "a", HOUR));
  assert.equal((await claim(skein(B, "b")))[0], "admitted");
  keepBeating();
  assert.deepEqual(await claim(skein(A, "a", HOUR)), ["admitted", 0]);
  assert.equal((await claim(skein(B, "b", 1_000)))[0], "ALREADY_EXISTS");
});

test("a new leader gives the original time to reconnect", async () => {
  const { claim, claims, clock, keepBeating } = setup({ expected: A });
  clock.after(2_000, () => void claims.admit("n", docker(A), new AbortController().signal, keepBeating));
  assert.equal((await claim(docker(B)))[0], "ALREADY_EXISTS");
});

test("the leader's own agent is never refused", async () => {
  const { claim, keepBeating } = setup({ own: A });
  await claim(skein(B, "b", HOUR));
  keepBeating();
  assert.deepEqual(await claim(skein(A, "a")), ["admitted", 0]);
});
