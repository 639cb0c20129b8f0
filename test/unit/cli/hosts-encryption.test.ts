/** The checks of `skein hosts add` for a new swarm's encryption, on hosts whose probes cross a firewall in memory. */
import assert from "node:assert/strict";
import { Duplex } from "node:stream";
import { test } from "node:test";
import { parseSurvey, type SurveyedHost } from "../../../src/cli/hosts/facts.ts";
import { setupPlanText } from "../../../src/cli/hosts/plan.ts";
import { type PreflightFlags, planSetup } from "../../../src/cli/hosts/preflight.ts";

interface Site {
  readonly size?: number;
  readonly prefix?: string;
  /** Further lines of each host's survey. */
  readonly survey?: string;
  readonly blocked?: string;
}

async function planFor(site: Site, flags: Partial<PreflightFlags> = {}): Promise<string> {
  const { size = 2, prefix = "192.168.0", survey = "wireguard", blocked } = site;
  const listeners = new Map<string, { ports: string; output: Duplex }>();
  const sessionAt = (own: string) => ({
    login: `root@${own}`,
    user: "root",
    sshPort: 22,
    start(script: string) {
      const output = new Duplex({ read() {}, write: (_chunk, _encoding, done) => done() });
      listeners.set(own, { ports: /for port in (.*);/.exec(script)?.[1] ?? "", output });
      output.on("finish", () => output.push(null)).push("listening\n");
      return output;
    },
    async run(_what: string, script: string) {
      const label = /"([\da-f-]{36} \d+) \$1 \$2"/.exec(script)?.[1];
      for (const [, address = "", port = ""] of script.matchAll(/^send '(.*)' (.*)$/gm)) {
        const listener = listeners.get(address);
        if (port !== blocked && listener?.ports.includes(port)) listener.output.push(`${label} ${address} ${port}\n`);
      }
      return [...script.matchAll(/^source_of '(.*)'$/gm)].map(([, address]) => `source ${address} ${own}`).join("\n");
    },
  });
  const hosts = Array.from({ length: size }, (_, index) => {
    const address = `${prefix}.${index + 1}`;
    const system = "system Linux\ncpu x86_64 64\nglibc 2.36\nformat deb";
    const facts = parseSurvey(`name h${index + 1}\n${system}\naddress 2: eth0 inet ${address}/24\n${survey}`);
    return { ...facts, session: sessionAt(address), clock: { leastMs: 0, mostMs: 0 } } as unknown as SurveyedHost;
  });
  return setupPlanText(await planSetup({} as never, hosts, undefined, { timeout: 0, ...flags }));
}

const PUBLIC = "203.0.113";
const blocked = "51872/udp";

test("WireGuard is planned if the kernels have it and its port is open, also for one host", async () => {
  for (const site of [{}, { size: 1 }, { prefix: PUBLIC }])
    assert.match(await planFor(site), /encrypted with WireGuard/);
});

test("on private addresses, the plan says why traffic is unencrypted", async () => {
  assert.match(await planFor({ blocked }), /unencrypted by default, because h2 cannot reach h1 at \S+ on 51872\/udp/);
  assert.match(await planFor({ survey: "" }), /unencrypted by default, because the kernel of h1 lacks WireGuard/);
});

test("public addresses are refused without WireGuard, unless the flag or the first host's setting accepts that", async () => {
  await assert.rejects(planFor({ prefix: PUBLIC, blocked }), /on 51872\/udp.*--encryption none/s);
  await assert.rejects(planFor({ prefix: PUBLIC, size: 1, survey: "" }), /lacks WireGuard.*--encryption none/s);
  await assert.rejects(planFor({ prefix: PUBLIC, blocked }, { ignore: ["ports"] }), /--encryption none/);
  assert.match(await planFor({ prefix: PUBLIC, blocked }, { encryption: "none" }), /unencrypted by default, although/);
  assert.match(await planFor({ prefix: PUBLIC, survey: "encryption none" }), /unencrypted by default, although/);
});

test("if WireGuard is asked for, private addresses need it too", async () => {
  await assert.rejects(planFor({ blocked }, { encryption: "wireguard" }), /on 51872\/udp \(or --ignore ports\)/);
  await assert.rejects(planFor({ survey: "encryption wireguard" }), /lacks WireGuard/);
});
