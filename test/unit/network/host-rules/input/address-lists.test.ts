/** Long lists of rules about single clients become sets, with the same verdicts. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inputOfIptables } from "../../../../../src/network/host-rules/input/from-iptables.ts";
import { inputOfNft } from "../../../../../src/network/host-rules/input/from-nft.ts";
import type { InputTable } from "../../../../../src/network/host-rules/input/types.ts";
import { parseFilter } from "../../../../../src/network/host-rules/iptables-rules.ts";

const many = (rule: (n: number) => string | string[]) => Array.from({ length: 40 }, (_, n) => rule(n)).flat();
const iptables = (...rules: string[]) =>
  inputOfIptables(
    "ip filter",
    4,
    parseFilter(`*filter\n:INPUT ACCEPT\n${rules.map((rule) => `-A INPUT ${rule}\n`).join("")}COMMIT\n`),
  );
/** Shows each set as its size. */
const shown = ({ chains, sets }: InputTable) =>
  (chains.get("INPUT") ?? []).map(
    ({ match, verdict }) =>
      `${match.replace(/@(\S+)/, (_, name) => `<${sets.get(name)?.elements.length}>`)} ${verdict}`,
  );

test("a list is folded only between rules with another verdict", () => {
  const bans = many((n) => `-s 10.0.0.${n}/32 -j DROP`);
  const table = iptables(...bans, "-s 10.0.0.0/8 -j ACCEPT", ...bans, ...bans, "-s 10.1.0.0/16 -j DROP");
  assert.deepEqual(shown(table), [
    "ip saddr <40> drop",
    "ip saddr 10.0.0.0/8 accept",
    "ip saddr <40> drop",
    "ip saddr 10.1.0.0/16 drop",
  ]);
  assert.equal(table.sets.size, 2);
  assert.equal(table.chains.get("INPUT")?.[0]?.text, "-s ADDRESS -j DROP");
});

test("other conditions stay, and overlapping subnets are merged", () => {
  const rules = many((n) => ["tcp", "udp"].map((protocol) => `-s 10.${n}.0.0/16 -p ${protocol} --dport 53 -j DROP`));
  assert.deepEqual(shown(iptables(...rules, "-s 10.0.0.0/15 -p tcp --dport 53 -j DROP")), [
    "ip saddr <39> meta l4proto tcp th dport 53 drop",
    "ip saddr <40> meta l4proto udp th dport 53 drop",
  ]);
});

test("negations, limits and conditions that cannot be copied are not folded", () => {
  for (const rule of ["! -s 10.0.0.N/32", "-s 10.0.0.N/32 -m limit --limit 1/sec", "-s 10.0.0.N/32 -m time --utc"])
    assert.equal(shown(iptables(...many((n) => `${rule.replace("N", `${n}`)} -j DROP`))).length, 40, rule);
});

test("the rules of nftables are folded too", () => {
  const rules = many((n) => `\t\ttcp dport 80 ip6 saddr 2001:db8::${n} counter drop\n`).join("");
  const listing = `table inet t {\n\tchain INPUT {\n\t\ttype filter hook input priority 0; policy accept;\n${rules}\t}\n}\n`;
  assert.deepEqual(shown(inputOfNft("inet t", listing)), ["tcp dport 80 ip6 saddr <40> drop"]);
});

test("a run of 100,000 bans is parsed as one rule, and loses no address", () => {
  const bans = Array.from({ length: 100_000 }, (_, n) => `10.${n >> 16}.${(n >> 8) & 255}.${n & 255}`);
  const lines = bans.map((address) => `-A INPUT -s ${address}/32 -j REJECT\n`).join("");
  const table = parseFilter(
    `*filter\n:INPUT ACCEPT\n${lines}-A INPUT -s 10.9.9.9/32 -j REJECT --reject-with tcp-reset\nCOMMIT\n`,
  );
  assert.equal(table.chains.get("INPUT")?.length, 2);
  assert.deepEqual(
    [...inputOfIptables("ip filter", 4, table).sets.values()].map(({ elements }) => elements),
    [bans],
  );
  const subnets = many((n) => `-A INPUT -s 2001:${n + 1}::/32 -j DROP\n`).join("");
  assert.equal(parseFilter(`*filter\n:INPUT ACCEPT\n${subnets}COMMIT\n`).chains.get("INPUT")?.length, 40);
});
