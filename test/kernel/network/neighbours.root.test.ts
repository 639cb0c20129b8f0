import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { nullLogger } from "../../../src/base/log.ts";
import { scratchNetNs } from "../../../src/kernel/netns.ts";
import { NetworkIndex } from "../../../src/network/network-index.ts";
import { OpenNamespace } from "../../../src/network/reconcile/namespaces.ts";
import { Neighbours } from "../../../src/network/sandboxes/neighbours.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";

test("the entry of an address that has a new MAC is deleted, and a single change needs no dump", (t) => {
  using open = new OpenNamespace("sandbox/c1", scratchNetNs());
  open.rtnl.addLink({ kind: "veth", name: "eth0", up: true, peer: { name: "far", up: true } });
  const claim = (n: number, mac: number) => ({ address: `10.0.0.${n}`, mac: `02:42:00:00:0${mac}:0${n}` });
  let neighs = [1, 2, 3, 4, 5, 6, 7, 8].map((n) => claim(n, 0));
  for (const { address, mac } of neighs.slice(1)) {
    open.ns?.run(() => execFileSync("ip", ["neigh", "add", address, "lladdr", mac, "dev", "eth0", "nud", "stale"]));
  }
  const box = { id: "c1", endpoints: [{ networkId: "n1", ifName: "eth0", ipv4: "", ipv6: "" }] };
  const neighbours = new Neighbours({
    clock: new VirtualClock(),
    log: nullLogger,
    planOf: () => ({ neighs }),
    namespaces: { find: () => open },
    world: { sandboxes: new Map([["c1", box]]), networks: new NetworkIndex() },
  } as never);
  neighbours.follow("n1");
  const dump = t.mock.method(open.rtnl, "neighs");
  const move = (...numbers: number[]) => {
    neighs = neighs.map((one, at) => (numbers.includes(at + 1) ? claim(at + 1, 1) : one));
    dump.mock.resetCalls();
    neighbours.follow("n1");
    const dumps = dump.mock.callCount();
    const left = open.rtnl.neighs().flatMap(({ address }) => /^10\.0\.0\.(\d)$/.exec(address)?.[1] ?? []);
    return { dumps, left: left.sort().join("") };
  };
  assert.deepEqual(move(1, 2), { dumps: 0, left: "345678" });
  assert.deepEqual(move(3, 4, 5, 6, 7), { dumps: 1, left: "8" });
});
