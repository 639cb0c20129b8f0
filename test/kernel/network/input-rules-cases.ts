/** Input rules as operators write them, and the clients that they keep from a port that is published for TCP and UDP. */

export const PORT = 5353;
export const clients = {
  friend: "192.0.2.7",
  stranger: "192.0.2.200",
  friend6: "2001:db8::7",
  stranger6: "2001:db8::1:200",
};

export interface InputCase {
  readonly name: string;
  readonly commands: string;
  readonly closed: readonly string[];
  /** Whether a process on the host gets other verdicts, even for the protocols in `closed`. */
  readonly differs?: boolean;
  readonly problem?: RegExp;
}

const { friend, stranger, friend6, stranger6 } = clients;
const lines = (protocol: string, names: string, how = "dropped") =>
  names.split(" ").map((name) => `${protocol} ${name} ${how}`);
const EVERYONE = "friend stranger friend6 stranger6";
const TCP = `-p tcp --dport ${PORT}`;
const ESTABLISHED = "-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT";

const ufwCases: InputCase[] = [
  {
    name: "ufw deny closes both protocols and families",
    commands: `ufw deny ${PORT}`,
    closed: [...lines("tcp", EVERYONE), ...lines("udp", EVERYONE)],
  },
  {
    name: "ufw allow from admits only those clients",
    commands: `ufw default reject incoming
      ufw allow proto tcp from ${friend} to any port ${PORT}; ufw allow proto tcp from ${friend6} to any port 80,${PORT}`,
    closed: lines("tcp", "stranger stranger6", "rejected"),
  },
  {
    name: "ufw's default and its rule for mDNS close no port, and a ban closes it only to that client",
    commands: `ufw allow 22; ufw limit ${PORT}/tcp; ufw deny from ${friend6}; ufw insert 1 deny from ${stranger} to any port ${PORT}`,
    closed: ["tcp stranger dropped", "udp stranger dropped"],
    differs: true,
  },
];

function iptablesCases(variant: string): InputCase[] {
  const rules = (...all: string[]) =>
    all
      .map((rule) => (rule.startsWith("6 ") ? `ip6tables-${variant} ${rule.slice(2)}` : `iptables-${variant} ${rule}`))
      .join("\n");
  return [
    {
      name: "a rule names one protocol and one family",
      commands: rules(`-A INPUT -i eth+ ${TCP} -j DROP`, `6 -A INPUT -p udp --dport ${PORT} ! -s ${friend6} -j REJECT`),
      closed: [...lines("tcp", "friend stranger"), "udp stranger6 rejected"],
    },
    {
      name: "the whole chain judges a named port, in order",
      commands: rules(
        "-N bans",
        `-A bans -s ${stranger} -j REJECT --reject-with tcp-reset -p tcp`,
        "-A bans -j RETURN",
        `-A INPUT ${ESTABLISHED}`,
        "-A INPUT -p tcp ! --syn -m state --state NEW -j DROP",
        "-A INPUT -j bans",
        `-A INPUT -m state --state NEW -p tcp -m multiport --dports 22,${PORT - 99}:${PORT} -m comment --comment 'a "b"' -j ACCEPT`,
        "-P INPUT DROP",
      ),
      closed: ["tcp stranger rejected"],
    },
    {
      name: "a jump, a wide range, a negation, a source port and an unused chain name no port",
      commands: rules(
        "-N f2b",
        "-N unused",
        `-A unused ${TCP} -j DROP`,
        `-A f2b -s ${stranger} -j REJECT`,
        `-A INPUT ${TCP} -j f2b`,
        `-A INPUT -p tcp --dport ${PORT - 100}:${PORT} -j DROP`,
        "-A INPUT -p udp ! --dport 22 -j DROP",
        `-A INPUT -p udp --sport ${PORT} -j DROP`,
      ),
      closed: [],
      differs: true,
    },
    ...["-A office -j DROP", "-P INPUT DROP"].map((denial) => ({
      name: `an allow-list behind a jump is reported: ${denial}`,
      commands: rules("-N office", `-A office -s ${friend} -j ACCEPT`, `-A INPUT ${TCP} -j office`, denial),
      closed: [],
      differs: true,
      problem: /^the rule `.*-j office` in chain INPUT .* is a jump, .* published port 5353\/tcp stays open [^\n]*\n$/,
    })),
    {
      name: "an allow-list behind a jump applies once it names the port",
      commands: rules(
        "-N office",
        `-A office -s ${friend} -j ACCEPT`,
        `-A office ${TCP} -j DROP`,
        `-A INPUT ${TCP} -j office`,
      ),
      closed: ["tcp stranger dropped"],
    },
    {
      name: "a final rejection is a default denial",
      commands: rules(
        `-A INPUT -s ${stranger} ${TCP} -j DROP`,
        `-A INPUT -m iprange --src-range 192.0.2.5-192.0.2.9 -p udp --dport ${PORT} -j ACCEPT`,
        "-A INPUT -i eth0 -j REJECT --reject-with icmp-host-prohibited",
      ),
      closed: ["tcp stranger dropped", "udp stranger rejected"],
      differs: true,
    },
    {
      name: "an ipset with overlapping subnets",
      commands: `ipset -! create office hash:net; ipset -! add office 192.0.2.0/25; ipset -! add office ${friend}
        ${rules(`-A INPUT ${TCP} -m set ! --match-set office src -j DROP`)}`,
      closed: ["tcp stranger dropped"],
    },
    {
      name: "a rule that nftables refuses is reported, and the others apply",
      commands: rules(`-A INPUT -s 10.0.1.0/255.0.255.0 ${TCP} -j DROP`, `-A INPUT -s ${stranger} ${TCP} -j DROP`),
      closed: ["tcp stranger dropped"],
      problem: /^the rule `-s 10.0.1.0.255.0.255.0 .* published port 5353\/tcp, /,
    },
    {
      name: "a mark that the input chain sets locks out no client, and is reported",
      commands: rules(
        `-A INPUT -s ${friend} -p tcp -j MARK --set-mark 1`,
        `-A INPUT -s ${stranger} -p udp --dport ${PORT} -j DROP`,
        `-A INPUT ${TCP} -m mark --mark 1/1 -j ACCEPT`,
        `-A INPUT ${TCP} -j DROP`,
      ),
      closed: ["udp stranger dropped"],
      differs: true,
      problem: /^the rule `.*--mark 0x1.0x1 -j ACCEPT` .* published port 5353\/tcp, [^\n]*\n$/,
    },
    {
      name: "a match without an equivalent closes nothing, and is reported",
      commands: rules(
        `-A INPUT -s ${friend} ${TCP} -m time --datestop 2001-01-01 -j ACCEPT`,
        `-A INPUT ${TCP} -j DROP`,
      ),
      closed: ["tcp stranger dropped"],
      differs: true,
      problem: /^the rule `.*-m time.*` in chain INPUT .* published port 5353\/tcp, /,
    },
  ].map((inputCase) => ({ ...inputCase, name: `iptables-${variant}: ${inputCase.name}` }));
}

const nft = (text: string) => `nft -f - <<'END'\n${text}\nEND`;
const input = (policy: string, rules: string, name = "input") =>
  `chain ${name} { type filter hook input priority 0; policy ${policy};\n${rules}\n}`;

const nftCases: InputCase[] = [
  {
    name: "nftables: named sets, verdict maps and a policy",
    commands: nft(`table inet filter {
      set ports { type inet_service; flags interval; elements = { 1, 2, 3, 4, 5, 6, 7, 5350-5360 }; }
      set office { type ipv4_addr; flags timeout; counter; elements = { ${friend} timeout 1h comment "a, b }", 10.0.0.1, 10.0.0.2 }; }
      counter seen {}
      chain wan { ip saddr @office tcp dport @ports counter name seen log prefix "no drop " accept comment "a drop"; ip6 saddr ${friend6} accept; }
      ${input("drop", `ct state vmap { established : accept, invalid : drop }\niif lo accept\niif vmap { eth0 : jump wan }`)}
    }`),
    closed: ["tcp stranger dropped"],
    differs: true,
  },
  {
    name: "nftables: concatenations, a named map and an anonymous chain",
    commands: nft(`table inet filter {
      map verdicts { type inet_proto . inet_service : verdict; elements = { udp . ${PORT} : drop, tcp . 22 : accept }; }
      set pairs { typeof ip6 saddr . tcp dport; elements = { ${stranger6} . ${PORT}, ${friend6} . 22 }; }
      ${input(
        "accept",
        `ip saddr 192.0.2.0/24 jump { ip saddr ${friend} accept; tcp dport ${PORT} reject with tcp reset; }
        ip6 saddr . tcp dport @pairs reject
        meta l4proto . th dport vmap @verdicts`,
      )}
    }`),
    closed: [...lines("tcp", "stranger stranger6", "rejected"), ...lines("udp", "stranger friend6 stranger6")],
  },
  {
    name: "nftables: an accept in one table leaves the port to the bans in another",
    commands: `iptables-nft -A INPUT ${TCP} -j ACCEPT\n${nft(`table inet f2b {
      set banned { type ipv4_addr; elements = { ${stranger} }; }
      ${input("accept", "ip saddr @banned drop")}
    }`)}`,
    closed: ["tcp stranger dropped"],
  },
  {
    name: "nftables: zones with goto, as firewalld has them",
    commands: nft(`table inet zones {
      chain allow { meta l4proto { tcp, udp } th dport ${PORT} ip saddr ${friend} ct state { new, untracked } accept
        ip6 saddr ${friend6} meta l4proto { tcp, udp } ct original proto-dst ${PORT} accept; }
      chain public { jump allow; reject with icmpx admin-prohibited; }
      chain zones { iifname "docker0" accept; goto public; }
      ${input("accept", "ct state { established, related } accept\nct status dnat accept\njump zones")}
    }`),
    closed: [...lines("tcp", "stranger stranger6", "rejected"), ...lines("udp", "stranger stranger6", "rejected")],
  },
  {
    name: "nftables: a policy, a wide range and a dormant table close no port",
    commands:
      nft(`table inet filter { ${input("drop", "tcp dport 22 accept\ntcp dport >= 1024 drop\nudp dport 1-9000 drop")}
      }
      table ip off { flags dormant; ${input("accept", `tcp dport ${PORT} drop`)}
      }`),
    closed: [],
    differs: true,
  },
  {
    name: "nftables: a mark from the start of prerouting counts, and so does one for another port",
    commands: nft(`table ip filter {
      chain early { type filter hook prerouting priority mangle; ip saddr ${friend} meta mark set 1; }
      ${input("accept", `tcp dport 22 meta mark set 1\nmeta mark 1 accept\ntcp dport ${PORT} drop`)}
    }`),
    closed: ["tcp stranger dropped"],
  },
  ...Object.entries({
    "the input chain of another table": `iptables-nft -t mangle -A INPUT -s ${friend} -j CONNMARK --set-mark 1`,
    "a late prerouting chain": nft(`table ip filter {
      chain late { type filter hook prerouting priority 0; ip saddr ${friend} jump { ct mark set 1; }; }
    }`),
  }).map(([place, marking]) => ({
    name: `nftables: a mark from ${place} locks out no client, and is reported`,
    commands: `${marking}\n${nft(`table ip filter { ${input("accept", `tcp dport ${PORT} ct mark != 1 drop`)}\n}`)}`,
    closed: [],
    differs: true,
    problem: /^the rule `tcp dport 5353 ct mark != 0x0+1 drop` /,
  })),
  {
    name: "nftables: a rule about sockets is reported, and the others apply",
    commands: nft(`table ip filter {
      ${input("accept", `tcp dport ${PORT} ip saddr ${stranger} drop\nudp dport ${PORT} socket wildcard 1 drop`)}
    }`),
    closed: ["tcp stranger dropped"],
    problem: /^the rule `udp dport 5353 socket wildcard 1 drop` .* 5353\/udp, /,
  },
];

export const inputCases = [...ufwCases, ...iptablesCases("nft"), ...iptablesCases("legacy"), ...nftCases];
