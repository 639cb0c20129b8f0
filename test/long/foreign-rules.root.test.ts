/** Inserts one foreign rule, route or translation at a random point of a path, and compares the trace with a real request. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { engineRequest } from "../../src/base/engine-client.ts";
import type { Trace } from "../../src/diagnostics/trace/types.ts";
import type { NetNs } from "../../src/kernel/types.ts";
import { doctorReport } from "../support/doctor.ts";
import { Internet, publicIp, shellIn } from "../support/internet.ts";
import { TestLab } from "../support/lab.ts";
import { tcpListenerIn } from "../support/listener.ts";
import { seedRange } from "../support/long-form.ts";
import { random } from "../support/random.ts";
import { filterIn, namespaceOf } from "../support/trace.ts";
import { eventually } from "../support/wait.ts";

const [ROUTER, ALPHA, BETA, ABSENT] = [publicIp(1), publicIp(11), publicIp(12), publicIp(99)];
const PORTS = "{ 80, 8080, 8090 }";
const held = new AsyncDisposableStack();
let lab: TestLab;
let ns: Record<"alpha" | "beta" | "between" | "box" | "db" | "site", NetNs>;
type Place = keyof typeof ns;
type Role = "client" | "server" | "router" | "tunnel" | "link";
type Choose = <T>(...items: T[]) => T;

const paths: { from: Place; to: string; points: [Place, Role][] }[] = [
  {
    from: "box",
    to: "db:80",
    points: [
      ["box", "client"],
      ["alpha", "tunnel"],
      ["between", "link"],
      ["beta", "tunnel"],
      ["db", "server"],
    ],
  },
  {
    from: "beta",
    to: `${ALPHA}:8080`,
    points: [
      ["beta", "client"],
      ["between", "link"],
      ["alpha", "router"],
      ["alpha", "tunnel"],
      ["db", "server"],
    ],
  },
  {
    from: "box",
    to: `${BETA}:8090`,
    points: [
      ["box", "client"],
      ["alpha", "router"],
      ["between", "link"],
      ["beta", "router"],
      ["site", "server"],
    ],
  },
];

interface Fault {
  readonly script: string;
  readonly causes: readonly string[];
}

const nft = (role: Role, type: string, hook: string, priority: number, rule: string) =>
  `nft 'table ${role === "link" ? "bridge" : "ip"} foreign { chain c { type ${type} hook ${hook} priority ${priority}; ${rule}; }; }'`;
const UNDO = `nft delete table ip foreign || nft delete table bridge foreign || { ip rule del priority 7; ip route flush table 7; }`;

function rule(role: Role, choose: Choose): Fault {
  const [there, back] = {
    client: ["output", "input"],
    server: ["input", "output"],
    tunnel: ["input", "output"],
    router: [],
    link: [],
  }[role];
  const later = choose("tcp flags & (syn | ack) == ack", "tcp flags & psh == psh");
  const tcp = choose(
    [there, `tcp dport ${PORTS}`],
    [back, `tcp sport ${PORTS}`],
    [there, `tcp dport ${PORTS} ${later}`],
  );
  const tunnel = [choose(there, back), "udp dport 4789"];
  const [hook = "forward", match] = role === "tunnel" ? tunnel : role === "link" ? choose(tcp, tunnel) : tcp;
  const cause = role === "link" ? ["network-firewall"] : ["host-firewall", "container-filter"];
  return {
    script: nft(role, "filter", hook, 0, `${match} ${role === "link" ? "drop" : choose("drop", "reject")}`),
    causes: [...cause, "one-way"],
  };
}

function route(role: Role, choose: Choose, place: Place): Fault {
  const isHost = place === "alpha" || place === "beta";
  const ports = ["dport 80-81", "dport 8080-8090", "sport 80-81"].map((one) => `ipproto tcp ${one}`);
  const selector = role === "tunnel" ? "ipproto udp dport 4789" : isHost ? choose(...ports) : choose("", "", ...ports);
  const gateways = isHost ? [ROUTER, ABSENT] : ["10.239.49.1 dev eth0 onlink"];
  const target = choose("blackhole default", "default dev vpn0", ...gateways.map((one) => `default via ${one}`));
  return {
    script: `ip route add ${target} table 7; ip rule add priority 7 ${selector} lookup 7`,
    causes: ["route", "no-route"],
  };
}

function translation(role: Role, choose: Choose): Fault {
  const nat = (hook: string, action: string) => nft(role, "nat", hook, -150, `tcp dport ${PORTS} ${action}`);
  const destination = choose(`dnat to ${ROUTER}:80`, `dnat to ${ROUTER}:81`, `dnat to ${ABSENT}`, "redirect to :81");
  const dnat = nat(role === "client" ? "output" : "prerouting", destination);
  const snat = nat(role === "server" ? "input" : "postrouting", `snat to ${ABSENT}`);
  const rewrite = (text: string) => nft(role, "filter", choose("prerouting", "postrouting"), -150, text);
  const script =
    role === "tunnel"
      ? rewrite("udp dport 4789 udp dport set 4790")
      : role === "link"
        ? rewrite(`tcp dport ${PORTS} tcp dport set 81`)
        : choose(dnat, dnat, snat);
  return { script, causes: ["translation"] };
}

const trace = async (from: string, to: string) =>
  (await engineRequest(
    { kind: "unix", path: lab.host("alpha").socket },
    `/skein/v1/trace?${new URLSearchParams({ from, to })}`,
  )) as Trace;

let vip = "";
const works = async (from: Place, to: string) =>
  (await shellIn(ns[from], `curl --noproxy '*' -fsm3 -o /dev/null ${to.replace("db", vip)} || echo failed`)) === "";

before(async () => {
  lab = await TestLab.up("foreign", "10.239.40.0/24", { names: ["alpha", "beta"] });
  const net = held.use(new Internet(lab));
  held.use(lab);
  const [alpha, beta] = [net.host("alpha"), net.host("beta")];
  await net.connect(alpha, ALPHA);
  await net.connect(beta, BETA);
  await shellIn(net.core, "echo 0 >/proc/sys/net/ipv4/ip_forward");
  held.use(await tcpListenerIn(net.core, ROUTER, 80)).on("connection", (socket) => socket.destroy());
  await lab.ok("alpha", "swarm", "init");
  await lab.ok("beta", "swarm", "join", "--token", await lab.ok("alpha", "swarm", "join-token", "-q", "worker"), ALPHA);
  await lab.ok("alpha", "network", "create", "-d", "overlay", "--attachable", "--subnet", "10.239.41.0/24", "net");
  const db = ["--name", "db", "--network", "net", "--constraint", "node.hostname==beta", "-p", "8080:80"];
  await lab.ok("alpha", "service", "create", "-d", ...db, "skein/hello");
  await lab.ok("alpha", "run", "-dt", "--name", "box", "--network", "net", "skein/box");
  await lab.ok("beta", "run", "-d", "--name", "site", "-p", "8090:80", "skein/hello");
  await eventually("db runs", async () => (await lab.ok("beta", "ps", "-qf", "name=^db")) !== "");
  vip = /10\.239\.41\.\d+/.exec(await lab.ok("alpha", "service", "inspect", "db"))?.[0] ?? "";
  const open = async (host: string, name: string) => held.use(await namespaceOf(lab, host, name));
  ns = {
    alpha,
    beta,
    between: net.core,
    box: await open("alpha", "box"),
    db: await open("beta", "db"),
    site: await open("beta", "site"),
  };
  for (const one of Object.values(ns)) await shellIn(one, "ip link add vpn0 up arp off type bridge");
  for (const { from, to } of paths) await eventually(`${to} works`, () => works(from, to));
});
after(() => held.disposeAsync());

test("strict stateful firewalls pass every packet of a trace", async () => {
  using filters = new DisposableStack();
  for (const one of Object.values(ns)) filters.use(filterIn(one, "prerouting", "ct state invalid drop"));
  for (const { from, to } of paths) {
    const { verdict } = await trace(from, to);
    assert.equal(verdict.status, "ok", verdict.sentence);
  }
});

test("the doctor, and a trace by the service's name, find a port that is taken on one node", async () => {
  for (const program of ["iptables-nft", "iptables-legacy"]) {
    const dnat = (verb: string) =>
      shellIn(ns.beta, `${program} -t nat ${verb} PREROUTING -p tcp --dport 8080 -j DNAT --to ${ROUTER}:80`);
    await dnat("-A");
    const [{ verdict }, { findings }] = [await trace("outside", "db"), await doctorReport(lab, "alpha")];
    await dnat("-D");
    assert.match(verdict.sentence, /^In beta, .* nat.* to 203\.0\.113\.1:80, and /);
    assert.deepEqual(
      findings.flatMap(({ check, code, name }) => (check === "forwarding" ? `${code} ${name}` : [])),
      ["port-translated beta"],
    );
  }
});

test("the doctor finds a route that takes a port, and only notes a port that a rule restricts", async () => {
  using _ = filterIn(ns.alpha, "output", "tcp dport 8080 drop");
  await shellIn(
    ns.beta,
    `ip route add default via ${ROUTER} table 7; ip rule add priority 7 ipproto tcp dport 80 lookup 7`,
  );
  const { findings, notes } = await doctorReport(lab, "alpha");
  await shellIn(ns.beta, UNDO);
  assert.match(findings.find(({ code }) => code === "port-misrouted")?.what ?? "", /port 8090/);
  assert.match(notes.join("\n"), /port 8080 did not reach beta\. If they are meant to/);
  using _own = filterIn(ns.beta, "forward", "tcp dport 80 drop");
  await shellIn(ns.alpha, "nft flush table inet broken");
  assert.match(
    (await doctorReport(lab, "alpha")).notes.join("\n"),
    /port 8090: in table inet broken.* If that client is meant/,
  );
});

for (const seed of seedRange(40, 40)) {
  test(`seed ${seed}`, async (t) => {
    const next = random(seed);
    const choose: Choose = (...items) => items[next(items.length)] as (typeof items)[number];
    // A fault that misses the connection is checked too, and another is drawn.
    for (let fails = false; !fails;) {
      const { from, to, points } = choose(...paths);
      const [place, role] = choose(...points);
      const kinds = role === "link" ? [rule, translation] : [rule, route, translation];
      const { script, causes } = choose<typeof route>(...kinds)(role, choose, place);
      await eventually("the path works", () => works(from, to));
      await shellIn(ns[place], script);
      const [isWorking, { verdict }] = await Promise.all([works(from, to), trace(from, to)]).finally(() =>
        shellIn(ns[place], UNDO),
      );
      fails = !isWorking;
      const { status, cause, sentence } = verdict;
      const report = `${from} to ${to} ${fails ? "fails" : "works"}; ${place}: ${script}\n[${cause}] ${sentence}`;
      t.diagnostic(report);
      assert.equal(/last seen in ([a-z]+)/.exec(sentence)?.[1] ?? place, place, report);
      if (status === "ok") assert.ok(isWorking, report);
      else if (cause !== "lost" && cause !== "not-probed")
        assert.ok(
          causes.includes(cause) &&
            (role === "link" || new RegExp(`(^|[Ii]n |inside |firewall on )${place}`).test(sentence)),
          report,
        );
    }
  });
}
