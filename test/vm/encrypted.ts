/** A suite for encrypted overlay networks between two swarm hosts, with either engine as manager, over IPv4 or IPv6. */
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { runCommand } from "../../src/lab/process.ts";
import { TestLab } from "../support/lab.ts";
import { newerDocker } from "../support/newer-docker.ts";
import { eventually, hold } from "../support/wait.ts";
import { boxes, flood, marker, printLosses, reaches } from "./traffic.ts";
import { assertTunnelGuarded } from "./tunnel-guard.ts";
import { assertEncrypted, Wire } from "./wire.ts";

const pair = ["manager", "worker-1"] as const;

export interface EncryptedPair {
  readonly title: string;
  /** The lab's name. */
  readonly name: string;
  readonly subnet: string;
  /** The host that runs Docker Engine. */
  readonly dockerd?: (typeof pair)[number];
  /** Whether that Docker is newer than Debian 12's. */
  readonly newer?: boolean;
  /** Data path addresses. The default is each host's own address. */
  readonly addresses?: Readonly<Record<string, string>>;
  /** The encryption option and container MTU of each network, by name. */
  readonly networks: Readonly<Record<string, { readonly option: string; readonly mtu: number }>>;
}

/** Docker 20.10 encrypts only on the default port. On other ports it sends plaintext, which Skein drops. */
const ports = { older: "4789", others: "4790" } as const;

export function encryptedSuite(options: EncryptedPair): void {
  const { title, name, subnet, dockerd, newer = false, addresses, networks } = options;
  const dir = mkdtempSync(join(tmpdir(), "wire-"));
  const port = dockerd && !newer ? ports.older : ports.others;
  let lab: TestLab;
  let wire: Wire;
  const flows = Object.keys(networks).flatMap((net) => [
    { net, from: pair[0], to: pair[1] },
    { net, from: pair[1], to: pair[0] },
  ]);
  const ways = [...new Set(Object.values(networks).map(({ option }) => (/=wire/.test(option) ? "wireguard" : "esp")))];

  const at = (host: string) => addresses?.[host] ?? lab.host(host).address;
  const places = (host: string) => ["--advertise-addr", at(host), "--data-path-addr", at(host)];
  const enter = async (host: string) => {
    const token = await lab.ok("manager", "swarm", "join-token", "-q", "worker");
    const manager = at("manager").includes(":") ? `[${at("manager")}]` : at("manager");
    await lab.joinSwarm(host, "--token", token, ...places(host), `${manager}:2377`);
  };

  before(async () => {
    if (newer) process.env.SKEIN_LAB_DOCKERD = newerDocker();
    lab = await TestLab.up(name, subnet, {
      hosts: dockerd === "worker-1" ? 3 : 2,
      ...(dockerd && { dockerd: [dockerd] }),
    });
    const shell = async (line: string) => ({ out: (await runCommand(["sh", "-c", line])).stdout });
    wire = new Wire({ dir, device: lab.lab.spec.bridge, run: shell }, marker);
    for (const [host, address] of Object.entries(addresses ?? {})) {
      const { code, stderr } = await lab.in(host, "ip", "addr", "add", `${address}/64`, "dev", "eth0", "nodad");
      assert.equal(code, 0, stderr);
    }
    await lab.ok("manager", "swarm", "init", ...places("manager"), "--data-path-port", port);
    await enter("worker-1");
    if (dockerd === "worker-1") await lab.hasIngress("worker-1");
  });
  after(async () => {
    await lab?.[Symbol.asyncDispose]();
    rmSync(dir, { recursive: true, force: true });
  });

  test(`${title}: containers reach each other, with MTU-sized packets, and no plaintext is sent`, async () => {
    await using capture = await wire.capture();
    for (const [net, { option }] of Object.entries(networks)) {
      await lab.ok("manager", "network", "create", "-d", "overlay", "--attachable", "--opt", option, net);
      await boxes(lab, net, pair);
    }
    for (const flow of flows) {
      const { net, from, to } = flow;
      await eventually(`${from} reaches ${to} on ${net}`, () => reaches(lab, flow));
      assert.ok(await reaches(lab, flow, networks[net]?.mtu), `full packets from ${from} on ${net}`);
    }
    assertEncrypted(title, await capture.count(), ways);
  });

  test(`${title}: neither a container nor a local user can send into an encrypted overlay`, async () => {
    const flow = flows.find(({ net, from }) => from !== dockerd && networks[net]?.option === "encrypted");
    assert.ok(flow);
    await assertTunnelGuarded(lab, flow, at(flow.to), Number(port));
  });

  test(`${title}: a flood both ways loses nothing`, async () => {
    await using capture = await wire.capture();
    const stop = await flood(lab, flows);
    await hold("the flood lasts", 10_000);
    const counts = await stop();
    printLosses(title, counts);
    assert.ok(counts.every(({ lost }) => lost === 0));
    assertEncrypted(`${title}, flood`, await capture.count(), ways);
  });

  // Docker's managers rotate keys only every twelve hours.
  if (dockerd !== "worker-1") return;
  test(`${title}: all keys change because a node is removed, and no packet is lost`, async () => {
    const keys = async () => {
      const { stdout } = await lab.in("worker-1", "ip", "xfrm", "state", "list");
      return [...stdout.matchAll(/spi (0x\w+)/g)].map(([, spi]) => spi);
    };
    const before = await keys();
    assert.ok(before.length >= 4, String(before));
    await enter("worker-2");
    await using capture = await wire.capture();
    const stop = await flood(lab, flows);
    await lab.ok("manager", "node", "rm", "--force", "worker-2");
    const isNew = async () => {
      const now = await keys();
      return now.length >= 4 && now.every((spi) => !before.includes(spi));
    };
    await eventually("Docker's node has other keys", isNew, 240_000);
    const counts = await stop();
    printLosses(`${title}, all keys changed`, counts);
    assert.ok(counts.every(({ lost }) => lost === 0));
    assertEncrypted(`${title}, all keys changed`, await capture.count(), ways);
  });
}
