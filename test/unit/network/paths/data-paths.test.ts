/** The data path check, between simulated hosts. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import type { EchoSocket } from "../../../../src/kernel/sockets/icmp-probe.ts";
import type { RemoteEndpointRecord } from "../../../../src/network/discovery/tables.ts";
import { DirectionCheck } from "../../../../src/network/paths/direction.ts";
import { MAX_BLOCKED, PATHS_PER_ROUND, PathMonitor, ROUND_MS } from "../../../../src/network/paths/monitor.ts";
import { surveyPath } from "../../../../src/network/paths/survey.ts";
import { type LocalEnd, onePer, pathKey, type PathTarget, targetsOn } from "../../../../src/network/paths/targets.ts";
import { random } from "../../../support/random.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const local: LocalEnd = {
  networkId: "n",
  network: "ingress",
  ingress: true,
  encryption: "none",
  mtu: 1450,
  sandboxId: "s",
  address: "self",
  mac: "m",
};

const targetOf = (host: string, cooperates = true): PathTarget => ({
  id: host,
  local,
  node: host,
  nodeAddress: host,
  host,
  cooperates,
  endpoints: [{ address: host, mac: host }],
});

/** The host "self" watches its peers. Their kernels reply to every echo that `passes`. */
function world(targets: readonly PathTarget[]) {
  const clock = new VirtualClock();
  const sockets = new Set<{ at: string; peer: string; requests: number; replies: number[] }>();
  const state = {
    passes: (_from: string, _to: string, _size: number) => true,
    isAlive: true,
    accepts: true,
    knowsUs: true,
    /** When a gossip message that is sent now is handled. */
    gossipDelay: (): number | undefined => 1,
    sent: 0,
    changes: [] as string[],
  };
  const openAt =
    (at: string) =>
    (_network: string, peer: string): EchoSocket => {
      const socket = { at, peer, requests: 0, replies: [] as number[] };
      sockets.add(socket);
      const between = (a: string, b: string) => [...sockets].filter((one) => one.at === a && one.peer === b);
      return {
        send(size) {
          if (at === "self") state.sent++;
          if (!state.passes(at, peer, size)) return;
          for (const other of between(peer, at)) other.requests++;
          if (state.passes(peer, at, size)) for (const own of between(at, peer)) own.replies.push(size);
        },
        read() {
          const { requests } = socket;
          socket.requests = 0;
          return { requests, replies: socket.replies.splice(0) };
        },
        [Symbol.dispose]: () => void sockets.delete(socket),
      };
    };
  const checks = new Map<string, DirectionCheck>();
  const checkAt = (at: string): DirectionCheck => {
    const check =
      checks.get(at) ??
      new DirectionCheck({
        clock,
        open: openAt(at),
        isAlive: () => state.isAlive,
        accepts: async () => state.accepts,
        isProgrammed: () => at === "self" || state.knowsUs,
        send(to, payload) {
          const delay = state.gossipDelay();
          if (delay !== undefined) clock.after(delay, () => checkAt(to).receive(payload, at));
        },
      });
    checks.set(at, check);
    return check;
  };
  const monitor = new PathMonitor({
    clock,
    log: nullLogger,
    open: openAt("self"),
    targets: () => targets,
    isAlive: () => state.isAlive,
    check: (target, mayGuess, signal) => checkAt("self").check(target, mayGuess, signal),
    changed: ({ host, blocked = "clear" }) => state.changes.push(`${host} ${blocked}`),
  });
  monitor.wake();
  const run = async (seconds: number) => {
    for (let step = 0; step < seconds * 2; step++) await clock.advanceAsync(500);
  };
  return Object.assign(state, { clock, monitor, run, sockets });
}

/** Five of the 30 seconds are left for the heartbeat. */
const DETECTION_S = 25;

for (const [direction, passes] of [
  ["outbound", (from: string) => from !== "self"],
  ["inbound", (from: string) => from === "self"],
  ["both", () => false],
] as const) {
  test(`a block is reported with its direction, and clears: ${direction}`, async () => {
    const w = world([targetOf("a")]);
    await w.run(11);
    w.passes = passes;
    await w.run(DETECTION_S);
    assert.deepEqual(w.changes, [`a ${direction}`]);
    await w.run(90);
    w.passes = () => true;
    await w.run(7);
    assert.deepEqual(w.changes, [`a ${direction}`, "a clear"]);
    await w.run(14);
    assert.equal(w.sockets.size, 0);
  });
}

test("a block is reported without a direction if gossip's UDP port is blocked too", async () => {
  const w = world([targetOf("a")]);
  await w.run(11);
  Object.assign(w, { passes: () => false, gossipDelay: () => undefined });
  await w.run(DETECTION_S);
  assert.deepEqual(w.changes, ["a unknown"]);
});

test("a Docker node that never replied is judged only after its ARP cache has expired", async () => {
  const w = world([targetOf("docker", false)]);
  w.passes = () => false;
  await w.run(60);
  assert.deepEqual(w.changes, []);
  await w.run(30);
  assert.deepEqual(w.changes, ["docker unknown"]);
});

const lossy = random(1);
const innocent = {
  "the node is down": { passes: () => false, isAlive: false },
  "the host is gone, and gossip has not noticed": { passes: () => false, gossipDelay: () => undefined, accepts: false },
  "the peer does not know this host's endpoint yet": { passes: () => false, knowsUs: false },
  "a third of the packets is lost": { passes: () => lossy(3) > 0 },
  "the peer's daemon is restarting": { gossipDelay: () => undefined, accepts: false },
};
for (const [what, change] of Object.entries(innocent)) {
  test(`no path is reported when ${what}`, async () => {
    const w = world([targetOf("a")]);
    await w.run(11);
    Object.assign(w, change);
    await w.run(300);
    assert.deepEqual(w.changes, []);
  });
}

test("an outage of five seconds is not reported, even if the peer stalls and then answers all queries at once", async () => {
  const w = world([targetOf("a")]);
  await w.run(14);
  const until = w.clock.steady() + 5_000;
  Object.assign(w, {
    passes: () => w.clock.steady() > until,
    gossipDelay: () => Math.max(1, until - w.clock.steady()),
  });
  await w.run(60);
  assert.deepEqual(w.changes, []);
});

test("a blocked path is withdrawn when its node goes down", async () => {
  const w = world([targetOf("a")]);
  w.passes = () => false;
  await w.run(30);
  w.isAlive = false;
  await w.run(6);
  assert.deepEqual([w.changes, w.monitor.blocked()], [["a both", "a clear"], []]);
});

test("the cost is the same for 100 and 1,000 nodes, and is bounded when all are cut off", async () => {
  for (const size of [100, 1_000]) {
    const w = world(Array.from({ length: size }, (_, index) => targetOf(`h${index}`)));
    await w.run(7);
    await w.run((4 * ROUND_MS) / 1000);
    assert.equal(w.sent, 4 * PATHS_PER_ROUND);
    w.passes = () => false;
    await w.run(DETECTION_S);
    assert.equal(w.monitor.blocked().length, MAX_BLOCKED);
    w.passes = () => true;
    await w.run(7);
    assert.deepEqual(w.monitor.blocked(), []);
  }
});

test("any one of 64 paths is reported in time", async () => {
  for (const host of ["h0", "h1", "h32", "h33"]) {
    const w = world(Array.from({ length: 64 }, (_, index) => targetOf(`h${index}`)));
    await w.run(11);
    w.passes = (_from, to) => to !== host;
    await w.run(DETECTION_S);
    assert.deepEqual(w.changes, [`${host} outbound`]);
  }
});

test("a survey finds the largest packet that passes, and does not take a short outage for an MTU problem", async () => {
  const target = targetOf("a");
  const survey = async (passes: (size: number, now: number) => boolean) => {
    const w = world([target]);
    w.passes = (_from, _to, size) => passes(size, w.clock.steady());
    const result = surveyPath(w.monitor, target);
    await w.run(30);
    return await result;
  };
  const { largest = 0 } = await survey((size) => size <= 1300);
  assert.ok(largest > 1290 && largest <= 1300, `${largest}`);
  const outage = await survey((_size, now) => now > 4_000);
  assert.deepEqual([outage.state, outage.largest], ["ok", undefined]);
  assert.equal((await survey(() => false)).blocked, "both");
});

function record(
  owner: string,
  address: string,
  more: { name?: string; isBalancer?: boolean } = {},
): RemoteEndpointRecord {
  const peer = {
    endpointId: address,
    address,
    prefix: 24,
    mac: address,
    vtep: owner,
    isBalancer: more.isBalancer ?? false,
  };
  const rest = { aliases: [], address6: "", service: undefined, draining: false, hostAddress: owner, local: false };
  const participant = more.name ? { endpointId: address, name: more.name, address, owner, ...rest } : undefined;
  return { endpointId: address, owner, ownerAddress: owner, peer, participant, stale: false };
}

test("load balancers are probed, not announced containers, once per host and encryption", () => {
  const records = [
    ...[
      record("skein", "starting"),
      record("skein", "lb", { isBalancer: true }),
      record("skein", "web", { name: "web" }),
    ],
    ...[record("docker", "sbox", { name: "ingress-endpoint" }), record("docker", "db", { name: "db" })],
    ...["1", "2", "3", "4", "5"].map((address) => record("crowded", address)),
  ];
  const plain = targetsOn(local, records);
  assert.deepEqual(
    plain.map(({ host, endpoints, cooperates }) => [host, endpoints.map(({ address }) => address), cooperates]),
    [
      ["skein", ["lb"], true],
      ["docker", ["sbox"], false],
    ],
  );
  const other = { ...local, ingress: false };
  const more = [
    ...targetsOn({ ...other, networkId: "a", network: "app" }, records),
    ...targetsOn({ ...other, networkId: "b", network: "safe", encryption: "esp" }, records),
  ];
  assert.deepEqual(
    onePer(pathKey, [...more, ...plain])
      .map((one) => `${one.host} ${one.local.network}`)
      .sort(),
    ["docker ingress", "skein ingress", "skein safe"],
  );
});
