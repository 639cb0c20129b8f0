/** Moves a lab's hosts onto a network of namespaces that has no link to this machine, so that any address is safe to use. */
import assert from "node:assert/strict";
import { openNetNs, scratchNetNs } from "../../src/kernel/netns.ts";
import { openRtnl } from "../../src/kernel/rtnl.ts";
import type { NetNs } from "../../src/kernel/types.ts";
import { runCommand } from "../../src/lab/process.ts";
import type { TestLab } from "./lab.ts";
import { setOffload } from "./offload.ts";

export const publicIp = (last: number): string => `203.0.113.${last}`;

/** The start of a command line that runs in a network namespace. */
export const enter = (ns: NetNs): string[] => ["nsenter", `--net=/proc/${process.pid}/fd/${ns.fd}`];

export async function shellIn(ns: NetNs, script: string): Promise<string> {
  const { code, stdout, stderr } = await runCommand([...enter(ns), "sh", "-ec", script]);
  assert.equal(code, 0, `${script}: ${stderr}`);
  return stdout.trim();
}

export class Internet implements Disposable {
  readonly #held = new DisposableStack();
  readonly #lab: TestLab;
  #links = 0;
  /** Has the bridge of the public subnet and its first address, and no other route. */
  readonly core = this.#router(publicIp(1));

  constructor(lab: TestLab) {
    this.#lab = lab;
  }

  host(name: string): NetNs {
    return this.#held.use(openNetNs(this.#lab.host(name).netnsPath));
  }

  /** Replaces the namespace's eth0 with a link to a router, whose address is the first of the /24. */
  async connect(ns: NetNs, address: string, router = this.core): Promise<void> {
    using inner = openRtnl(ns);
    using outer = openRtnl(router);
    const old = inner.link("eth0");
    if (old) await inner.delLink(old.index);
    outer.addLink({
      kind: "veth",
      name: `port${++this.#links}`,
      master: outer.link("lan")?.index ?? 0,
      up: true,
      peer: { name: "eth0", ns },
    });
    // A real card completes the checksums before a router sees the packet. A veth does not, and NAT then corrupts the
    // outer checksum of a tunnelled TCP segment.
    setOffload(ns, false);
    await shellIn(
      ns,
      `ip link set eth0 up; ip addr add ${address}/24 dev eth0; ip route add default via ${address.replace(/\d+$/, "1")}`,
    );
  }

  /** A router that masquerades a private /24, and maps public addresses to private ones without hairpin NAT. */
  async site(gateway: string, address: string, mapped: Readonly<Record<string, string>> = {}): Promise<NetNs> {
    const router = this.#router(gateway);
    await this.connect(router, address);
    const each = (line: (outer: string, inner: string) => string) =>
      Object.entries(mapped)
        .map((pair) => line(...pair))
        .join("\n");
    await shellIn(
      router,
      `${each((outer) => `ip addr add ${outer}/24 dev eth0`)}
      echo 1 >/proc/sys/net/ipv4/ip_forward
      nft 'table ip site {
        chain inbound { type nat hook prerouting priority -100; ${each((outer, inner) => `iifname eth0 ip daddr ${outer} dnat to ${inner};`)} }
        chain outbound { type nat hook postrouting priority 100; ${each((outer, inner) => `oifname eth0 ip saddr ${inner} snat to ${outer};`)} oifname eth0 masquerade; }
        chain own { type filter hook input priority 0; policy drop; }
      }'`,
    );
    return router;
  }

  #router(address: string): NetNs {
    const ns = this.#held.use(scratchNetNs());
    using rtnl = openRtnl(ns);
    rtnl.setLink(1, { up: true });
    // A bridge otherwise changes its MAC with its ports.
    const { index } = rtnl.addLink({ kind: "bridge", name: "lan", up: true, mac: "02:00:00:00:00:01" });
    rtnl.addAddr(index, address, 24);
    return ns;
  }

  [Symbol.dispose](): void {
    this.#held.dispose();
  }
}
