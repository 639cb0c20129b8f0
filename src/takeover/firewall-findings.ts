/** Finds the rules of the host's firewall whose effect would change after a takeover. */
import { isLoopback, plainIp } from "../base/net/address.ts";
import { readFileIfAny } from "../base/storage/file.ts";
import { systemClock } from "../base/time/clock.ts";
import { ruleOf } from "../diagnostics/health/evidence.ts";
import { trackedKinds } from "../diagnostics/health/kinds.ts";
import { USER_CHAIN } from "../kernel/netfilter/forward-policy.ts";
import { type PolicyFamily, policyFamilies } from "../kernel/netfilter/iptables.ts";
import { openNft } from "../kernel/netfilter/nft.ts";
import { openRtnl } from "../kernel/rtnl.ts";
import { familyOf } from "../kernel/sockets/inet.ts";
import {
  covers,
  type ForwardedPort,
  firewallDifferences,
  HostRulesReader,
  type InnerEnd,
  type InputTable,
  ipv6Uplinks,
  noHostRules,
  parseWithJump,
  portJudge,
  withoutFinalDenial,
} from "../network/controller.ts";
import { bridgeOf, isDockersRule, savedRules } from "./host/docker-remains.ts";
import type { InspectedNetwork } from "./inventory.ts";
import { confirm } from "./swarm/findings.ts";
import type { TakeoverFinding } from "./swarm/types.ts";

/** What netfilter-persistent, iptables-services and nftables load at boot. */
const bootFiles = [
  "/etc/iptables/rules.v4",
  "/etc/iptables/rules.v6",
  "/etc/sysconfig/iptables",
  "/etc/sysconfig/ip6tables",
  "/etc/nftables.conf",
  "/etc/sysconfig/nftables.conf",
];

export interface FirewallFacts {
  /** The output of `iptables-save` and `ip6tables-save`. */
  readonly saved: Readonly<Record<PolicyFamily, string>>;
  /** The listing of the tables in which Docker's nftables backend publishes ports. */
  readonly nftables?: string;
  /** The rules that are loaded at boot, by file. */
  readonly atBoot: Readonly<Record<string, string>>;
  readonly input: readonly InputTable[];
  readonly bridges: readonly InnerEnd[];
  /** The devices on which IPv6 clients arrive. */
  readonly uplinks: readonly string[];
}

export async function readFirewallFacts(networks: readonly InspectedNetwork[]): Promise<FirewallFacts> {
  using nft = openNft();
  const { input = [] } = await new HostRulesReader(nft, systemClock).read();
  const tables = await Promise.all(policyFamilies.map((family) => nft.textAsync(`table ${family} docker-bridges`)));
  using rtnl = openRtnl();
  const bridges = networks
    .filter(({ Driver }) => Driver === "bridge")
    .flatMap((network) =>
      (network.IPAM?.Config ?? []).map(({ Subnet }) => ({ device: bridgeOf(network), address: Subnet })),
    );
  return {
    saved: { ip: savedRules("iptables"), ip6: savedRules("ip6tables") },
    nftables: tables.join("\n"),
    atBoot: Object.fromEntries(bootFiles.map((path) => [path, readFileIfAny(path) ?? ""])),
    input,
    bridges,
    uplinks: ipv6Uplinks(rtnl),
  };
}

const dnatRule =
  /^-A (DOCKER|DOCKER-INGRESS) (?:-d (\S+) )?.*-p (\w+) .*--dport (\d+) -j DNAT --to-destination \[?(\S+?)\]?:(\d+)$/gm;

/**
 * Reads the published ports from Docker's DNAT rules, because a worker's API does not list the routing mesh's ports.
 */
const portsOf = ({ saved, bridges, uplinks }: FirewallFacts): ForwardedPort[] =>
  [...(saved.ip + saved.ip6).matchAll(dnatRule)].flatMap(
    ([, chain, at = "", protocol = "", published, address = "", port]) => {
      if (isLoopback(plainIp(at))) return [];
      const device = bridges.find((bridge) => covers(bridge.address, address) === true)?.device ?? "";
      const isRelayed = uplinks.length > 0 && chain === "DOCKER-INGRESS";
      return { protocol, publishedPort: Number(published), port: Number(port), address, device, isRelayed, uplinks };
    },
  );

const nftDnatRule = /(?:ip6? daddr (\S+) )?(\w+) dport (\d+) .*\bdnat to \[?(\S+?)\]?:\d+ comment "DNAT"/g;

/** With this backend, the host's forward rules already apply as they will under Skein. Only its input rules do not. */
const nftPortsOf = ({ nftables = "" }: FirewallFacts) =>
  [...nftables.matchAll(nftDnatRule)].flatMap(([, at = "", protocol = "", published, address = ""]) =>
    isLoopback(at) ? [] : { protocol, publishedPort: Number(published), address },
  );

/** Lists every port that the host's input rules will restrict. They do not apply to published ports under Docker. */
function restrictedPorts(facts: FirewallFacts): TakeoverFinding[] {
  const judge = portJudge(facts.input);
  const restricted = [...portsOf(facts), ...nftPortsOf(facts)].flatMap(({ protocol, publishedPort: port, address }) =>
    judge({ family: familyOf(address), protocol, port })
      .chains.slice(0, 1)
      .map(({ table, denial }) => ({
        name: `${port}/${protocol}`,
        why: `in table ${table.name}, ${ruleOf({ chain: denial.chain, rule: denial.text })}`,
      })),
  );
  return [...Map.groupBy(restricted, ({ why }) => why)].map(([why, ports]) => {
    const names = [...new Set(ports.map(({ name }) => name))];
    const problem = `the input rules name published ${names.length > 1 ? "ports" : "port"} ${names.join(", ")}, which Docker leaves open and Skein will restrict: ${why}`;
    return confirm("firewall", problem, "allow the clients that need access, or delete the rules that name the port");
  });
}

export function firewallFindings(facts: FirewallFacts): TakeoverFinding[] {
  const devices = facts.bridges.map(({ device }) => device);
  const filters = policyFamilies.map((family) => {
    const kept = facts.saved[family].replace(/^-A (.*)\n/gm, (line, rule) =>
      isDockersRule(rule, devices) ? "" : line,
    );
    return { family, ...withoutFinalDenial(parseWithJump(kept)) };
  });
  const findings = firewallDifferences({ ...noHostRules, filters }, portsOf(facts), facts.bridges).map(
    ({ code, what }) => {
      const remedy = trackedKinds[code].remedy.replace(/^./, (first) => first.toLowerCase()).replace(/\.$/, "");
      return confirm("firewall", what, remedy);
    },
  );
  findings.push(...restrictedPorts(facts));
  for (const { family, chains } of filters) {
    const rule = chains.get(USER_CHAIN)?.find(({ target }) => target !== "RETURN");
    if (!rule || facts.saved[family].includes(` -j ${USER_CHAIN}\n`)) continue;
    const problem = `nothing jumps to this chain of ${family}tables now, but Skein will, so \`${rule.text}\` takes effect for every port`;
    findings.push(confirm(USER_CHAIN, problem, "remove the rules that should not apply"));
  }
  for (const [path, text] of Object.entries(facts.atBoot)) {
    const rule = text.match(dnatRule)?.[0] ?? text.match(nftDnatRule)?.[0] ?? /^-A DOCKER .*-j DROP$/m.exec(text)?.[0];
    if (!rule) continue;
    const problem = `it loads Docker's own rules at boot, such as \`${rule}\`; Docker replaces them when it starts, but Skein does not`;
    findings.push(confirm(path, problem, "save the rules again after the takeover"));
  }
  return findings;
}
