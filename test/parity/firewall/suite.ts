/** Loads the same firewall rules on a Docker host and a Skein host, and compares which client reaches which port. */
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { after, before, describe, it } from "node:test";
import { hasKernelFeature } from "../../../src/kernel/feature.ts";
import { inside, TIMEOUT_SCALE } from "../../../src/lab/host.ts";
import { hostOf } from "../../../src/lab/lab.ts";
import { runCommand } from "../../../src/lab/process.ts";
import { skeinDoctor } from "../../support/doctor.ts";
import { useIptables } from "../../support/iptables.ts";
import { TestLab } from "../../support/lab.ts";
import { newerDocker } from "../../support/newer-docker.ts";
import { takeover } from "../../support/takeover.ts";
import { copyUfw, DEFINE_UFW } from "../../support/ufw.ts";
import { eventually, HANG_TIMEOUT_MS } from "../../support/wait.ts";
import { clients, GATEWAY_SUBNET, iptablesRuleSets, ports, type RuleSet, ufwRuleSets } from "./rule-sets.ts";

const engines = ["docker", "skein"] as const;
const meshPorts = [ports.mesh, ports.otherMesh];

/** The clients are in a namespace of the host, at the other end of wan0. */
const UPLINK = `ip netns add clients
ip link add wan0 up type veth peer eth0 netns clients
ip addr add 198.51.100.1/24 dev wan0; ip addr add 192.168.77.1/24 dev wan0; ip addr add 2001:db8:1::1/64 dev wan0 nodad
ip -n clients link set eth0 up
for one in ${clients.public} ${clients.trusted} ${clients.private}; do ip -n clients addr add $one/24 dev eth0; done
ip -n clients addr add ${clients.ipv6}/64 dev eth0 nodad`;

/** The code block of the manual that contains this text. */
function fromManual(text: string): string {
  const page = readFileSync(new URL("../../../docs/reference/firewall.md", import.meta.url), "utf8");
  const block = [...page.matchAll(/^```\w*\n(.*?)^```/gms)].find(([all]) => all.includes(text))?.[1];
  assert.ok(block, text);
  return block
    .replaceAll("eth0", "wan0")
    .replaceAll("203.0.113.7", clients.trusted)
    .replaceAll("5432, 6379", "9000-9002");
}

class Hosts {
  readonly lab: TestLab;

  constructor(lab: TestLab) {
    this.lab = lab;
  }

  async sh(host: string, ...commands: string[]): Promise<string> {
    const command = inside(hostOf(this.lab.lab, host).state, ["sh", "-ec", [DEFINE_UFW, ...commands].join("\n")]);
    // A reload of ufw starts hundreds of processes, which is slow in a virtual machine.
    const { code, stdout, stderr } = await runCommand(command, { timeoutMs: HANG_TIMEOUT_MS * TIMEOUT_SCALE });
    assert.equal(code, 0, `${host}: ${stdout}${stderr}`);
    return stdout;
  }

  both(...commands: string[]): Promise<string[]> {
    return Promise.all(engines.map((host) => this.sh(host, ...commands)));
  }

  async publish(host: string): Promise<void> {
    const docker = (line: string) => this.lab.ok(host, ...line.split(" "));
    const bridge = "-o com.docker.network.bridge";
    await this.sh(host, UPLINK);
    await docker(
      `network create --subnet ${GATEWAY_SUBNET} ${bridge}.name=docker_gwbridge ${bridge}.enable_icc=false docker_gwbridge`,
    );
    await docker(`swarm init --advertise-addr ${this.lab.host(host).address} --dispatcher-heartbeat 1m`);
    await this.lab.hasIngress(host);
    await docker("network create --ipv6 --subnet 172.29.0.0/16 --subnet fd29::/64 dual");
    await docker(`run -d --network dual -p ${ports.container}:80 skein/hello`);
    const published = `-p mode=host,published=${ports.hostMode},target=80 -p ${ports.mesh}:80 -p ${ports.otherMesh}:80`;
    await docker(`service create -d --no-resolve-image --name web ${published} skein/hello`);
  }

  /** The ports among `tried` that accept a connection from `client`. */
  async reached(host: string, client: string, tried: readonly number[]): Promise<number[]> {
    const url = `http://${client === clients.ipv6 ? "\\[2001:db8:1::1\\]" : "198.51.100.1"}:{${tried}}/none`;
    const options = `-sZ --parallel-immediate --noproxy '*' --connect-timeout ${2 + TIMEOUT_SCALE} --interface ${client} -w '\\n%{remote_port}=%{http_code}\\n'`;
    const out = await this.sh(host, `nsenter --net=/run/netns/clients curl ${options} '${url}' || :`);
    return tried.filter((port) => RegExp(`${port}=[1-5]`).test(out));
  }

  /** By client. */
  verdicts(host: string, tried: readonly number[]): Promise<number[][]> {
    return Promise.all(
      Object.values(clients).map((client) =>
        this.reached(host, client, client === clients.ipv6 ? [ports.container] : tried),
      ),
    );
  }

  async compare({ open, bridged = [], exempt = [] }: Pick<RuleSet, "open" | "bridged" | "exempt">): Promise<void> {
    const all = Object.values(ports);
    // Docker's routing mesh needs IPVS.
    const compared = all.filter((port) => existsSync("/proc/net/ip_vs") || !meshPorts.includes(port));
    // User-mode Linux has no conntrack zones, so Skein's mesh always takes Docker's path there, and masquerades.
    const hasBothPaths = hasKernelFeature("nftEgress");
    const expected = [clients.public, clients.trusted, clients.private].map((one) =>
      exempt.includes(one) ? all : open,
    );
    await eventually("both engines give the expected verdicts", async () => {
      const direct = await this.sh("skein", "nft list set ip skein-ingress short || :");
      assert.deepEqual(
        meshPorts.filter((port) => !direct.includes(String(port))),
        hasBothPaths ? bridged : meshPorts,
      );
      const [theirs, ours] = await Promise.all([this.verdicts("docker", compared), this.verdicts("skein", all)]);
      assert.deepEqual(
        ours.map((reached) => reached.filter((port) => compared.includes(port))),
        theirs,
      );
      assert.deepEqual(ours.slice(0, expected.length), expected);
      return true;
    });
    for (const port of bridged.filter((one) => hasBothPaths && open.includes(one))) {
      const page = await this.sh(
        "skein",
        `nsenter --net=/run/netns/clients curl -s --noproxy '*' 198.51.100.1:${port}`,
      );
      assert.ok(page.includes(clients.public), `the task sees the client's address: ${page}`);
    }
  }

  warnings(): Promise<string> {
    return this.lab.ok("skein", "info", "-f", "{{range .Warnings}}{{println .}}{{end}}");
  }
}

export function firewallSuite(name: string, subnet: string, variant: "nft" | "legacy"): void {
  describe(`iptables-${variant}`, () => {
    const scope = new AsyncDisposableStack();
    let hosts: Hosts;
    const flush = (undo = "") => hosts.both("iptables -w -F DOCKER-USER", "ip6tables -w -F DOCKER-USER", undo);

    before(async () => {
      process.env.SKEIN_LAB_DOCKERD = newerDocker();
      scope.use(useIptables(variant));
      hosts = new Hosts(scope.use(await TestLab.up(name, subnet, { names: engines, dockerd: ["docker"] })));
      await Promise.all(engines.map((host) => hosts.publish(host)));
    });
    after(() => scope.disposeAsync());

    for (const set of iptablesRuleSets) {
      it(set.name, async (t) => {
        t.after(() => flush(set.undo));
        await hosts.both(...set.commands);
        await hosts.compare(set);
      });
    }

    it("a final reject in FORWARD closes no published port", async (t) => {
      t.after(() => flush("iptables -w -D FORWARD -j REJECT"));
      await hosts.both("iptables -w -P FORWARD ACCEPT", "iptables -w -A FORWARD -j REJECT");
      await hosts.compare({ open: Object.values(ports) });
    });

    it("info, doctor and a takeover name a rule that Docker skips, and the manual's remedy works", async (t) => {
      t.after(() => flush("iptables -w -D FORWARD ! -s 192.0.2.1 -j REJECT"));
      await hosts.both("iptables -w -P FORWARD ACCEPT");
      await eventually(
        "Skein's rules are gone",
        async () => !(await hosts.sh("skein", "iptables -w -S")).includes("skeind"),
      );
      await hosts.both("iptables -w -A FORWARD ! -s 192.0.2.1 -j REJECT");
      const named = /`-A FORWARD ! -s 192.0.2.1\/32 -j REJECT[^`]*` can block published ports [^;]*9002\/tcp/;
      await eventually("info warns", async () => named.test(await hosts.warnings()));
      assert.deepEqual(await hosts.reached("skein", clients.public, Object.values(ports)), []);
      assert.match((await skeinDoctor(hosts.lab, "skein", "--json")).stdout, named);
      const { stdout, stderr } = await takeover(hosts.lab, "docker", "check", { flags: ["--json"] });
      const findings: { verdict: string; problem: string }[] = JSON.parse(stdout || assert.fail(stderr)).findings;
      assert.equal(findings.find(({ problem }) => /-j REJECT.*9000\/tcp/.test(problem))?.verdict, "confirm", stdout);
      await hosts.sh("skein", fromManual("--ctstate DNAT"));
      await hosts.compare({ open: Object.values(ports) });
      await eventually("the warning is gone", async () => !(await hosts.warnings()).includes("REJECT"));
    });

    it("a mesh port that stays open over IPv6 is reported", async (t) => {
      t.after(() => flush("ip6tables -w -F INPUT"));
      await hosts.sh("skein", "iptables -w -A DOCKER-USER -p tcp --dport 9002 -j DROP");
      await eventually("info warns", async () =>
        /restricts port 9002\/tcp .* only over IPv4/.test(await hosts.warnings()),
      );
      assert.deepEqual(await hosts.reached("skein", clients.ipv6, meshPorts), meshPorts);
      await hosts.sh("skein", "ip6tables -w -A INPUT -p tcp --dport 9002 -j DROP");
      await eventually("the warning is gone", async () => !(await hosts.warnings()).includes("IPv4"));
      assert.deepEqual(await hosts.reached("skein", clients.ipv6, meshPorts), [ports.otherMesh]);
    });

    it("input rules close every kind of port that they name, and a takeover lists those", async (t) => {
      t.after(() => hosts.both("iptables -w -F INPUT"));
      const rule = "-p tcp -m tcp --dport 9000:9002 -j DROP";
      await hosts.both(`iptables -w -A INPUT -s ${clients.trusted} -j ACCEPT`, `iptables -w -A INPUT ${rule}`);
      const all = Object.values(ports);
      await eventually("only the unnamed port is open", async () => {
        assert.deepEqual(await hosts.reached("skein", clients.public, all), [ports.otherMesh]);
        return true;
      });
      assert.deepEqual(await hosts.reached("skein", clients.trusted, all), all);
      const { stdout } = await takeover(hosts.lab, "docker", "check", { flags: ["--json"] });
      assert.match(stdout, new RegExp(`name published ports [^:]*9000/tcp[^:]*: .*${rule}`));
    });

    // ufw runs the machine's default iptables.
    if (variant === "legacy") return;

    it("the manual's recipe covers every kind of port, in both families", async (t) => {
      t.after(() => hosts.sh("skein", "nft flush chain inet operator skein-user"));
      await hosts.sh("skein", `nft -f - <<'END'\n${fromManual("table inet operator")}END`);
      const all = Object.values(ports);
      assert.deepEqual(await hosts.reached("skein", clients.trusted, all), all);
      for (const client of [clients.public, clients.ipv6]) {
        assert.deepEqual(await hosts.reached("skein", client, all), [ports.otherMesh]);
      }
    });

    it("ufw accepts the manual's commands", async () => {
      await hosts.both(copyUfw());
      await hosts.sh("skein", fromManual("proto esp"));
    });

    for (const set of ufwRuleSets) {
      it(set.name, async () => {
        await hosts.both(...set.commands);
        await hosts.compare(set);
        assert.doesNotMatch(await hosts.warnings(), /the rule/);
      });
    }
  });
}
