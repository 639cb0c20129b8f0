/** Detects a host's firewalls from its chains, and writes the commands that open ports in them. Pure. */
import { canonicalIp } from "./address.ts";

/** A chain of nftables, or of iptables in either variant, whose table is `filter` in the family `ip` or `ip6`. */
export interface FirewallChain {
  readonly family: string;
  readonly table: string;
  readonly name: string;
  /** Whether it is a base chain of the input hook that has rules or drops by default. */
  readonly filtersInput: boolean;
  /** Whether iptables is known not to handle it, although it may have the name of one of its chains. */
  readonly isNative?: boolean;
}

export type HostFirewall =
  | { readonly kind: "ufw" | "firewalld" | "iptables" }
  | { readonly kind: "nftables"; readonly family: string; readonly table: string; readonly chain: string };

export interface PortOpening {
  readonly tcp?: readonly number[];
  readonly udp?: readonly number[];
  readonly esp?: boolean;
  /** The IP addresses to admit. */
  readonly sources: readonly string[];
  /** Also admits every IPv4 address, for nodes whose public addresses change. */
  readonly isForAll?: boolean;
  /** Whether to close the ports to all others. Later openings take precedence over that denial. */
  readonly isExclusive?: boolean;
}

const isIptablesTable = ({ family, table }: FirewallChain) => /^ip6?$/.test(family) && table === "filter";

/** A packet must pass each of the result's firewalls. ufw and firewalld stand for the rules that they write. */
export function hostFirewalls(chains: readonly FirewallChain[]): HostFirewall[] {
  // `ufw disable` leaves ufw's other chains, and the jumps to them.
  const hasUfw = chains.some(({ name }) => /^ufw6?-user-input$/.test(name));
  const hasZonesInIptables = chains.some((chain) => isIptablesTable(chain) && chain.name === "INPUT_ZONES");
  const hasFirewalld = hasZonesInIptables || chains.some(({ table }) => table === "firewalld");
  // Skein creates the table `operator` on every host.
  const filtering = chains.filter(
    ({ filtersInput, table }) => filtersInput && !/^(skein.*|operator|firewalld)$/.test(table),
  );
  const isIptables = (chain: FirewallChain) => isIptablesTable(chain) && chain.name === "INPUT" && !chain.isNative;
  const found: HostFirewall[] = [];
  if (hasUfw) found.push({ kind: "ufw" });
  if (hasFirewalld) found.push({ kind: "firewalld" });
  if (!hasUfw && !hasZonesInIptables && filtering.some(isIptables)) found.push({ kind: "iptables" });
  for (const chain of filtering) {
    const { family, table, name } = chain;
    // iptables' other tables also have a chain INPUT. nft has no way to quote an unusual name.
    const isNative = /^ip6?$/.test(family) && name === "INPUT" ? table === "filter" && chain.isNative : true;
    if (isNative && /^(ip6?|inet) [\w./-]+ [\w./-]+$/.test(`${family} ${table} ${name}`))
      found.push({ kind: "nftables", family, table, chain: name });
  }
  return found;
}

/** One protocol's ports. ESP has none. */
interface Traffic {
  readonly protocol: string;
  readonly ports: readonly number[];
}

interface Syntax {
  allow(traffic: Traffic, source: string, isIpv6: boolean): string[];
  deny(traffic: Traffic): string[];
  readonly last?: string;
}

const ufwSyntax: Syntax = {
  allow: ({ protocol, ports }, source) => [
    `ufw prepend allow proto ${protocol} from ${source}${ports.length > 0 ? ` to any port ${ports}` : ""}`,
  ],
  deny: ({ protocol, ports }) => [`ufw deny proto ${protocol} to any port ${ports}`],
};

const richRules = ({ protocol, ports }: Traffic, start: string, verdict: string) =>
  (ports.length > 0
    ? ports.map((port) => `port port=${port} protocol=${protocol}`)
    : [`protocol value=${protocol}`]
  ).map((match) => `firewall-cmd --permanent --add-rich-rule="rule ${start} ${match} ${verdict}"`);
/** Without priorities, firewalld applies denials first. */
const firewalldSyntax: Syntax = {
  allow: (traffic, source, isIpv6) =>
    richRules(traffic, `priority=-2 family=ipv${isIpv6 ? 6 : 4} source address=${source}`, "accept"),
  deny: (traffic) => richRules(traffic, "priority=-1", "drop"),
  last: "firewall-cmd --reload",
};

const iptablesMatch = ({ protocol, ports }: Traffic) =>
  `-p ${protocol}${ports.length > 0 ? ` -m multiport --dports ${ports}` : ""}`;
/** An appended rule would follow the REJECT with which some providers end the chain. */
const iptablesSyntax: Syntax = {
  allow: (traffic, source, isIpv6) => [
    `ip${isIpv6 ? "6" : ""}tables -I INPUT -s ${source} ${iptablesMatch(traffic)} -j ACCEPT`,
  ],
  deny: (traffic) =>
    ["iptables", "ip6tables"].map((program) => `${program} -A INPUT ! -i lo ${iptablesMatch(traffic)} -j DROP`),
};

const nftMatch = ({ protocol, ports }: Traffic) =>
  ports.length > 0 ? `${protocol} dport { ${ports.join(", ")} }` : `meta l4proto ${protocol}`;
const nftSyntax = (family: string, chain: string): Syntax => ({
  allow: (traffic, source, isIpv6) =>
    family === (isIpv6 ? "ip" : "ip6")
      ? []
      : [`nft "insert rule ${chain} ip${isIpv6 ? "6" : ""} saddr ${source} ${nftMatch(traffic)} accept"`],
  deny: (traffic) => [`nft "add rule ${chain} iif != lo ${nftMatch(traffic)} drop"`],
});

const syntaxOf = (firewall: HostFirewall): Syntax =>
  firewall.kind === "nftables"
    ? nftSyntax(firewall.family, `${firewall.family} ${firewall.table} ${firewall.chain}`)
    : { ufw: ufwSyntax, firewalld: firewalldSyntax, iptables: iptablesSyntax }[firewall.kind];

/** Returns the lines of a shell script. A source that is no IP address is left out. */
export function firewallCommands(firewall: HostFirewall, opening: PortOpening): string[] {
  const { tcp = [], udp = [], esp, isExclusive } = opening;
  const { allow, deny, last } = syntaxOf(firewall);
  const withPorts = [
    { protocol: "tcp", ports: tcp },
    { protocol: "udp", ports: udp },
  ].filter(({ ports }) => ports.length > 0);
  const all = [...withPorts, ...(esp ? [{ protocol: "esp", ports: [] }] : [])];
  const sudo = (command: string) => `sudo ${command}`;
  const admissions = [false, true].flatMap((isIpv6) => {
    const sources = opening.sources
      .flatMap((source) => canonicalIp(source) ?? [])
      .filter((source) => source.includes(":") === isIpv6);
    const commandsFor = (source: string) => all.flatMap((traffic) => allow(traffic, source, isIpv6)).map(sudo);
    if (opening.isForAll && !isIpv6) return commandsFor("0.0.0.0/0");
    if (sources.length < 2) return sources.flatMap(commandsFor);
    const body = commandsFor("$host").map((command) => `  ${command}`);
    return body.length > 0 ? [`for host in ${sources.join(" ")}; do`, ...body, "done"] : [];
  });
  return [...admissions, ...[...(isExclusive ? withPorts.flatMap(deny) : []), ...(last ? [last] : [])].map(sudo)];
}

/** What the user must know besides the commands. */
export const firewallCaveats: Readonly<Record<HostFirewall["kind"], string>> = {
  ufw: "",
  firewalld: "Add --zone if the interface is not in the default zone.",
  iptables: "To keep the rules after a reboot, also add them to the host's file, such as /etc/iptables/rules.v4.",
  nftables: "To keep the rules after a reboot, also add them to the host's file, such as /etc/nftables.conf.",
};

/** The commands as a sentence, for the remedy of a finding. It is empty if there are none. */
export function firewallRemedy(firewalls: readonly HostFirewall[], opening: PortOpening): string {
  const sentences = firewalls.flatMap((firewall) => {
    const lines = firewallCommands(firewall, opening).map((line) => line.trim());
    const script = lines.join("; ").replaceAll("; do; ", "; do ");
    return script ? `With ${firewall.kind}, run \`${script}\`. ${firewallCaveats[firewall.kind]}`.trim() : [];
  });
  return sentences.join(" ");
}
