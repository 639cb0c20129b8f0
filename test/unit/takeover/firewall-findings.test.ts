/** The firewall rules for which a takeover needs consent. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inputOfIptables } from "../../../src/network/host-rules/input/from-iptables.ts";
import { parseFilter } from "../../../src/network/host-rules/iptables-rules.ts";
import { type FirewallFacts, firewallFindings } from "../../../src/takeover/firewall-findings.ts";

const JUMP = "-A FORWARD -j DOCKER-USER\n";
const saved = (rule: string) => `*filter
:FORWARD DROP [0:0]
:DOCKER - [0:0]
:DOCKER-USER - [0:0]
${JUMP}-A FORWARD -o docker0 -j DOCKER
-A DOCKER ! -i docker0 -o docker0 -j DROP
${rule}
COMMIT
*nat
-A DOCKER ! -i docker0 -p tcp -m tcp --dport 9000 -j DNAT --to-destination 172.17.0.2:80
-A DOCKER -d 127.0.0.1/32 ! -i docker0 -p tcp -m tcp --dport 9001 -j DNAT --to-destination 172.17.0.2:80
-A DOCKER-INGRESS -p udp -m udp --dport 53 -j DNAT --to-destination 172.18.0.2:53
COMMIT
`;
const bridges = [
  { device: "docker0", address: "172.17.0.0/16" },
  { device: "docker_gwbridge", address: "172.18.0.0/16" },
];
const found = (ip: string, more: Partial<FirewallFacts> = {}) =>
  firewallFindings({ saved: { ip, ip6: "" }, atBoot: {}, input: [], bridges, uplinks: [], ...more })
    .map(({ verdict, object, problem }) => `${verdict} ${object}: ${problem}`)
    .join("\n");
const restricted = saved("-A DOCKER-USER -i eth0 -o docker_gwbridge -j DROP");

test("rules that keep their effect need no consent", () => {
  assert.equal(found(restricted, { atBoot: { "rules.v4": `${JUMP}-A DOCKER-USER -j DROP\n` } }), "");
  assert.equal(found(""), "");
  assert.equal(found(saved("-A FORWARD -j REJECT --reject-with icmp-host-prohibited")), "");
});

test("rules whose effect changes need consent, and are named with their ports", () => {
  assert.match(
    found(saved("-A FORWARD -i eth0 -j DROP")),
    /^confirm firewall: .*-i eth0 -j DROP.* ports 9000\/tcp, 53\/udp;/,
  );
  const withInput = (rule: string) => ({
    uplinks: ["eth0"],
    saved: { ip: restricted, ip6: `*filter\n:INPUT DROP\n-A INPUT ${rule} -j ACCEPT\nCOMMIT\n` },
  });
  assert.match(found(restricted, withInput("-p udp -m udp --dport 53")), /^confirm firewall: .*IPv6$/);
  assert.equal(found(restricted, withInput("-p tcp -m tcp --dport 22")), "");
  assert.match(found(restricted, { uplinks: ["eth0"] }), /^confirm firewall: .*docker_gwbridge.* port 53\/udp .*IPv6$/);
  assert.match(found(restricted.replace(JUMP, "")), /^confirm DOCKER-USER: .*docker_gwbridge -j DROP` takes effect/);
  assert.match(found(restricted, { atBoot: { "rules.v4": restricted } }), /^confirm rules.v4: .*--dport 9000/);
});

test("the ports that the input rules will restrict need consent", () => {
  const withInput = (...rules: string[]) => {
    const text = `*filter\n:INPUT DROP\n${rules.map((rule) => `-A INPUT ${rule}\n`).join("")}COMMIT\n`;
    return found(saved(""), { input: [inputOfIptables("ip filter", 4, parseFilter(text))] });
  };
  assert.equal(withInput("-p tcp -m tcp --dport 9000 -j ACCEPT", "-p tcp -m tcp --dport 9001 -j DROP"), "");
  assert.match(
    withInput("-s 192.0.2.1/32 -p tcp -m tcp --dport 9000 -j ACCEPT", "-p udp -m udp --dport 53 -j DROP"),
    /^confirm firewall: .* port 9000\/tcp, .* INPUT has the policy drop\nconfirm firewall: .* port 53\/udp, .*--dport 53 -j DROP`$/,
  );
});

test("the ports of Docker's nftables backend are judged too", () => {
  const nftables = `table ip docker-bridges {
	chain nat-prerouting-and-output {
		iifname != "docker0" tcp dport 9000 counter dnat to 172.17.0.2:80 comment "DNAT"
		iifname != "docker0" ip daddr 127.0.0.1 tcp dport 9001 counter dnat to 172.17.0.2:80 comment "DNAT"
		ip daddr 192.0.2.7 udp dport 53 counter packets 0 bytes 0 dnat to 172.18.0.2:53 comment "DNAT"
	}
}`;
  const rules = ["tcp -m tcp --dport 9000:9001", "udp -m udp --dport 53"].map((to) => `-A INPUT -p ${to} -j DROP\n`);
  const input = [inputOfIptables("ip filter", 4, parseFilter(`*filter\n:INPUT ACCEPT\n${rules.join("")}COMMIT\n`))];
  assert.equal(found("", { nftables }), "");
  assert.match(found("", { nftables, input }), /^confirm firewall: .* port 9000\/tcp, which.*\n.* port 53\/udp, .*$/);
  assert.match(found("", { atBoot: { "nftables.conf": nftables } }), /^confirm nftables.conf: .*dport 9000/);
});
