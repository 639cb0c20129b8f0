/** Which tables are checked when an endpoint joins or leaves a network. The cost grows with the containers on it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Datapath } from "../../../src/network/datapath/datapath.ts";
import type { Participant } from "../../../src/network/discovery/records.ts";
import { Propagation } from "../../../src/network/propagation.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";
import { endpoint, network, sandbox, world } from "../../unit/network/fixtures.ts";

const plain = (address: string): Participant => ({
  endpointId: address,
  name: "container",
  aliases: [],
  address,
  address6: "",
  service: undefined,
  draining: false,
  hostAddress: "192.0.2.2",
  owner: "node",
  local: false,
});
const task = (address: string): Participant => ({
  ...plain(address),
  name: `web.${address.split(".").at(-1)}.id`,
  service: { id: "web", name: "web", vip: "10.0.0.2", aliases: [], ingressPorts: [] },
});

function host(driver: "overlay" | "bridge", containers = 1) {
  const box = sandbox("box", [endpoint({ networkId: "n1" })]);
  const others = Array.from({ length: containers - 1 }, (_, n) => sandbox(`c${n}`, [endpoint({ networkId: "n1" })]));
  const here = world([network({ id: "n1", name: "net", driver })], [box, ...others]);
  const state = { participants: [] as Participant[], loaded: "", settled: 0, swept: 0, fails: false, takes: 0 };
  const load = () => {
    state.loaded = datapath
      .sandboxExtras(box)
      .tables.map(({ body }) => body)
      .join();
  };
  const clock = new VirtualClock();
  const core = {
    clock,
    options: {},
    world: here,
    networks: here.networks,
    namespaces: { host: {}, find: () => void state.swept++ },
    locks: { run: async (_key: string, job: () => Promise<void>) => await Promise.resolve().then(job) },
    async settle() {
      if (state.fails) throw new Error("refused");
      state.settled++;
      clock.advance(state.takes);
      load();
    },
  };
  const cluster = {
    participants: () => state.participants,
    allParticipants: () => state.participants,
    taken: () => [],
    entryNodes: () => new Map(),
    isFinal: () => true,
  };
  const names = { changed() {}, resolver() {} };
  const datapath = new Datapath(core as never, cluster as never, names as never, {} as never, {} as never);
  const propagation = new Propagation({ core, cluster, datapath, names, applied() {} } as never);
  load();
  const become = (...participants: typeof state.participants) => {
    state.participants = participants;
    return propagation.changed("n1", "endpoints");
  };
  return { clock, state, become, datapath, propagation, network: here.networks.get("n1") ?? assert.fail() };
}

test("tasks trigger table updates; other containers do not", async () => {
  const { state, become } = host("overlay");
  await become(plain("10.0.0.5"));
  assert.equal(state.settled, 0);
  await become(plain("10.0.0.5"), task("10.0.0.6"));
  assert.match(state.loaded, /10\.0\.0\.6/);
  await become(plain("10.0.0.5"), task("10.0.0.6"), plain("10.0.0.7"));
  assert.equal(state.settled, 1);
  await become(plain("10.0.0.5"), { ...task("10.0.0.6"), draining: true }, plain("10.0.0.7"));
  assert.doesNotMatch(state.loaded, /10\.0\.0\.6/);
});

test("what could not be loaded, or was noticed by a pass first, is loaded with the next change", async () => {
  const { state, become, datapath, network } = host("overlay");
  state.fails = true;
  await assert.rejects(become(task("10.0.0.6")), /refused/);
  state.fails = false;
  await become(task("10.0.0.6"), plain("10.0.0.5"));
  assert.match(state.loaded, /10\.0\.0\.6/);
  state.participants = [...state.participants, task("10.0.0.7")];
  datapath.changed(network);
  await become(...state.participants);
  assert.match(state.loaded, /10\.0\.0\.7/);
});

test("a slow update is followed by an equal pause, and changes during it are coalesced", async () => {
  const { clock, state, become, propagation } = host("overlay");
  const after = async (ms: number) => {
    await new Promise(setImmediate);
    clock.advance(ms);
    await new Promise(setImmediate);
    return state.settled;
  };
  state.takes = 5;
  await become(task("10.0.0.5"));
  state.takes = 50;
  await become(task("10.0.0.6"));
  state.takes = 5_000;
  void become(task("10.0.0.7"));
  assert.equal(await after(49), 2);
  void become(task("10.0.0.8"));
  assert.equal(await after(1), 3);
  assert.match(state.loaded, /10\.0\.0\.8/);
  void become(task("10.0.0.9"));
  assert.equal(await after(500), 4, "never for long");
  void become(task("10.0.0.10"));
  propagation.close();
  assert.equal(await after(0), 5, "nor when the daemon ends");
});

test("with ten times the containers, a stream of changes loads at most twice as many tables", async () => {
  const tablesLoaded = async (containers: number) => {
    const { clock, state, become } = host("overlay", containers);
    for (let n = 0; n < 100; n++) {
      void become(task(`10.0.0.${100 + n}`));
      await new Promise(setImmediate);
      clock.advance(50);
      await new Promise(setImmediate);
    }
    return state.settled * containers;
  };
  assert.equal(await tablesLoaded(10), 1_000);
  assert.ok((await tablesLoaded(100)) <= 2_000);
});

test("on a local network no tables or connections are checked", async () => {
  const { state, become } = host("bridge");
  await become(plain("10.0.0.5"));
  await become();
  await become(plain("10.0.0.5"));
  assert.deepEqual([state.settled, state.swept], [0, 0]);
});

test("the applied state of each task can be queried", async () => {
  const { become, propagation } = host("overlay");
  const [a, b] = [task("10.0.0.6"), task("10.0.0.7")];
  const standings = () => [a, b].map(({ endpointId }) => propagation.standing("n1", endpointId));
  assert.deepEqual(standings(), [undefined, undefined]);
  await become(b);
  await become(a, b);
  assert.deepEqual(standings(), ["serving", "serving"]);
  await become(b, { ...a, draining: true });
  assert.deepEqual(standings(), ["withdrawn", "serving"]);
  await become();
  assert.deepEqual(standings(), ["withdrawn", "withdrawn"]);
});
