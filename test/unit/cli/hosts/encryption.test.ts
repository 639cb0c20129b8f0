/** The checks of `skein hosts add` for a swarm's network and encryption, on hosts whose probes cross a firewall in memory. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { Duplex } from "node:stream";
import { test } from "node:test";
import { targetOf } from "../../../../src/base/engine-client.ts";
import { parseSurvey, type SurveyedHost } from "../../../../src/cli/hosts/facts.ts";
import { setupPlanText } from "../../../../src/cli/hosts/plan.ts";
import { type PreflightFlags, planSetup } from "../../../../src/cli/hosts/preflight.ts";
import type { ExistingSwarm } from "../../../../src/cli/hosts/swarm.ts";

interface Site {
  readonly size?: number;
  readonly prefix?: string;
  /** Further lines of each host's survey. */
  readonly survey?: string;
  readonly blocked?: string;
  /** Another interface of each host, in 100.64.0.0/10. */
  readonly second?: { readonly device: string; readonly kind?: string } | undefined;
  /** The prefix of a network that delivers nothing. */
  readonly unreachable?: string;
}

async function planFor(site: Site, flags: Partial<PreflightFlags> = {}, swarm?: ExistingSwarm): Promise<string> {
  const { size = 2, prefix = "192.168.0", survey = "wireguard", blocked, second, unreachable } = site;
  const listeners = new Map<string, { ports: string; output: Duplex }>();
  const sessionOf = (number: number) => ({
    login: `root@${prefix}.${number}`,
    user: "root",
    sshPort: 22,
    start(script: string) {
      const output = new Duplex({ read() {}, write: (_chunk, _encoding, done) => done() });
      listeners.set(String(number), { ports: /for port in (.*);/.exec(script)?.[1] ?? "", output });
      output.on("finish", () => output.push(null)).push("listening\n");
      return output;
    },
    async run(_what: string, script: string) {
      const label = /"([\da-f-]{36} \d+) \$1 \$2"/.exec(script)?.[1];
      const lines = [...script.matchAll(/^source_of '((.*)\.\d+)'$/gm)].map(
        ([, address, network]) => `source ${address} ${network}.${number}`,
      );
      for (const [, how, address = "", network, host = "", port = ""] of script.matchAll(
        /^(send|connect) '((.*)\.(\d+))' (.*)$/gm,
      )) {
        if (port === blocked || network === unreachable) continue;
        const listener = listeners.get(host);
        if (how === "connect") lines.push(`connected ${address} ${port}`);
        else if (listener?.ports.includes(port)) listener.output.push(`${label} ${address} ${port}\n`);
      }
      return lines.join("\n");
    },
  });
  const hosts = Array.from({ length: size }, (_, index) => {
    const lines = [
      `name h${index + 1}\nsystem Linux\ncpu x86_64 64\nglibc 2.36\nformat deb`,
      second ? `address 3: ${second.device}    inet 100.64.0.${index + 1}/32 scope global ${second.device}` : "",
      second?.kind ? `link ${second.kind} 3: ${second.device}: <POINTOPOINT,NOARP,UP,LOWER_UP> mtu 1280` : "",
      `address 2: eth0 inet ${prefix}.${index + 1}/24\n${survey}`,
    ];
    const more = { session: sessionOf(index + 1), clock: { leastMs: 0, mostMs: 0 } };
    return { ...parseSurvey(lines.join("\n")), ...more } as unknown as SurveyedHost;
  });
  return setupPlanText(await planSetup({} as never, hosts, swarm, { timeout: 0, ...flags }));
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

const tailscale = { device: "tailscale0", kind: "tun" };
const wireguard = { device: "vpn", kind: "wireguard" };
const otherVpn = { device: "tun0", kind: "tun" };

test("a VPN is left alone while another network connects the hosts", async () => {
  for (const second of [tailscale, wireguard, otherVpn])
    for (const site of [{ prefix: PUBLIC }, { prefix: PUBLIC, size: 1 }, {}]) {
      const plan = await planFor({ ...site, second });
      assert.doesNotMatch(plan, /100\.64|VPN/);
      assert.match(plan, /encrypted with WireGuard/);
    }
});

test("a provider's network in Tailscale's range is private, and gets WireGuard", async () => {
  const plan = await planFor({ prefix: PUBLIC, second: { device: "eth1" } });
  assert.match(plan, /100\.64\.0\.2 \(private\).*encrypted with WireGuard/s);
});

test("a VPN is used if nothing else connects the hosts, and only one that is known to encrypt replaces WireGuard", async () => {
  const over = (second: Site["second"], flags = {}) => planFor({ prefix: PUBLIC, unreachable: PUBLIC, second }, flags);
  assert.match(await over(tailscale), /100\.64\.0\.2 \(tailscale0\).*uses a VPN.*key expiry.*with Tailscale, so/s);
  assert.match(await over(wireguard), /100\.64\.0\.2 \(vpn\).*with WireGuard, so overlay networks do not encrypt/s);
  assert.match(await over(otherVpn), /100\.64\.0\.2 \(tun0\).*are encrypted with WireGuard/s);
  assert.match(await over(tailscale, { encryption: "wireguard" }), /are encrypted with WireGuard/);
});

test("the address of one host chooses a VPN for all", async () => {
  const plan = await planFor({ prefix: PUBLIC, second: tailscale }, { advertiseAddr: ["h2=100.64.0.2"] });
  assert.match(plan, /100\.64\.0\.1 \(tailscale0\).*do not encrypt it again/s);
  assert.doesNotMatch(plan, /uses a VPN/);
});

test("hosts join a swarm that is on Tailscale there, and keep its encryption", async () => {
  const server = createServer((_request, response) => response.end(JSON.stringify({ SystemTime: new Date() })));
  await using _closing = server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const manager = targetOf(`tcp://127.0.0.1:${(server.address() as AddressInfo).port}`, {});
  const node = { id: "old", name: "old", address: "100.64.0.9", isReady: true, isManager: true };
  const join = (encryption: string) => {
    const swarm = { id: "s", manager, nodes: [node], pools: [], subnets: [], pendingManagers: [], encryption };
    return planFor({ prefix: PUBLIC, second: tailscale }, {}, swarm as never);
  };
  assert.match(await join("wireguard"), /100\.64\.0\.2 \(tailscale0\).*are encrypted with WireGuard/s);
  assert.match(await join("none"), /100\.64\.0\.2 \(tailscale0\).*do not encrypt it again/s);
});
