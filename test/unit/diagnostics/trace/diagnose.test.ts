import assert from "node:assert/strict";
import { test } from "node:test";
import { parseTraceDestination } from "../../../../src/diagnostics/trace/destination.ts";
import { diagnose } from "../../../../src/diagnostics/trace/diagnose.ts";
import type { ObservedHost, ProbedPath } from "../../../../src/diagnostics/trace/path.ts";
import { observedSteps } from "../../../../src/diagnostics/trace/steps.ts";
import { summarizeTrace } from "../../../../src/diagnostics/trace/summary.ts";
import type { CipherReport, WatchReport, RouteCollision, Sighting } from "../../../../src/network/trace/protocol.ts";
import type { KernelAccount, SizeResult } from "../../../../src/network/trace/protocol.ts";

/** A probe from web.1 on alpha to db.1 on beta, and its reply, in the order in which they are seen. */
const journey = [
  ["leaves web", "alpha", "interface", "web", true],
  ["enters the tunnel", "alpha", "tunnel", "net", true],
  ["leaves alpha", "alpha", "wire", "host", true],
  ["reaches beta", "beta", "wire", "host", false],
  ["exits the tunnel", "beta", "tunnel", "net", false],
  ["reaches db", "beta", "interface", "db", false],
  ["is delivered", "beta", "socket", "db", false],
  ["reply leaves db", "beta", "interface", "db", true],
  ["reply enters the tunnel", "beta", "tunnel", "net", true],
  ["reply leaves beta", "beta", "wire", "host", true],
  ["reply reaches alpha", "alpha", "wire", "host", false],
  ["reply exits the tunnel", "alpha", "tunnel", "net", false],
  ["reply reaches web", "alpha", "interface", "web", false],
] as const;
type Stage = (typeof journey)[number][0] | "nothing";

interface Scene extends Partial<Omit<ProbedPath, "result" | "network">> {
  readonly reply?: ProbedPath["result"]["reply"];
  readonly alpha?: Partial<WatchReport>;
  /** null: not observed. */
  readonly beta?: Partial<WatchReport> | null;
  readonly encryption?: "esp" | "wireguard";
  readonly place?: string;
  readonly isRouted?: boolean;
}

function observed(
  last: Stage,
  { reply = "none", alpha, beta, encryption, place = "db", isRouted, ...rest }: Scene = {},
): ProbedPath {
  const seen = journey.slice(0, journey.findIndex(([stage]) => stage === last) + 1);
  const hostOf = (name: string, dataPath: string, more: Partial<WatchReport> | null | undefined): ObservedHost => {
    const sightings = seen
      .filter(([, host, at]) => host === name && !(encryption && at === "wire"))
      .map(([stage, , at, place, outgoing]): Sighting => {
        const kind = !stage.startsWith("reply") ? "request" : reply === "reset" ? "reset" : "accept";
        const tunnelSource = at === "wire" ? "192.0.2.1" : "";
        return {
          index: 0,
          kind,
          at,
          place,
          outgoing,
          tunnelSource,
          source: "10.0.1.9",
          device: "eth0",
          address: "10.0.1.5",
          port: 5432,
        };
      });
    const listeners = { db: [{ address: "0.0.0.0", port: 5432 }] };
    const empty = {
      accounts: {},
      addresses: [dataPath],
      tables: {},
      stalledListeners: {},
      fullTables: {},
      ciphers: [],
      collisions: [],
      unreachable: {},
      strangers: [],
    };
    const report = more === null ? undefined : { ...empty, sightings, listeners, ...more };
    return { name, dataPath, report, whyUnobserved: report ? "" : `${name} runs Docker Engine` };
  };
  return {
    index: 0,
    protocol: "tcp",
    address: "10.0.1.5",
    source: { name: "web.1", place: "web", host: hostOf("alpha", "192.0.2.1", alpha) },
    target: {
      name: "db.1",
      place,
      address: "10.0.1.5",
      port: 5432,
      host: place ? hostOf("beta", "192.0.2.2", beta) : undefined,
    },
    network: isRouted
      ? undefined
      : {
          id: "net",
          name: "shop",
          driver: "overlay",
          internal: false,
          encryption: encryption ?? "none",
          overhead: 50,
        },
    otherNetwork: "",
    tunnelPort: 4789,
    fault: "",
    isSubstitute: false,
    result: { index: 0, source: "10.0.1.9", reply, errno: "", isRoutedByPort: false },
    ...rest,
  };
}

const cipher = (peer: string, more: Partial<CipherReport>) => ({
  ciphers: [{ peer, sent: false, received: false, decrypted: false, hasSendKey: true, wrongKey: false, ...more }],
});
const esp = (alpha: Partial<CipherReport>, beta: Partial<CipherReport> = {}, more: Scene = {}): Scene => ({
  encryption: "esp",
  hostResponds: true,
  alpha: { ...cipher("192.0.2.2", alpha), ...more.alpha },
  beta: { ...cipher("192.0.2.1", beta), ...more.beta },
});
const listening = (...sockets: [string, number][]) => ({
  listeners: { db: sockets.map(([address, port]) => ({ address, port })) },
});
const collision = (more: Partial<RouteCollision>) => ({
  collisions: [
    {
      address: "10.0.1.5",
      network: "shop",
      subnet: "10.0.1.0/24",
      isOverlay: true,
      route: "10.0.0.0/16",
      device: "tun0",
      winner: "network" as const,
      ...more,
    },
  ],
});
const size = (more: Partial<SizeResult>) => ({ mtu: 1450, largest: 1450, sent: 40, lost: 0, tcp: undefined, ...more });
const account = (place: string, more: Partial<KernelAccount>) => ({
  accounts: {
    [place]: {
      isTraced: true,
      drops: [],
      translations: [],
      segments: [],
      routes: {},
      counters: {},
      settings: {},
      ...more,
    },
  },
});
const rule = { table: "inet ufw", chain: "input", rule: "drop", segment: "", source: "", address: "" };
/** A rule that dropped the probe itself, or the tunnel's packets in both directions. */
const dropped = (place: string) => account(place, { drops: [{ ...rule, index: 0 }] });
const tunnelDropped = (peer: string) =>
  account("host", { drops: [{ ...rule, index: -1, source: peer, address: peer }] });
const [atAlpha, atBeta] = [tunnelDropped("192.0.2.2"), tunnelDropped("192.0.2.1")];
const published = { port: 8080, owner: "db", isMesh: true, proxied: false };
const refusal = {
  verdict: "refused",
  label: "skein.policy.5432.from",
  reason: "db allows 5432 from api (skein.policy.5432.from)",
} as const;
const nat = (field: "source" | "destination", to: string) => ({
  translations: [
    { table: "ip nat", chain: "out", rule: "nat", index: 0, isReply: false, field, from: "10.0.1.5:5432", to },
  ],
});
const routed = (gateway: string, others: KernelAccount["routes"][string]["others"] = []) =>
  account("host", {
    routes: { "192.0.2.2": { device: "eth0", gateway, attached: ["eth0"], others, hiddenDefault: undefined } },
  });
const done = "reply reaches web";

const cases: [what: string, last: Stage, scene: Scene, cause: string, sentence: RegExp][] = [
  [
    "foreign DNAT",
    "leaves web",
    { alpha: account("web", nat("destination", "10.9.9.9:81")) },
    "translation",
    /^In web\.1 on alpha, .*ip nat.* to 10\.9\.9\.9:81/,
  ],
  [
    "ordinary masquerading",
    "leaves alpha",
    { hostResponds: true, alpha: account("host", nat("source", "192.0.2.1:5")) },
    "network-firewall",
    /between/,
  ],
  [
    "a gateway to a neighbour",
    "leaves alpha",
    { alpha: routed("192.0.2.9") },
    "route",
    /through eth0 via 192\.0\.2\.9/,
  ],
  [
    "the same, if it carries pings",
    "leaves alpha",
    { hostResponds: true, alpha: routed("192.0.2.9") },
    "network-firewall",
    /between/,
  ],
  [
    "a routing rule that pings may escape",
    "leaves alpha",
    { hostResponds: true, alpha: routed("", [{ device: "eth0", gateway: "192.0.2.9", table: 7 }]) },
    "lost",
    /table 7/,
  ],
  [
    "a collision on a host that was not reached",
    "leaves web",
    { isRouted: true, beta: collision({ address: "10.0.1.9", isOverlay: false }) },
    "lost",
    /last seen in alpha/,
  ],
  [
    "a dropped ACK",
    done,
    { reply: "accept", hasSegments: true, beta: account("db", { drops: [{ ...rule, index: 0, segment: "ack" }] }) },
    "container-filter",
    /drops the ACK/,
  ],
  [
    "data that disappears",
    done,
    { reply: "accept", hasSegments: true, beta: account("db", { segments: [{ index: 0, segment: "ack" }] }) },
    "not-probed",
    /first data was not seen/,
  ],
  [
    "a host that is down",
    "enters the tunnel",
    { alpha: { unreachable: { "192.0.2.2": "192.0.2.2" } } },
    "host-down",
    /^beta \(192\.0\.2\.2\) does not respond to ARP/,
  ],
  [
    "no route for the reply",
    "reply enters the tunnel",
    { beta: { unreachable: { "192.0.2.1": "" } } },
    "no-route",
    /^beta has no route to alpha/,
  ],
  ["a round trip", done, { reply: "accept" }, "", /^web\.1 on alpha reaches db\.1 on beta on port 5432\/tcp\.$/],
  [
    "an output filter in the source",
    "nothing",
    { reply: "unsent", alpha: dropped("web") },
    "container-filter",
    /inside web\.1 on alpha drops outgoing/,
  ],
  [
    "a missing FDB entry",
    "leaves web",
    { fault: "fdb: missing" },
    "overlay-state",
    /shop does not forward the packet on alpha \(fdb: missing\)/,
  ],
  [
    "the source host's firewall",
    "enters the tunnel",
    { alpha: atAlpha },
    "host-firewall",
    /on alpha drops outgoing UDP port 4789 to beta;/,
  ],
  [
    "a firewall between",
    "leaves alpha",
    { hostResponds: true },
    "network-firewall",
    /^UDP port 4789 to 192\.0\.2\.2 is lost between the hosts, although pings pass: packets leave alpha and never reach beta;/,
  ],
  [
    "the same, one way",
    "leaves alpha",
    { hostResponds: true, reversePasses: true },
    "one-way",
    /in this direction only/,
  ],
  [
    "the target host's firewall",
    "reaches beta",
    { beta: atBeta },
    "host-firewall",
    /on beta drops incoming UDP port 4789 from alpha; .*table inet ufw/,
  ],
  [
    "NAT between the hosts",
    "reaches beta",
    { beta: { strangers: ["192.0.2.1"] } },
    "unknown-sender",
    /--data-path-addr/,
  ],
  [
    "an unrelated foreign sender",
    "reaches beta",
    { beta: { ...atBeta, strangers: ["203.0.113.9"] } },
    "host-firewall",
    /on beta/,
  ],
  [
    "an input filter in the target",
    "reaches db",
    { beta: dropped("db") },
    "container-filter",
    /inside db\.1 on beta drops incoming/,
  ],
  [
    "a filter's reset is not a closed port",
    "reaches db",
    { reply: "reset", beta: { ...listening(), ...dropped("db") } },
    "container-filter",
    /rejects incoming/,
  ],
  [
    "a full accept queue",
    "is delivered",
    { beta: account("db", { counters: { TcpExtListenOverflows: 5 } }) },
    "backlog",
    /listens on port 5432 but does not respond/,
  ],
  ["an output filter in the target", "is delivered", { beta: dropped("db") }, "container-filter", /drops the replies/],
  [
    "a reply that the target's host drops",
    "reply enters the tunnel",
    { beta: atBeta },
    "one-way",
    /firewall on beta drops outgoing UDP port 4789 to alpha/,
  ],
  [
    "a reply lost between",
    "reply leaves beta",
    { hostResponds: true },
    "one-way",
    /arrives at db\.1 on beta, .* leave beta and never reach alpha/,
  ],
  [
    "a reply that the source's host drops",
    "reply reaches alpha",
    { alpha: atAlpha },
    "one-way",
    /firewall on alpha drops incoming/,
  ],
  [
    "a reply that the source drops",
    done,
    { alpha: dropped("web") },
    "container-filter",
    /inside web\.1 on alpha drops the replies/,
  ],
  [
    "a late reply is not blamed on a filter",
    done,
    {},
    "lost",
    /possible causes are a reply that came after the timeout/,
  ],
  [
    "an unreachable data path address",
    "leaves alpha",
    { hostResponds: false, beta: { addresses: ["10.9.9.9"] } },
    "lost",
    /to 192\.0\.2\.2: .* beta does not have that address; possible causes/,
  ],
  [
    "wrong checksums",
    "reaches beta",
    { beta: account("host", { counters: { UdpInCsumErrors: 5 } }) },
    "checksum",
    /UdpInCsumErrors rose by 5.* off on alpha/,
  ],
  [
    "one stray checksum error",
    "reaches beta",
    { beta: account("host", { counters: { UdpInCsumErrors: 1 } }) },
    "lost",
    /no traced nftables rule dropped it, and UdpInCsumErrors rose by 1/,
  ],
  [
    "a reverse path filter",
    "reaches beta",
    { beta: account("host", { counters: { TcpExtIPReversePathFilter: 5 } }) },
    "rp-filter",
    /rose by 5/,
  ],
  [
    "rules that cannot be traced",
    "reaches beta",
    { beta: { ...account("host", {}), tables: { host: ["inet ufw", "iptables-legacy filter"] } } },
    "lost",
    /possible causes are the rules of table iptables-legacy filter, /,
  ],
  [
    "another peer's packets were dropped",
    "reaches beta",
    { beta: tunnelDropped("192.0.2.7") },
    "lost",
    /last seen in beta/,
  ],
  [
    "forwarding is off",
    "leaves web",
    { place: "", isRouted: true, alpha: account("host", { settings: { "net.ipv4.ip_forward": "0" } }) },
    "forwarding",
    /because net\.ipv4\.ip_forward is 0/,
  ],
  ["loss", done, { reply: "accept", size: size({ largest: 0, sent: 80, lost: 24 }) }, "packet-loss", /24 of 80 pings/],
  [
    "offload that breaks only real TCP",
    done,
    { reply: "accept", size: size({ tcp: { state: "unconnected", here: {}, there: { TcpInCsumErrors: 3 } } }) },
    "checksum",
    /beta discards them .* off on alpha/,
  ],
  [
    "no listener",
    done,
    { reply: "reset", beta: listening() },
    "not-listening",
    /nothing in db\.1 on beta listens on port 5432\/tcp/,
  ],
  [
    "other ports",
    done,
    { reply: "reset", beta: listening(["::", 5433], ["0.0.0.0", 80], ["127.0.0.1", 9]) },
    "wrong-port",
    /listens on port 80 and 5433, not on 5432/,
  ],
  [
    "loopback only",
    done,
    { reply: "reset", beta: listening(["127.0.0.1", 5432], ["::1", 5432]) },
    "wrong-address",
    /127\.0\.0\.1:5432 and \[::1\]:5432 only/,
  ],
  ["IPv6 only", done, { reply: "reset", beta: listening(["::", 5432]) }, "wrong-address", /\[::\]:5432 only/],
  [
    "UDP, which the daemon answers, without a listener",
    done,
    { protocol: "udp", reply: "accept", beta: listening() },
    "not-listening",
    /5432\/udp/,
  ],
  [
    "a wrong target port",
    done,
    { reply: "reset", published, beta: listening(["::", 80]) },
    "wrong-target-port",
    /--publish-rm 5432 --publish-add 8080:80 db/,
  ],
  [
    "the same behind the PROXY protocol",
    done,
    { reply: "accept", published: { ...published, proxied: true }, beta: listening(["10.0.1.5", 40001], ["::", 80]) },
    "wrong-target-port",
    /which listens on port 80;/,
  ],
  [
    "an MTU black hole",
    done,
    { reply: "accept", size: size({ largest: 1300 }) },
    "mtu",
    /over 1350 bytes, and network shop sends up to 1500.*mtu=1350/,
  ],
  ["a target that ignores pings", done, { reply: "accept", size: size({ largest: 0, lost: 40 }) }, "", /reaches/],
  [
    "the source's conntrack table",
    "nothing",
    { reply: "unsent", alpha: { fullTables: { web: 512 } } },
    "conntrack-full",
    /of web\.1 on alpha is full \(512 entries\)/,
  ],
  [
    "the target's conntrack table",
    "reaches db",
    { beta: { fullTables: { db: 512 } } },
    "conntrack-full",
    /of db\.1 on beta is full/,
  ],
  [
    "a host's table does not track VXLAN",
    "reaches beta",
    { beta: { ...atBeta, fullTables: { host: 512 } } },
    "host-firewall",
    /on beta/,
  ],
  [
    "no key to send",
    "enters the tunnel",
    esp({ hasSendKey: false }),
    "encryption-keys",
    /alpha lacks the key to encrypt packets for beta on network shop/,
  ],
  [
    "no key to receive",
    "enters the tunnel",
    esp({ sent: true }, { received: true, wrongKey: true }),
    "encryption-keys",
    /beta lacks the key to decrypt/,
  ],
  [
    "ESP dropped on the way out",
    "enters the tunnel",
    esp({}, {}, { alpha: atAlpha }),
    "esp-blocked",
    /on alpha drops outgoing ESP \(IP protocol 50\)/,
  ],
  ["ESP dropped between", "enters the tunnel", esp({ sent: true }), "esp-blocked", /^ESP .* is lost between the hosts/],
  [
    "ESP dropped on the way in",
    "enters the tunnel",
    esp({ sent: true }, { received: true }, { beta: atBeta }),
    "esp-blocked",
    /on beta drops incoming ESP/,
  ],
  [
    "ESP replies dropped",
    "reply enters the tunnel",
    esp({ sent: true }, { sent: true, received: true }),
    "esp-blocked",
    /blocked one way: .* leave beta/,
  ],
  [
    "VXLAN dropped after decryption",
    "enters the tunnel",
    esp({ sent: true }, { received: true, decrypted: true }, { beta: atBeta }),
    "host-firewall",
    /UDP port 4789 after decryption/,
  ],
  [
    "WireGuard dropped between",
    "enters the tunnel",
    { ...esp({ sent: true }), encryption: "wireguard" },
    "network-firewall",
    /UDP port 51872/,
  ],
  [
    "an overlay that hides a route",
    "nothing",
    { place: "", alpha: collision({}) },
    "subnet-collision",
    /10\.0\.1\.0\/24 of network shop collides with the route to 10\.0\.0\.0\/16 \(tun0\) on alpha/,
  ],
  [
    "an overlap that does not affect a task",
    "leaves alpha",
    { hostResponds: true, alpha: collision({}) },
    "network-firewall",
    /between/,
  ],
  [
    "a bridge that hides the other host",
    "enters the tunnel",
    { alpha: collision({ address: "192.0.2.2", network: "bridge", isOverlay: false, route: "default" }) },
    "subnet-collision",
    /default route .* packets for 192\.0\.2\.2 go into the network/,
  ],
  [
    "network policy",
    "exits the tunnel",
    { policy: refusal },
    "policy",
    /refuses the connection: db allows 5432 from api \(skein\.policy\.5432\.from\)/,
  ],
  [
    "an unobserved host",
    "leaves alpha",
    { beta: null },
    "no-reply",
    /leaves alpha and no reply comes back from db\.1 on beta \(beta runs Docker Engine\)/,
  ],
  [
    "an unobserved host that replies to pings",
    "leaves alpha",
    { beta: null, pingPasses: true },
    "no-reply",
    /responds to pings but not on port 5432/,
  ],
  [
    "an unobserved host's reset",
    done,
    { beta: null, reply: "reset" },
    "refused",
    /or a firewall before it refuses port 5432/,
  ],
  [
    "a reply from an unobserved host, dropped here",
    "reply reaches alpha",
    { beta: null, alpha: atAlpha },
    "one-way",
    /firewall on alpha drops incoming/,
  ],
  [
    "UDP to an unobserved host",
    done,
    { beta: null, reply: "accept", protocol: "icmp", isSubstitute: true },
    "not-probed",
    /UDP port 5432 was not probed/,
  ],
];
for (const [what, last, scene, cause, sentence] of cases) {
  test(`diagnosis: ${what}`, () => {
    const verdict = diagnose(observed(last, scene));
    assert.match(verdict.sentence, sentence);
    assert.deepEqual(
      [verdict.cause, verdict.status],
      [cause, { "": "ok", "not-probed": "unknown" }[cause] ?? "broken"],
    );
  });
}

test("without a rule, a counter or a setting, no loss is blamed on a firewall or a filter", () => {
  for (const [stage] of journey) {
    for (const reply of ["none", "error"] as const) {
      const tables = { tables: { host: ["inet ufw"], db: ["ip filter"], web: ["ip filter"] } };
      const { cause, sentence } = diagnose(observed(stage, { reply, alpha: tables, beta: tables }));
      assert.ok(["lost", "overlay-state", "unknown-address"].includes(cause), `${stage}: ${cause}: ${sentence}`);
    }
  }
});

test("a probe is said to arrive only once it was delivered, and one step marks its loss", () => {
  for (const [index, [stage]] of journey.entries()) {
    const steps = observedSteps(observed(stage));
    assert.equal(
      steps.some(({ what }) => what.startsWith("arrives")),
      index >= 6,
      stage,
    );
    assert.deepEqual(
      steps.map(({ ok }) => ok),
      steps.map((_, at) => at < steps.length - 1),
      stage,
    );
  }
});

test("destinations", () => {
  const parsed = (text: string) => Object.values(parseTraceDestination(text)).join(" ");
  const valid = ["db", "shop_db.1:5432", "dns:53/udp", ":8080", "FD00::5", "[fd00::5]:80/tcp"];
  assert.deepEqual(valid.map(parsed), [
    "db 0 icmp",
    "shop_db.1 5432 tcp",
    "dns 53 udp",
    " 8080 tcp",
    "fd00::5 0 icmp",
    "fd00::5 80 tcp",
  ]);
  for (const text of [
    "",
    ":",
    "db:",
    "db:0",
    "db:65536",
    "db:http",
    "db/udp",
    "db:1/sctp",
    "db:1/tcp/x",
    "a b",
    "a..b",
    "http://db",
  ]) {
    assert.throws(() => parseTraceDestination(text), { code: "invalid" }, text);
  }
});

test("hosts that are not observed for the same reason share one note", () => {
  const source = { node: { id: "", name: "alpha", agent: undefined, why: "" }, name: "web.1", place: "web" };
  const route = { source, steps: [], ways: [], front: "", tunnel: { dataPath: "192.0.2.1", port: 4789 }, notes: [] };
  const unobserved = ["this is a worker", "this is a worker", "beta is down"];
  const { notes } = summarizeTrace(route, { front: undefined, paths: new Map(), unobserved }, () => undefined);
  assert.deepEqual(notes, ["not observed: this is a worker", "not observed: beta is down"]);
});
