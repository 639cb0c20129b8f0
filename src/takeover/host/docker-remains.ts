/** Removes what a stopped dockerd leaves in the kernel. Docker creates all of it again when it starts. */
import { join } from "node:path";
import { openXfrm } from "../../kernel/encryption/xfrm.ts";
import { KernelError } from "../../kernel/error.ts";
import { openNft } from "../../kernel/netfilter/nft.ts";
import { openRtnl } from "../../kernel/rtnl.ts";
import type { Nft } from "../../kernel/types.ts";
import { destroyNamespaces } from "../../network/controller.ts";
import { findProgram } from "../../base/process/programs.ts";
import { executeProgram } from "../engines/processes.ts";
import type { InspectedNetwork } from "../inventory.ts";

/** libnetwork's firewall mark and IPsec reqid for encrypted networks. */
const ENCRYPTION_MARK = 0xd0c4e3;

export const bridgeOf = ({ Id, Options }: InspectedNetwork): string =>
  Options["com.docker.network.bridge.name"] || `br-${Id.slice(0, 12)}`;

export async function removeDockerRemains(runDir: string, networks: readonly InspectedNetwork[]): Promise<void> {
  // The VXLAN devices in Docker's namespaces occupy the VNIs that Skein needs for the same overlay networks.
  // Docker 29.10 pins them in a subdirectory.
  for (const dir of ["netns", "netns/overlay"]) await destroyNamespaces(join(runDir, dir));
  const bridges = networks.filter(({ Driver }) => Driver === "bridge").map(bridgeOf);
  using rtnl = openRtnl();
  const links = rtnl.links();
  for (const { index, name, kind } of links) {
    // A bridge with other ports than containers' is the user's, and may carry this host's own traffic.
    const isShared = links.some((port) => port.master === index && port.kind !== "veth");
    const isDummyParent = networks.some(({ Id }) => /^d[mi]-/.test(name) && name.slice(3) === Id.slice(0, 12));
    if (isDummyParent || (kind === "bridge" && bridges.includes(name) && !isShared)) await rtnl.delLink(index);
  }
  for (const program of ["iptables", "ip6tables"]) {
    const script = undoRules(savedRules(program), bridges);
    if (script !== "") executeProgram([`${program}-restore`, "--wait", "--noflush"], script);
  }
  using nft = openNft();
  removeDockerTables(nft);
  removeIpsecStates();
}

/** The tables of Docker 29's nftables backend. `docker-overlay` marks and drops the packets of encrypted networks. */
export function removeDockerTables(nft: Nft): void {
  for (const { family, name } of nft.tables())
    if (name === "docker-bridges" || name === "docker-overlay") nft.run(`delete table ${family} ${name}`);
}

/** Removes Docker's IPsec states. Skein derives the same SPIs, so it could not add its own states beside them. */
function removeIpsecStates(): void {
  try {
    using xfrm = openXfrm();
    for (const state of xfrm.states()) if (state.reqid === ENCRYPTION_MARK) xfrm.delState(state);
  } catch (error) {
    if (!(error instanceof KernelError && error.code === "EPROTONOSUPPORT")) throw error;
  }
}

/** The output of `iptables-save`; "" without that program or that address family. */
export function savedRules(program: string): string {
  try {
    return findProgram(`${program}-save`) ? executeProgram([`${program}-save`]) : "";
  } catch {
    return "";
  }
}

/** `DOCKER-USER` stays, because Skein evaluates it too. */
const isDockersChain = (chain: string): boolean => /^DOCKER(-(?!USER$)[A-Z\d-]+)?$/.test(chain);

/** The rules that Docker adds to built-in chains. `BRIDGE` stands for one of its bridges. */
const dockersRules = [
  /^FORWARD -o BRIDGE -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT$/,
  /^FORWARD -i BRIDGE (! )?-o BRIDGE -j (ACCEPT|DROP)$/,
  /^POSTROUTING -s \S+ ! -o BRIDGE -j (MASQUERADE|SNAT .*)$/,
  /^POSTROUTING -o BRIDGE -m addrtype --src-type LOCAL -j (MASQUERADE|SNAT .*)$/,
  /^PREROUTING -d \S+ ! -i BRIDGE .*-j DROP$/,
  /^INPUT -p udp .*--dport \d+ .*-m (u32 --u32 "0x0>>0x16&0x3c@0xc&0xffffff00=|bpf --bytecode ).* -j (ACCEPT|DROP)$/,
  /^OUTPUT -p udp .* -j MARK --set-xmark 0xd0c4e3\//,
  /^OUTPUT -p udp .* -m mark --mark 0xd0c4e3 -j MARK --set-xmark 0x0\//,
];

export function isDockersRule(rule: string, bridges: readonly string[]): boolean {
  const general = rule.replace(/(?<=-[io] )\S+/g, (device) => (bridges.includes(device) ? "BRIDGE" : device));
  return isDockersChain(/ -[jg] (\S+)$/.exec(rule)?.[1] ?? "") || dockersRules.some((pattern) => pattern.test(general));
}

/** Returns the input for `iptables-restore --noflush` that removes Docker's chains and rules from a saved ruleset. */
export function undoRules(saved: string, bridges: readonly string[]): string {
  return [...saved.matchAll(/^(\*\w+)\n(.*?)^COMMIT$/gms)]
    .flatMap(([, table, body = ""]) => {
      const chains = [...body.matchAll(/^:(\S+)/gm)].map(([, name = ""]) => name).filter(isDockersChain);
      const rules = [...body.matchAll(/^-A (.*)$/gm)]
        .map(([, rule = ""]) => rule)
        .filter((rule) => !isDockersChain(rule.split(" ", 1)[0] ?? "") && isDockersRule(rule, bridges));
      const each = (flag: string, all: readonly string[]) => all.map((argument) => `${flag} ${argument}`);
      const lines = [...each("-D", rules), ...each("-F", chains), ...each("-X", chains)];
      return lines.length > 0 ? [table, ...lines, "COMMIT", ""] : [];
    })
    .join("\n");
}
