/** Adding one network or container to a host with a thousand checks and loads only what is new. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { planHost } from "../../../../src/network/plan/host.ts";
import { planIpsec } from "../../../../src/network/plan/ipsec.ts";
import { diffNftTables } from "../../../../src/network/plan/nft-diff.ts";
import { type PlannedTable, tableId } from "../../../../src/network/plan/nft-table.ts";
import { planChange } from "../../../../src/network/reconcile/incremental.ts";
import { type Actual, describeRepairStep, diff } from "../../../../src/network/reconcile/diff.ts";
import type { NetworkState, SandboxState } from "../../../../src/network/state.ts";
import { endpoint, ipam, network, sandbox, world } from "../fixtures.ts";

const nothing: Actual = {
  links: [],
  addrs: [],
  routes: [],
  rules: [],
  neighs: [],
  fdb: [],
  sysctls: {},
  tables: new Map(),
  brokenPairs: new Set(),
};

const made = (n: number, more: Partial<NetworkState["spec"]> = {}) =>
  network({
    id: `${n}`.padStart(12, "0"),
    name: `net ${n} "of" \n mine`,
    driver: "bridge",
    ipam: ipam({ subnet: `10.${n >> 8}.${n & 255}.0/24`, gateway: `10.${n >> 8}.${n & 255}.1` }),
    ...more,
  });
const thousand = Array.from({ length: 1000 }, (_, n) => made(n));
const host = (networks: NetworkState[], sandboxes: SandboxState[] = []) => planHost(world(networks, sandboxes), []);
const firewall = (plan: ReturnType<typeof host>): PlannedTable => {
  const [table] = plan.tables;
  assert.ok(table);
  return table;
};
const script = (from: ReturnType<typeof host>, to: ReturnType<typeof host>) =>
  String(diffNftTables(firewall(from), firewall(to)));

test("a new network is one device, its address and sysctls, and four lines of nftables", () => {
  const before = host(thousand);
  const after = host([...thousand, made(1000)]);
  const change = planChange(before, after);
  assert.deepEqual([...(change?.links ?? [])], ["br-000000001000"]);
  assert.deepEqual(
    change?.plan.links.map(({ name }) => name),
    ["br-000000001000"],
  );
  assert.deepEqual(change?.plan.addrs, [{ link: "br-000000001000", address: "10.3.232.1", prefix: 24 }]);
  const tables = new Map(after.tables.map((table) => [tableId(table), table.body]));
  const steps = change && diff(change.plan, { ...nothing, tables }).map(describeRepairStep);
  assert.deepEqual(steps, [
    "add link br-000000001000 (bridge)",
    "set sysctl net.ipv4.conf.br-000000001000.route_localnet = 1 (was absent)",
    "set sysctl net.ipv6.conf.br-000000001000.disable_ipv6 = 1 (was absent)",
    "set sysctl net.ipv6.conf.br-000000001000.accept_ra = 0 (was absent)",
    "add address 10.3.232.1/24 on br-000000001000",
  ]);
  assert.equal(
    script(before, after),
    `add rule inet skein_bridge postrouting ip saddr 10.3.232.0/24 oifname != "br-000000001000" masquerade comment "net 1000 ?of? ? mine"
add element inet skein_bridge bridges { "br-000000001000" }
add element inet skein_bridge within { "br-000000001000" . "br-000000001000" }
`,
  );
});

test("a removed network is checked, and the rules are rewritten without it; an internal one has none", () => {
  const secret = made(1000, { internal: true });
  const before = host([...thousand, secret]);
  const change = planChange(before, host(thousand));
  assert.deepEqual(
    [[...(change?.links ?? [])], change?.plan.links, change?.plan.sysctls],
    [["br-000000001000"], [], {}],
  );
  assert.equal(
    script(before, host(thousand)),
    `delete element inet skein_bridge bridges { "br-000000001000" }
delete element inet skein_bridge internal { "br-000000001000" }
delete element inet skein_bridge within { "br-000000001000" . "br-000000001000" }
`,
  );
  const less = script(before, host([...thousand.slice(1), secret]));
  assert.match(less, /^delete element .*\ndelete element .*\nflush chain inet skein_bridge postrouting\n/);
  assert.equal(less.match(/^add rule inet skein_bridge postrouting /gm)?.length, 999);
});

test("a container's port is checked with its bridge; any other change needs a full comparison", () => {
  const [first] = thousand;
  assert.ok(first);
  const box = sandbox("c0ffee0000001111", [endpoint({ networkId: first.spec.id, outerName: "veth1" })]);
  const change = planChange(host(thousand), host(thousand, [box]));
  assert.deepEqual([...(change?.links ?? [])], ["veth1", "br-000000000000"]);
  assert.deepEqual(change?.plan.addrs, []);
  const moved = sandbox(box.id, [
    { ...endpoint({ networkId: first.spec.id, outerName: "veth1" }), mac: "02:00:00:00:00:09" },
  ]);
  assert.equal(planChange(host(thousand, [box]), host(thousand, [moved])), undefined, "what changed is compared whole");
  const plan = host(thousand);
  const leg = { dst: "10.0.0.0/24", family: 4, link: "veth-ingress" } as const;
  assert.equal(planChange(plan, { ...plan, routes: [leg] }), undefined);
  const dummy = { kind: "dummy", name: "dm-1", mtu: 1500, alias: "" } as const;
  assert.equal(planChange(plan, { ...plan, links: [...plan.links, dummy] }), undefined);
  // An incremental change does not read the kernel's IPsec, so the IPsec plan must be unchanged.
  const ipsec = planIpsec({ dataPathAddress: "192.0.2.1", dataPathPort: 4789 }, [], []);
  assert.equal(planChange(plan, { ...plan, ipsec }), undefined);
  const beside = planChange({ ...plan, ipsec }, { ...host(thousand, [box]), ipsec });
  assert.ok(beside);
  assert.equal(beside.plan.ipsec, undefined);
});
