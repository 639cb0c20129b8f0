/** Which input rules certainly restrict port 443 over IPv6. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { parseFilter } from "../../../../src/network/host-rules/iptables-rules.ts";
import { restrictsIpv6 } from "../../../../src/network/host-rules/ipv6-input.ts";
import { noHostRules } from "../../../../src/network/host-rules/types.ts";

const packet = { protocol: "tcp", port: 443, uplink: "eth0" };

/** A case is the policy and the rules of the base chain, and after "|" those of the chain `own`. */
function parseCase(text: string) {
  const [[policy = "", ...base] = [], own = []] = text.split(" | ").map((chain) => chain.split("; "));
  return { policy, base, own };
}

function iptablesRestricts(text: string): boolean {
  const { policy, base, own } = parseCase(text);
  const rules = [...base.map((rule) => `-A INPUT ${rule}`), ...own.map((rule) => `-A own ${rule}`)];
  const table = parseFilter(["*filter", `:INPUT ${policy}`, ":own -", ...rules, "COMMIT"].join("\n"));
  return restrictsIpv6({ ...noHostRules, filters: [{ family: "ip6", ...table }] }, packet);
}

function nftablesRestricts(text: string): boolean {
  const { policy, base, own } = parseCase(text);
  const chains = [
    { table: "inet filter", name: "input", hook: "input", policy, rules: base },
    { table: "inet filter", name: "own", hook: undefined, policy: undefined, rules: own },
  ];
  return restrictsIpv6({ ...noHostRules, ipv6Tables: [chains] }, packet);
}

test("ip6tables restricts a port if it drops every client that it does not list", () => {
  for (const text of [
    "DROP; -i lo -j ACCEPT; -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT; -p ipv6-icmp -j ACCEPT",
    "DROP; -j own | -p tcp -m tcp --dport 22 -j ACCEPT; -p udp -m udp --dport 443 -j ACCEPT; -i wg0 -j ACCEPT",
    "DROP; -s 2001:db8::/32 -j ACCEPT; -s fe80::/10 -j ACCEPT; -m set --match-set office src -j ACCEPT",
    "ACCEPT; ! -s 2001:db8::7/128 -i eth0 -p tcp -m multiport --dports 80,400:500 -j DROP",
    "ACCEPT; -j own; -j ACCEPT | -j LOG; -j REJECT --reject-with icmp6-port-unreachable",
  ]) {
    assert.equal(iptablesRestricts(text), true, text);
  }
});

test("an allowed port, a blocklist, a rate limit and an unknown match of ip6tables leave a port open", () => {
  for (const text of [
    "DROP; -j own | -p tcp -m tcp --dport 443 -j ACCEPT",
    "DROP; -s 2000::/3 -j ACCEPT",
    "DROP; -s 2a00::/12 -j ACCEPT",
    "DROP; ! -s 2001:db8::/32 -j ACCEPT",
    "DROP; -m geoip --source-country DE -j ACCEPT",
    "DROP; -j NFQUEUE --queue-num 1",
    "ACCEPT; -m set --match-set banned src -j DROP; -s 2001:db8::/32 -j DROP",
    "ACCEPT; -m connlimit --connlimit-above 9 -j DROP; -i eth1 -j DROP; -d 2001:db8::1/128 -j DROP",
    "ACCEPT; -m conntrack --ctstate DNAT -j DROP",
    "ACCEPT; -j own | -m limit --limit 9/sec -j RETURN; -j DROP",
    "ACCEPT; -g own; -j DROP",
  ]) {
    assert.equal(iptablesRestricts(text), false, text);
  }
});

test("nftables restricts a port if it drops every client that it does not list", () => {
  for (const text of [
    'drop; iif "lo" accept; ct state established,related accept; tcp dport { 22, 80 } counter accept comment "443"',
    "drop; ct state vmap { invalid : drop, established : accept }; icmpv6 type echo-request limit rate 5/second accept",
    "drop; ip6 saddr @office tcp dport 443 accept; ip saddr 0.0.0.0/0 accept; udp dport 443 accept",
    'accept; iifname vmap { "lo" : accept, "eth0" : goto own } | log prefix "no accept "; reject with icmpx admin-prohibited',
    "accept; ip6 saddr != 2001:db8::/32 tcp dport 400-500 counter drop",
  ]) {
    assert.equal(nftablesRestricts(text), true, text);
  }
});

test("an allowed port, a blocklist and an unknown expression of nftables leave a port open", () => {
  for (const text of [
    "drop; jump own | tcp dport { 22, 443 } ct state { new, untracked } accept",
    "drop; tcp dport @open accept",
    "drop; tcp dport > 100 accept",
    "drop; tcp dport vmap @services",
    'drop; iifname . tcp dport { "eth0" . 443 } accept',
    "drop; ct state ! established accept",
    "accept; ip6 saddr @banned drop; ip saddr != 192.0.2.1 drop; meta nfproto ipv4 drop",
    "accept; tcp dport 443 limit rate over 10/second drop",
    "accept; reject with icmp port-unreachable",
  ]) {
    assert.equal(nftablesRestricts(text), false, text);
  }
});
