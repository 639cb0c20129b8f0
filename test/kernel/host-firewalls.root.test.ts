/** The firewall advice of `skein hosts add`, for rules that iptables and nft have written in a new network namespace. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { parseSurvey } from "../../src/cli/hosts/facts.ts";
import { FIREWALL_SURVEY, firewallRules } from "../../src/cli/hosts/firewalls.ts";

const run = promisify(execFile);

async function inNewHost(script: string): Promise<string> {
  return (await run("unshare", ["--net", "sh", "-ec", `sudo() { "$@"; }\n${script}`])).stdout;
}

async function adviceFor(rules: string, programs?: string[]): Promise<string> {
  const { firewalls } = parseSurvey(await inNewHost(`${rules}\nset +e\n${FIREWALL_SURVEY}`));
  const host = { name: "a", firewalls: { ...firewalls, ...(programs && { programs }) } };
  return firewallRules([host], [], ["192.0.2.2", "192.0.2.3", "2001:db8::2"], 4789);
}

/** Prints the clients that reach port 2377. They are in a second namespace, which ends with its script. */
const PROBE = `timeout 60 "${process.execPath}" -e 'net.createServer().listen(2377)' & server=$!
trap 'kill $server' EXIT
until ss -Hltn | grep -q 2377; do sleep 0.05; done
unshare --net sh -ec '
  ip link add client up type veth peer name uplink netns $0
  nsenter -t $0 -n sh -ec "ip address add 192.0.2.1/24 dev uplink; ip link set uplink up"
  for client in 192.0.2.3 192.0.2.9; do
    ip address flush dev client; ip address add $client/24 dev client
    ip route get 192.0.2.1 | grep -q "dev client"
    if timeout 3 bash -c "true >/dev/tcp/192.0.2.1/2377" 2>/dev/null; then echo $client; fi
  done' $$`;

const nftChain = (table: string, chain: string, body: string) =>
  `nft 'table ${table} { set bans { type ipv4_addr; }; chain ${chain} { type filter hook input priority 0; ${body}; }; }'`;

const cases: [name: string, firewall: string, rules: string, programs?: string[]][] = [
  ["a final REJECT", "iptables", "iptables -A INPUT -j REJECT --reject-with icmp-host-prohibited", ["ufw", "iptables"]],
  ["a policy of DROP", "iptables", "iptables -P INPUT DROP"],
  ["a table of nftables", "nftables", nftChain("inet mine", "arriving", "policy drop")],
  ["nft's rules under iptables' names", "nftables", nftChain("ip filter", "INPUT", "ct state { new, invalid } drop")],
  ["no rules, and only nft", "nftables", "true", ["nft"]],
];

for (const [name, firewall, rules, programs] of cases)
  test(`the rules for a host with ${name} admit the nodes, and no other client`, async () => {
    const advice = await adviceFor(rules, programs);
    assert.deepEqual(advice.match(/^On .*/gm), [`On a, with ${firewall}:`]);
    assert.equal(await inNewHost([rules, ...(advice.match(/^ .*/gm) ?? []), PROBE].join("\n")), "192.0.2.3\n");
  });

test("ufw and firewalld are recognized by their chains", async () => {
  const ufw = "iptables -N ufw-user-input; iptables -A INPUT -j ufw-user-input; iptables -P INPUT DROP";
  assert.deepEqual((await adviceFor(ufw)).match(/^On .*/gm), ["On a, with ufw:"]);
  const firewalld = nftChain("inet firewalld", "filter_INPUT", "reject");
  assert.deepEqual((await adviceFor(firewalld)).match(/^On .*/gm), ["On a, with firewalld:"]);
});
