/** Firewall rules of the kinds that operators publish for Docker hosts. The uplink is wan0. */

export const clients = {
  public: "198.51.100.2",
  trusted: "198.51.100.3",
  private: "192.168.77.2",
  ipv6: "2001:db8:1::2",
};
/** All lead to port 80. Only `container` has IPv6. */
export const ports = { container: 9000, hostMode: 9001, mesh: 9002, otherMesh: 9003 };
export const GATEWAY_SUBNET = "172.30.0.0/16";
const INGRESS_SBOX = "172.30.0.2";

export interface RuleSet {
  readonly name: string;
  readonly commands: readonly string[];
  /** Removes what flushing DOCKER-USER does not. */
  readonly undo?: string;
  /** The ports that IPv4 clients reach. */
  readonly open: readonly number[];
  /** The clients that reach every port. */
  readonly exempt?: readonly string[];
  /** The mesh ports that Skein sends over docker_gwbridge. */
  readonly bridged?: readonly number[];
}

const user = (...rules: string[]) => rules.map((rule) => `iptables -w -A DOCKER-USER ${rule}`);
const ESTABLISHED = "-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN";
const all = Object.values(ports);
const mesh = [ports.mesh, ports.otherMesh];

export const iptablesRuleSets: readonly RuleSet[] = [
  { name: "no rules", commands: [], open: all },
  {
    name: "only one address",
    commands: user(`-i wan0 ! -s ${clients.trusted} -j DROP`),
    open: [],
    exempt: [clients.trusted],
  },
  {
    name: "a list of published ports",
    commands: user(
      ESTABLISHED,
      "-i wan0 -p tcp -m conntrack --ctorigdstport 9001:9002 --ctdir ORIGINAL -j ACCEPT",
      "-i wan0 -j REJECT",
    ),
    open: [9001, 9002],
  },
  { name: "the port after DNAT", commands: user("-i wan0 -p tcp -m multiport --dports 80,9003 -j DROP"), open: [9002] },
  {
    name: "a ban in a chain of its own, as fail2ban has",
    commands: ["iptables -w -N f2b", `iptables -w -A f2b -s ${clients.public} -j REJECT`, ...user("-p tcp -j f2b")],
    undo: "iptables -w -F f2b; iptables -w -X f2b",
    open: [],
    exempt: [clients.trusted, clients.private],
  },
  {
    name: "new connections to docker_gwbridge",
    commands: user("-i wan0 -o docker_gwbridge -m conntrack --ctstate NEW -j DROP"),
    open: [9000],
    bridged: mesh,
  },
  {
    name: "only one port of ingress_sbox",
    commands: user(ESTABLISHED, `-d ${INGRESS_SBOX} -p tcp --dport 9002 -j RETURN`, "-i wan0 -j DROP"),
    open: [9002],
    bridged: [9002],
  },
  {
    name: "Docker's subnets only from the LAN",
    commands: user("-i wan0 ! -s 192.168.0.0/16 -d 172.16.0.0/12 -j DROP"),
    open: [],
    exempt: [clients.private],
    bridged: mesh,
  },
  {
    name: "replies only from Docker's bridges",
    commands: user("-i wan0 -j RETURN", "-i docker+ -j RETURN", "-j DROP"),
    open: [9001, ...mesh],
    bridged: mesh,
  },
  {
    name: "nothing to a LAN that includes the ingress subnet",
    commands: user("-d 10.0.0.0/8 -j DROP"),
    open: all,
    bridged: mesh,
  },
  { name: "IPv6", commands: ["ip6tables -w -A DOCKER-USER -i wan0 -j DROP"], open: all },
  {
    name: "iptables-restore with a DROP policy",
    commands: [
      String.raw`printf '*filter\n:FORWARD DROP [0:0]\n:DOCKER-USER - [0:0]\n-A DOCKER-USER -p tcp --dport 9002 -j DROP\nCOMMIT\n' | iptables-restore -w -n`,
    ],
    open: [9000, 9001, 9003],
  },
  {
    name: "a rule at the top of FORWARD",
    commands: ["iptables -w -I FORWARD -i wan0 -o docker_gwbridge -p tcp --dport 9003 -j DROP"],
    undo: "iptables -w -D FORWARD 1",
    open: [9000, 9001, 9002],
    bridged: [9003],
  },
  {
    name: "an nftables firewall that forwards only for docker_gwbridge",
    commands: [
      "nft 'table inet own { chain forward { type filter hook forward priority 0; policy drop; ct state established accept; oifname docker_gwbridge accept; }; }'",
    ],
    undo: "nft delete table inet own",
    open: [9001, ...mesh],
    bridged: mesh,
  },
];

const privateRanges = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"];
/** Lets ufw's `route` rules decide, and otherwise admits only private clients. */
const afterRules = [
  "*filter",
  ":ufw-user-forward - [0:0]",
  ":DOCKER-USER - [0:0]",
  "-A DOCKER-USER -j ufw-user-forward",
  ...privateRanges.map((range) => `-A DOCKER-USER -s ${range} -j RETURN`),
  ...privateRanges.map((range) => `-A DOCKER-USER -d ${range} -p tcp --syn -j DROP`),
  "COMMIT",
];

/** Each builds on the previous one. */
export const ufwRuleSets: readonly RuleSet[] = [
  {
    name: "ufw's default denial, and a range too wide to name a port",
    commands: ["ufw deny 8900:9003/tcp", "ufw --force enable"],
    open: all,
  },
  {
    name: "ufw with DOCKER-USER in after.rules",
    commands: [`echo '${afterRules.join("\n")}' >>$UFW/etc/ufw/after.rules`, "ufw reload"],
    open: [],
    exempt: [clients.private],
  },
  {
    name: "ufw route allow for a port",
    commands: ["ufw route allow proto tcp to any port 80"],
    open: [9000, 9001],
    exempt: [clients.private],
  },
  {
    name: "ufw route allow for ingress_sbox, and a reload",
    commands: [`ufw route allow proto tcp to ${INGRESS_SBOX} port 9003`, "ufw reload"],
    open: [9000, 9001, 9003],
    exempt: [clients.private],
    bridged: [9003],
  },
];
