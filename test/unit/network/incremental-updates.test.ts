/** State derived from gossip is updated incrementally. It must equal a full recomputation, and be cheap. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { changesBetween } from "../../../src/base/collections/list.ts";
import { vipTable } from "../../../src/network/balancer/vip.ts";
import { meshEntries, meshPorts, vipsOf } from "../../../src/network/datapath/balancer-state.ts";
import { VipTables } from "../../../src/network/datapath/vips.ts";
import { localParticipants, withIpv6 } from "../../../src/network/discovery/participants.ts";
import { ENDPOINT_TABLE, encodeEndpoint, encodePeer, PEER_TABLE } from "../../../src/network/discovery/records.ts";
import { NetworkTables } from "../../../src/network/discovery/tables.ts";
import { DnsRecords } from "../../../src/network/dns/records.ts";
import { type RemotePeer, routeToPeers } from "../../../src/network/plan/fdb.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";
import { random } from "../../support/random.ts";
import { endpoint, ipam, network, sandbox, world } from "./fixtures.ts";

const way = { own: "192.0.2.1" };
const port = { name: "", protocol: "tcp", publishedPort: 80, targetPort: 80 } as const;
const serviceOf = (n: number, publishes = false) => ({
  id: `s${n}`,
  name: `s${n}`,
  aliases: [`Alias${n % 2}`],
  vip: n === 3 ? "" : `10.0.255.${n}`,
  ingressPorts: publishes ? [port] : [],
});

interface Task {
  readonly id: number;
  readonly address: number;
  readonly mac: number;
  readonly host: number;
  readonly service: number;
  readonly draining?: boolean;
  readonly publishes?: boolean;
}

/** A network in both families, with one task on this host. */
function host() {
  const overlay = network({
    id: "n1",
    name: "net",
    driver: "overlay",
    enableIPv6: true,
    options: { "com.docker.network.driver.overlay.vxlanid_list": "4097" },
    ipam: ipam({ subnet: "10.0.0.0/16" }, { subnet: "fd00::/64" }),
  });
  const own = endpoint({
    networkId: "n1",
    name: "own",
    ipv4: "10.0.0.1/16",
    ipv6: "fd00::1/64",
    service: serviceOf(0),
  });
  const box = sandbox("box", [own], { activity: "active" });
  const here = world([overlay], [box]);
  const tables = new NetworkTables();
  const suspended = new Set<string>();
  const ours = new Set(["node2"]);
  const announce = (kind: "create" | "delete", table: string, task: Task) => {
    const state = endpoint({
      networkId: "n1",
      name: `t${task.id}`,
      service: serviceOf(task.service, task.publishes),
      ipv4: `10.0.${task.address >> 8}.${task.address & 255}/16`,
      mac: `02:42:00:00:${task.mac.toString(16).padStart(4, "0").replace(/../, "$&:")}`,
    });
    const from = { owner: `node${task.host}`, ownerAddress: `192.0.2.${task.host}`, local: false };
    const value =
      table === PEER_TABLE ? encodePeer(state, from.ownerAddress) : encodeEndpoint(state, task.draining ?? false);
    tables.apply({ kind, table, key: `e${task.id}`, value, ...from });
  };
  const both = (kind: "create" | "delete", task: Task) => {
    for (const table of [PEER_TABLE, ENDPOINT_TABLE]) announce(kind, table, task);
  };
  const participants = () =>
    withIpv6(here, "n1", tables.participants(suspended).concat(localParticipants(here, "n1")), (node) =>
      ours.has(node),
    );
  return { spec: overlay.spec, here, box, own, tables, suspended, ours, announce, both, participants };
}

/** Keeps the last remote record for each address, and of those the last for each MAC. */
function counting(peers: readonly RemotePeer[]): RemotePeer[] {
  const last = (list: readonly RemotePeer[], by: "address" | "mac") =>
    list.filter((peer) => list.findLast((one) => one[by] === peer[by]) === peer);
  const others = peers.filter(({ vtep }) => vtep !== way.own);
  return last(last(others, "address"), "mac");
}

test("after any changes, DNS, load balancers and the FDB equal a computation from the current records", () => {
  const asked = ["own", "t1", "t2", "s0", "s1", "s3", "alias0", "alias1", "tasks.s0", "tasks.s3", "tasks.alias1"];
  const answers = (names: DnsRecords) => [
    ...asked.map((name) => names.lookup(name)),
    ...["10.0.0.1", "10.0.0.2", "fd00::3"].map((address) => names.reverse(address)),
    names.srv("_http._tcp.s1"),
  ];
  for (let seed = 1; seed <= 30; seed++) {
    const below = random(seed);
    const { spec, box, own, tables, suspended, ours, announce, participants } = host();
    const names = new DnsRecords(spec, () => [port]);
    const flip = (set: Set<string>, one: string) => set.delete(one) || set.add(one);
    for (let turn = 0; turn < 80; turn++) {
      for (let n = 1 + below(4); n > 0; n--) {
        const id = below(10);
        const task = { id, host: 1 + (id % 4), address: 1 + below(6), mac: below(6), service: below(4) };
        const announced = { ...task, draining: below(5) === 0, publishes: below(2) === 0 };
        announce(below(4) === 0 ? "delete" : "create", below(2) === 0 ? PEER_TABLE : ENDPOINT_TABLE, announced);
      }
      if (below(8) === 0) flip(suspended, "node3");
      if (below(8) === 0) flip(ours, "node4");
      if (below(8) === 0) box.activity = below(2) === 0 ? "active" : "draining";
      if (below(8) === 0) own.name = below(2) === 0 ? "own" : "t1";

      const what = `seed ${seed}, turn ${turn}`;
      const now = participants();
      const expected = tables.remoteRecords().flatMap(({ endpointId, peer, participant }) => {
        if (!peer || !participant || suspended.has(participant.owner)) return [];
        return [`${endpointId} ${participant.name} ${participant.draining} ${ours.has(participant.owner)}`];
      });
      assert.deepEqual(
        now.map((p) => `${p.endpointId} ${p.name} ${p.draining} ${p.address6 !== ""}`).sort(),
        [...expected, `${own.id} ${own.name} ${box.activity === "draining"} true`].sort(),
        what,
      );
      const cloned = structuredClone(now);
      assert.deepEqual(answers(names.follow(now)), answers(new DnsRecords(spec, () => [port]).follow(cloned)), what);
      for (const family of [4, 6] as const) {
        const body = (list: typeof now) => vipTable(vipsOf("n1", list, family), family).body;
        assert.equal(body(now), body(cloned), what);
      }
      assert.deepEqual(meshPorts(now, new Map(), true), meshPorts(cloned, new Map(), true), what);

      const peers = tables.peers();
      assert.deepEqual(tables.hosts().toSorted(), [...new Set(peers.map(({ vtep }) => vtep))].sort(), what);
      const { fdb, neighs } = routeToPeers(spec, peers, way);
      assert.deepEqual(
        [
          ...fdb.map(({ mac, dst }) => `${mac} ${dst}`),
          ...neighs.map(({ address, mac }) => `${address} ${mac}`),
        ].sort(),
        counting(peers)
          .flatMap(({ address, mac, vtep }) => [
            `${mac} ${vtep}`,
            `${address} ${mac}`,
            `${address.replace("10.0.0.", "fd00::")} ${mac}`,
          ])
          .sort(),
        what,
      );
    }
  }
});

const nth = (n: number): Task => ({ id: n, address: n + 2, mac: n, host: 2, service: 4 + (n % 100) });

test("replacing one task of a thousand leaves the others' derived objects untouched", () => {
  const { spec, tables, both, participants } = host();
  for (let n = 0; n < 1_000; n++) both("create", nth(n));
  const names = new DnsRecords(spec);
  const made = () => ({
    participants: participants(),
    records: Array.from({ length: 104 }, (_, n) => names.follow(participants()).lookup(`tasks.s${n}`)),
    services: vipsOf("n1", participants()),
    ...routeToPeers(spec, tables.peers(), way),
  });
  const before = made();
  both("delete", nth(7));
  both("create", nth(1_007));
  both("create", nth(8));
  const now = made();
  const came = (part: "participants" | "fdb" | "neighs") => changesBetween<object>(before[part], now[part]).came.length;
  const fresh = (part: "records" | "services") => now[part].filter((one, n) => one !== before[part][n]).length;
  // This host's own comes last.
  assert.deepEqual([came("participants"), came("fdb"), came("neighs")], [2, 1, 2]);
  assert.deepEqual([fresh("records"), fresh("services")], [1, 1]);
});

test("a VIP table that follows changes equals a new one, and keeps its unchanged maps", () => {
  const { here, box, both, participants } = host();
  const core = { clock: new VirtualClock(), world: here, networks: here.networks };
  const create = () => new VipTables(core as never, { participants, taken: () => [] } as never);
  for (let n = 0; n < 1_000; n++) both("create", nth(n));
  const vips = create();
  for (let n = 0; n < 20; n++) {
    const before = vips.tablesOf(box)[0]?.parts ?? [];
    both(n % 2 === 0 ? "delete" : "create", nth(n % 2 === 0 ? n : 1_000 + n));
    assert.equal(vips.changed("n1"), true);
    const bodies = (of: VipTables) => of.tablesOf(box).map(({ body }) => body);
    assert.deepEqual(bodies(vips), bodies(create()));
    const maps = vips.tablesOf(box)[0]?.parts.filter(({ isOfAddresses }) => isOfAddresses) ?? [];
    const rebuilt = maps.filter((part) => !before.includes(part));
    assert.ok(rebuilt.length > 0 && rebuilt.every(({ text }) => !before.some((part) => part.text === text)));
  }
});

test("a peer counts as one without a service until its endpoint record arrives, and again after that is withdrawn", () => {
  const { tables, announce } = host();
  const steps = [
    ["create", PEER_TABLE],
    ["create", ENDPOINT_TABLE],
    ["delete", ENDPOINT_TABLE],
    ["delete", PEER_TABLE],
  ] as const;
  const seen = steps.map(([kind, table]) => {
    announce(kind, table, nth(1));
    return tables.recordsWithoutService().map(({ endpointId }) => endpointId);
  });
  assert.deepEqual(seen, [["e1"], [], ["e1"], []]);
});

test("the mesh's entries are computed once for all containers", () => {
  const { here } = host();
  const nodes = new Map([["node2", { address: "10.0.0.3", mac: "02:42:00:00:00:03", returns: true }]]);
  assert.equal(meshEntries(here, nodes), meshEntries(here, nodes));
  assert.deepEqual(meshEntries(here, new Map()), []);
});

test("a service refuses for ten minutes after its last task, however long that had run, unless its address is taken", () => {
  const { here, box, both, participants } = host();
  const clock = new VirtualClock();
  const taken: string[] = [];
  const core = { clock, world: here, networks: here.networks };
  const vips = new VipTables(core as never, { participants, taken: () => taken } as never);
  const shown = () => {
    vips.changed("n1");
    return vips.tablesOf(box).flatMap(({ parts }) => parts[0]?.members.map((element) => element.split(" ")[0]));
  };
  for (const n of [0, 1]) both("create", nth(n));
  const all = ["10.0.255.0", "10.0.255.4", "10.0.255.5", "fd00::ff00", "fd00::ff04", "fd00::ff05"];
  assert.deepEqual(shown(), all);
  clock.advance(3_600_000);
  for (const n of [0, 1]) both("delete", nth(n));
  assert.deepEqual(shown(), all);
  taken.push("10.0.255.4");
  clock.advance(599_000);
  assert.deepEqual(shown(), ["10.0.255.0", "10.0.255.5", "fd00::ff00", "fd00::ff05"]);
  clock.advance(1_000);
  assert.deepEqual(shown(), ["10.0.255.0", "fd00::ff00"]);
});
