/** Finds the firewalls of surveyed hosts, and writes the rules that the swarm needs in each. This file does no I/O. */
import {
  type FirewallChain,
  firewallCaveats,
  firewallCommands,
  type HostFirewall,
  hostFirewalls,
} from "../../base/net/firewall-advice.ts";
import { WIREGUARD_PORT } from "../../base/net/port-probe.ts";
import { MANAGER_PORT } from "./addresses.ts";

/**
 * Outlines the rules as lines `SOURCE table FAMILY NAME`, `SOURCE chain NAME`, `SOURCE input POLICY` and `SOURCE rule`.
 * With a table's name, the legacy iptables-save would load that table.
 */
export const FIREWALL_SURVEY = String.raw`for program in ufw firewall-cmd iptables nft; do
  command -v $program >/dev/null && echo "firewall $program"
done
for family in ip ip6; do
  echo "iptables table $family filter"
  "$family"tables-save | sed -n '/^\*filter/,/^COMMIT/p' |
    sed -En 's/^:(ufw6?-user-input|INPUT_ZONES) .*/chain \1/p; s/^(:INPUT DROP|-A INPUT) .*/chain INPUT\ninput drop/p' |
    sed 's/^/iptables /'
done
nft --terse list ruleset |
  sed -En 's/^\t?(table|chain) (.*) \{.*/\1 \2/p; s/^\t\ttype filter hook input .*policy (\w+);/input \1/p; t; s/^\t\t.*/rule/p' |
  uniq | sed 's/^/nft /'`;

function parseOutline(lines: readonly string[][]): FirewallChain[] {
  const chains: { family: string; table: string; name: string; policy?: string; hasRules?: boolean }[] = [];
  let table: string[] = [];
  let chain: (typeof chains)[number] | undefined;
  for (const [key, ...words] of lines) {
    if (key === "table") {
      table = words;
      chain = undefined;
    } else if (key === "chain") {
      chain = { family: table[0] ?? "", table: table[1] ?? "", name: words.join(" ") };
      chains.push(chain);
    } else if (chain) Object.assign(chain, key === "input" ? { policy: words[0] } : { hasRules: true });
  }
  return chains.map(({ policy, hasRules, ...place }) => ({
    ...place,
    filtersInput: policy === "drop" || (policy !== undefined && hasRules === true),
  }));
}

/** `all` returns the words of the survey's lines that have a key. */
export function parseFirewalls(all: (key: string) => string[][]) {
  const ofIptables = parseOutline(all("iptables"));
  // iptables does not show a table to which nft has added rules of its own kind.
  const ofNft = parseOutline(all("nft")).map((chain) => ({
    ...chain,
    isNative: !ofIptables.some(({ family, name }) => family === chain.family && name === chain.name),
  }));
  return { active: hostFirewalls([...ofIptables, ...ofNft]), programs: all("firewall").flat() };
}

interface FirewallHost {
  readonly name: string;
  readonly firewalls: ReturnType<typeof parseFirewalls>;
}

interface FirewallUse {
  readonly firewall: HostFirewall;
  /** The commands that make an unused firewall ready for rules. */
  readonly setup?: readonly string[];
  readonly caveat?: string;
}

/** For a host that filters nothing yet, by program and in the order of preference. */
const firstUses: Readonly<Record<string, FirewallUse>> = {
  ufw: { firewall: { kind: "ufw" }, caveat: "ufw is inactive; allow your SSH port before you run ufw enable." },
  "firewall-cmd": {
    firewall: { kind: "firewalld" },
    caveat: "firewalld is inactive; make sure that it allows your SSH port, and start it first.",
  },
  iptables: { firewall: { kind: "iptables" } },
  nft: {
    firewall: { kind: "nftables", family: "inet", table: "filter", chain: "input" },
    setup: ['sudo nft "add table inet filter; add chain inet filter input { type filter hook input priority 0; }"'],
  },
};

function usesOf({ firewalls: { active, programs } }: FirewallHost): FirewallUse[] {
  if (active.length > 0) return active.map((firewall) => ({ firewall }));
  return Object.entries(firstUses)
    .flatMap(([program, use]) => (programs.includes(program) ? use : []))
    .slice(0, 1);
}

/** `unlisted` has the names of the swarm's other nodes, whose firewalls are unknown. Hosts behind NAT need no rules. */
export function firewallRules(
  hosts: readonly FirewallHost[],
  unlisted: readonly string[],
  addresses: readonly string[],
  dataPort: number,
  hasNat = false,
): string {
  const tcp = hasNat ? [7946] : [MANAGER_PORT, 7946];
  const udp = hasNat ? [dataPort, 7946] : [dataPort, 7946, WIREGUARD_PORT];
  const forNat = { tcp: [MANAGER_PORT], udp: [WIREGUARD_PORT], sources: [], isForAll: true };
  const rulesFor = ({ firewall, setup = [], caveat = firewallCaveats[firewall.kind] }: FirewallUse) => {
    const commands = firewallCommands(firewall, { tcp, udp, esp: true, sources: addresses, isExclusive: true });
    const lines = [...setup, ...(hasNat ? firewallCommands(firewall, forNat) : []), ...commands].map(
      (line) => `  ${line}`,
    );
    return [`with ${firewall.kind}:`, ...lines, caveat].filter(Boolean).join("\n");
  };
  const entries = hosts.flatMap((host) => {
    const texts = usesOf(host).map(rulesFor);
    const found = texts.length > 0 ? texts : ["no firewall is installed, so only your provider's applies."];
    return found.map((text) => ({ name: host.name, text }));
  });
  return [
    `Admit only the swarm's hosts to TCP ${tcp}, UDP ${udp} and ESP, on every host and in your provider's firewall.`,
    ...(hasNat ? [`For the nodes behind NAT, admit everyone to TCP ${MANAGER_PORT} and UDP ${WIREGUARD_PORT}.`] : []),
    ...Map.groupBy(entries, ({ text }) => text)
      .entries()
      .map(([text, group]) => `On ${group.map(({ name }) => name).join(", ")}, ${text}`),
    ...(unlisted.length > 0 ? [`For the commands on ${unlisted.join(", ")}, list their logins too.`] : []),
  ].join("\n");
}
