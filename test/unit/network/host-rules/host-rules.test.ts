/** Which path the host's firewall rules give a mesh port, and which differences from Docker are reported. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { firewallDifferences, type ForwardedPort } from "../../../../src/network/host-rules/differences.ts";
import { parseWithJump, pathChooser } from "../../../../src/network/host-rules/mesh-path.ts";
import { forwardRulesIn } from "../../../../src/network/host-rules/nft-rules.ts";
import { type HostRules, noHostRules } from "../../../../src/network/host-rules/types.ts";

const ends = {
  bridge: { device: "docker_gwbridge", address: "172.18.0.2" },
  veth: { device: "veth-ingress", address: "10.0.0.0/24" },
};
const full = (rule: string) => (rule.startsWith("-A ") ? rule : `-A DOCKER-USER ${rule}`);

function iptables(rules: readonly string[], family: "ip" | "ip6" = "ip"): HostRules {
  const chains = [":INPUT ACCEPT", ":FORWARD DROP", ":DOCKER-USER -", ":own -"];
  const saved = ["*filter", ...chains, ...rules.map(full), "COMMIT", ""].join("\n");
  return { ...noHostRules, filters: [{ family, ...parseWithJump(saved) }] };
}

const nftables = (table: string, rule: string, hook = "forward") =>
  forwardRulesIn(
    `table ${table} {\n\tchain a {\n\t\ttype filter hook ${hook} priority 0; policy accept;\n\t\tjump b\n\t}\n\n\tchain b {\n\t\t${rule}\n\t}\n}\n`,
  );

const choice = (rules: HostRules) => pathChooser(rules, ends)("tcp", 8080);
const ESTABLISHED = "-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN";
const ranges = ["10.0.0.0/8", "172.16.0.0/12"];

test("a port keeps the short path if the rules treat both paths alike", () => {
  for (const rules of [
    ["! -s 192.0.2.0/24 -i eth0 -j DROP"],
    ["-o docker0 -j DROP"],
    ["-o docker_gwbridge -p udp -j DROP", "-o docker_gwbridge -p tcp -m multiport --dports 80,8081:9000 -j DROP"],
    ["-o docker_gwbridge -j LOG", "-o docker_gwbridge -j RETURN"],
    ["-j RETURN", "-o docker_gwbridge -j DROP"],
    ["-o docker_gwbridge -j DROP", "-o veth-ingress -j DROP"],
    ['-m comment --comment "-o docker_gwbridge \\" -j" -j DROP'],
    [ESTABLISHED, "-m set --match-set banned src -j DROP", "-i docker_gwbridge -d 192.0.2.1/32 -j DROP"],
    [...ranges.map((one) => `-s ${one} -j RETURN`), ...ranges.map((one) => `-d ${one} -j own`), "-A own -j DROP"],
    ["-A FORWARD -o docker_gwbridge -j DROP"],
  ]) {
    assert.equal(choice(iptables(rules)), undefined, rules.join("\n"));
  }
});

test("a port takes Docker's path for a rule that distinguishes the paths, and the rule is named", () => {
  for (const rules of [
    ["-i eth0 -o docker_gwbridge -j DROP"],
    ["! -o docker+ -j RETURN", "-j DROP"],
    ["-d 172.18.0.2/32 -p tcp -m tcp --dport 8080 -j ACCEPT"],
    ["-d 10.0.0.5/32 -j DROP"],
    ["-s 172.18.0.0/16 -j DROP"],
    ["-o docker_gwbridge -m conntrack --ctstate ESTABLISHED -j DROP"],
    ["-m conntrack --ctreplsrc 172.18.0.2 -j DROP"],
    ["-m set --match-set containers dst -j DROP"],
    ["-m iprange --dst-range 172.18.0.1-172.18.0.9 -j DROP"],
    ["-m devgroup --dst-group 0x1 -j DROP"],
    ["-o docker_gwbridge -m recent --set --name seen --rsource"],
    ["-o docker_gwbridge -g own", "-j DROP"],
    ["-A own -o docker_gwbridge -j DROP", "-j own"],
    ["-A FORWARD -o docker_gwbridge -j DROP", "-A FORWARD -j DOCKER-USER"],
  ]) {
    assert.equal(choice(iptables(rules))?.rule, `\`${full(rules[0] ?? "")}\``);
  }
  const mayReturn = ["-j own", "-A own -s 192.0.2.1/32 -j RETURN", "-A own -j ACCEPT", "-o docker_gwbridge -j DROP"];
  assert.ok(choice(iptables(mayReturn)));
});

test("each port gets its own path", () => {
  const pathOf = pathChooser(iptables(["-o docker_gwbridge -p tcp -m conntrack ! --ctorigdstport 80 -j DROP"]), ends);
  assert.deepEqual([pathOf("tcp", 80), pathOf("tcp", 81), pathOf("udp", 81)].map(Boolean), [false, true, false]);
});

test("nftables rules count if forwarded packets reach them and they can name the bridge", () => {
  const moves = (rule: string, hook?: string) =>
    Boolean(choice({ ...noHostRules, native: nftables("inet filter", rule, hook) }));
  for (const rule of [
    'oifname "docker*" accept',
    "ip daddr 172.16.0.0/12 drop",
    "oifname != @bridges drop",
    "ip daddr 10.0.0.0/8 accept",
    'ip saddr != 10.0.0.0/8 oifname "docker_gwbridge" drop',
  ]) {
    assert.deepEqual([moves(rule), moves(rule, "input")], [true, false], rule);
  }
  for (const rule of [`ip daddr { ${ranges.join(", ")} } drop`, "ip saddr @banned drop", 'drop comment "docker*"']) {
    assert.equal(moves(rule), false, rule);
  }
});

test("rules that were written for the short path keep their meaning", () => {
  const forDocker = "-o docker_gwbridge -s 192.0.2.1/32 -j DROP";
  const keptBy = (rule: string) =>
    choice({ ...iptables([forDocker]), native: nftables("inet operator", rule) })?.keptBy;
  assert.equal(keptBy("ip daddr 10.0.0.0/24 drop"), "`ip daddr 10.0.0.0/24 drop` in table inet operator");
  assert.equal(keptBy("ip saddr != 10.0.0.0/8 tcp dport 8080 drop"), undefined);
  assert.equal(choice(iptables(["-o veth-ingress -j DROP"])), undefined);
  assert.ok(choice(iptables([forDocker, "-A FORWARD -o veth-ingress -j DROP"]))?.keptBy);
  assert.equal(choice(iptables(["-o veth-ingress -p tcp -j DROP", forDocker]))?.rule, `\`${full(forDocker)}\``);
  const twins = ["-o veth-ingress -j ACCEPT", "-o docker_gwbridge -j ACCEPT"];
  assert.equal(choice(iptables([forDocker, ...twins]))?.keptBy, undefined);
  const ours = "-A FORWARD -o veth-ingress -m comment --comment skeind -j ACCEPT";
  assert.equal(choice(iptables([forDocker, ours]))?.keptBy, undefined);
});

const bridges = [
  { device: "docker0", address: "172.17.0.0/16" },
  { device: "br-a", address: "172.19.0.0/16" },
];
const container = { device: "docker0", address: "172.17.0.2", protocol: "tcp", publishedPort: 9000, port: 80 };
const mesh = { ...ends.veth, protocol: "tcp", publishedPort: 8080, port: 8080 };
const reported = (rules: HostRules, ports: ForwardedPort[] = [container, mesh]) =>
  firewallDifferences(rules, ports, bridges)
    .map(({ code, what }) => `${code}: ${what}`)
    .join("\n");

test("a rule that Docker's packets skip is reported with the ports that reach it", () => {
  const late = ["-A FORWARD -j own", "-A own -p tcp -m tcp --dport 80 -j DROP"];
  assert.match(
    reported(iptables(late)),
    /^firewall-stricter: the rule `-A own .*` can block published port 9000\/tcp;.*$/,
  );
  assert.equal(reported(iptables([...late, "-j own"])), "");
  assert.equal(reported(iptables([...late, "-m conntrack --ctstate DNAT -j ACCEPT"])), "");
  assert.equal(reported(iptables(late, "ip6")), "");
  assert.equal(reported(iptables(["-A FORWARD -m conntrack --ctstate INVALID -j DROP"])), "");
  assert.match(reported(iptables(["-A FORWARD -j REJECT"])), /ports 9000\/tcp, 8080\/tcp;.*\n.*outgoing connections/);
  assert.equal(reported(iptables(["-A FORWARD -j REJECT", "-i docker+ -j ACCEPT"]), []), "");
});

test("a mesh port that is restricted only over IPv4 is reported", () => {
  const [ipv4, relayed] = [iptables(["-i eth0 -j DROP"]), [{ ...mesh, isRelayed: true }]];
  const withInput = (port: number) => ({
    ...ipv4,
    filters: [...ipv4.filters, ...iptables([`-A INPUT -p tcp -m tcp --dport ${port} -j DROP`], "ip6").filters],
  });
  assert.match(reported(withInput(22), relayed), /^firewall-ipv6: .*-i eth0 -j DROP` restricts port 8080\/tcp/);
  assert.equal(reported(withInput(8080), relayed), "");
  assert.equal(reported(ipv4), "");
});

test("an ACCEPT between networks and a rule that the mesh escapes are reported", () => {
  assert.match(
    reported(iptables(["-s 172.17.0.3/32 -o br-a -j ACCEPT"])),
    /^firewall-overruled: .* on br-a to docker0$/,
  );
  assert.equal(reported(iptables(["-i eth0 -o br-a -j ACCEPT", "-i br-a -o br-a -j ACCEPT"])), "");
  const kept = { ...mesh, path: { rule: "`one`", keptBy: "`other`" } };
  assert.match(reported(noHostRules, [kept]), /^firewall-bypassed: the rule `one` .* port 8080\/tcp .*`other`/);
});
