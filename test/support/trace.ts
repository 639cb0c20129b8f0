/** Runs `skein trace` in a lab, and breaks the lab in ways that leave this machine's own firewall alone. */
import assert from "node:assert/strict";
import { openNft } from "../../src/kernel/netfilter/nft.ts";
import { openNetNs, scratchNetNs } from "../../src/kernel/netns.ts";
import { openRtnl } from "../../src/kernel/rtnl.ts";
import type { NetNs } from "../../src/kernel/types.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { runCommand } from "../../src/lab/process.ts";
import type { TestLab } from "./lab.ts";
import { setOffload } from "./offload.ts";

export interface TraceOutput {
  readonly code: number;
  readonly text: string;
  /** The last line. */
  readonly sentence: string;
}

export async function runTrace(lab: TestLab, host: string, ...args: string[]): Promise<TraceOutput> {
  const { code, stdout, stderr } = await runCommand([
    "bin/skein",
    "trace",
    "-H",
    `unix://${lab.host(host).socket}`,
    ...args,
  ]);
  const text = stdout + stderr;
  return { code, text, sentence: text.trimEnd().split("\n").at(-1) ?? "" };
}

/** Asserts the exit status and the sentence, and shows the whole output if either differs. */
export function assertTrace({ code, text, sentence }: TraceOutput, status: number, expected: RegExp): void {
  assert.ok(
    code === status && expected.test(sentence),
    `expected status ${status} and ${expected}, got ${code}:\n${text}`,
  );
}

export async function namespaceOf(lab: TestLab, host: string, name: string): Promise<NetNs> {
  const id = await lab.ok(host, "ps", "--quiet", "--filter", `name=^${name}`);
  const pin = await lab.ok(host, "inspect", "--format", "{{.NetworkSettings.SandboxKey}}", id);
  return openNetNs(`/proc/${hostOf(lab.lab, host).state.init.pid}/root${pin}`);
}

/** Loads table `FAMILY broken` with one rule into a namespace, until the result is disposed of. */
export function filterIn(ns: NetNs, hook: string, rule: string, family = "inet"): Disposable {
  const nft = openNft(ns);
  // A netdev chain takes what the middlebox gets from the lab's side.
  const device = family === "netdev" ? "device lab" : "";
  nft.run(`table ${family} broken { chain ${hook} { type filter hook ${hook} ${device} priority 0; ${rule}; }; }`);
  return {
    [Symbol.dispose]() {
      nft.run(`delete table ${family} broken`);
      nft[Symbol.dispose]();
    },
  };
}

/**
 * Puts a bridge into a host's link, to stand for the network between the hosts. Its namespace is not pinned, so it goes
 * away with the handle. Call it before the host has connections that a short interruption would disturb.
 */
export function insertMiddlebox(lab: TestLab, host: string): NetNs {
  const ns = scratchNetNs();
  const { port } = lab.host(host);
  using outer = openRtnl();
  using inner = openRtnl(ns);
  const link = outer.link(port);
  assert.ok(link);
  outer.setLink(link.index, { ns, name: "host" });
  outer.addLink({ kind: "veth", name: port, master: link.master, up: true, peer: { name: "lab", ns } });
  const { index: master } = inner.addLink({ kind: "bridge", name: "br0", up: true });
  for (const name of ["host", "lab"]) inner.setLink(inner.link(name)?.index ?? 0, { master, up: true });
  return ns;
}

/** Gives the VXLAN packets that carry a host's TCP a wrong checksum, as a faulty card does. A veth verifies none by default. */
export async function brokenOffload(lab: TestLab, host: string, receivers: readonly string[]): Promise<Disposable> {
  const offload = (isOn: boolean) => {
    for (const name of [host, ...receivers]) {
      using ns = openNetNs(lab.host(name).netnsPath);
      setOffload(ns, isOn);
    }
  };
  const scope = new DisposableStack();
  offload(false);
  scope.defer(() => offload(true));
  const nft = scope.use(openNft(scope.use(openNetNs(lab.host(host).netnsPath))));
  const rule = "udp dport 4789 @th,312,8 6 udp checksum set 0x1234";
  nft.run(`table netdev card { chain out { type filter hook egress device eth0 priority 0; ${rule}; }; }`);
  scope.defer(() => nft.run("delete table netdev card"));
  return scope;
}
