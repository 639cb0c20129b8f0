import assert from "node:assert/strict";
import { test } from "node:test";
import { firewallCommands, firewallRemedy, hostFirewalls } from "../../../../src/base/net/firewall-advice.ts";

/** A chain that filters input ends with "!". */
const firewallsOf = (...chains: string[]) =>
  hostFirewalls(
    chains.map((text) => {
      const [family = "", table = "", name = "", mark] = text.split(" ");
      return { family, table, name, filtersInput: mark === "!" };
    }),
  );

test("a host's chains show its firewalls, and a front end stands for the rules that it writes", () => {
  for (const [chains, expected] of [
    [["ip filter INPUT !", "ip filter ufw-user-input"], "ufw"],
    [["inet firewalld filter_INPUT !"], "firewalld"],
    [["ip filter INPUT !", "ip filter INPUT_ZONES"], "firewalld"],
    [["ip filter INPUT !", "ip6 filter INPUT !", "ip mangle INPUT !"], "iptables"],
    [["inet filter input !", "ip filter INPUT"], "nftables"],
    [["inet mine in !", "ip filter INPUT !"], "iptables,nftables"],
    [
      [
        "inet skein-vxlan input !",
        "inet operator input !",
        "bridge filter input !",
        "inet a;b input !",
        "ip filter FORWARD",
      ],
      "",
    ],
  ] as const)
    assert.equal(
      firewallsOf(...chains)
        .map(({ kind }) => kind)
        .join(),
      expected,
      chains.join(),
    );
});

test("each firewall gets its own commands, which precede a final rejection", () => {
  const opening = { udp: [4789], sources: ["192.0.2.1", "$(reboot)"] };
  const firewalls = firewallsOf("ip filter INPUT !", "inet firewalld filter_INPUT !", "inet mine in !");
  assert.deepEqual(
    [{ kind: "ufw" } as const, ...firewalls].flatMap((firewall) => firewallCommands(firewall, opening)),
    [
      "sudo ufw prepend allow proto udp from 192.0.2.1 to any port 4789",
      'sudo firewall-cmd --permanent --add-rich-rule="rule priority=-2 family=ipv4 source address=192.0.2.1 port port=4789 protocol=udp accept"',
      "sudo firewall-cmd --reload",
      "sudo iptables -I INPUT -s 192.0.2.1 -p udp -m multiport --dports 4789 -j ACCEPT",
      'sudo nft "insert rule inet mine in ip saddr 192.0.2.1 udp dport { 4789 } accept"',
    ],
  );
});

test("a remedy is one line, with each address in a rule of its family", () => {
  const opening = { esp: true, sources: ["2001:db8::1", "192.0.2.1", "192.0.2.2"] };
  assert.match(
    firewallRemedy([{ kind: "iptables" }], opening),
    /^With iptables, run `for host in 192.0.2.1 192.0.2.2; do sudo iptables -I INPUT -s \$host -p esp -j ACCEPT; done; sudo ip6tables -I INPUT -s 2001:db8::1 -p esp -j ACCEPT`\. .*reboot/,
  );
  assert.doesNotMatch(firewallRemedy(firewallsOf("ip6 mine in !"), opening), /192|for host/);
  assert.equal(firewallRemedy([], opening), "");
});
