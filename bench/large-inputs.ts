/**
 * What is large, beside the real Docker Engine of this machine: ranges of ports, somebody's blocklist or routes, a long log, a busy disk.
 * How long it takes, and how long others wait meanwhile. Root. `bin/node bench/large-inputs.ts`.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { HostSpec } from "../src/lab/spec.ts";
import { TestLab } from "../test/support/lab.ts";
import { ask, watched } from "./support/api.ts";
import { row } from "./support/rows.ts";

const TIMES = 3;
/** Docker has two processes for each. */
const PORTS = 300;
const FILES = 300_000;
const BLOCKED = 200_000;
const ROUTES = 300_000;

await using lab = await TestLab.up("large", "10.74.16.0/24", { names: ["skein", "docker"], dockerd: ["docker"] });
const hosts = [lab.host("skein"), lab.host("docker")];

async function both(
  name: string,
  job: (host: HostSpec) => Promise<unknown>,
  prepare?: (host: HostSpec) => Promise<unknown>,
): Promise<void> {
  const found = hosts.map((host) => ({ host, ms: [] as number[], waited: [] as number[] }));
  for (let turn = 0; turn < TIMES; turn++) {
    for (const { host, ms, waited } of found) {
      await prepare?.(host);
      const one = await watched(host, () => job(host));
      ms.push(one.ms);
      waited.push(one.waited);
    }
  }
  const [ours, theirs] = found;
  if (!ours || !theirs) return;
  row(name, "ms", ours.ms, theirs.ms);
  row(`${name}: the longest /_ping`, "ms", ours.waited, theirs.waited);
}

const run = (host: HostSpec, ...options: string[]) => lab.ok(host.name, "run", "--rm", ...options, "alpine", "true");

for (const { name, address } of hosts) {
  // A host that has connections.
  await lab.ok(name, "run", "-d", "-p", "81:81", "alpine", "sleep", "100000");
  await lab.in(name, "curl", "-m", "1", `${address}:81`);
}
const range = `10001-${10_000 + PORTS}`;
await both(`run --rm -p, ${PORTS} UDP ports`, (host) => run(host, "-p", `${range}:${range}/udp`));

await both(
  "rm of a container with a log of 500 MB",
  (host) => ask(host, "DELETE", "/containers/talker"),
  async (host) => {
    const talk = "yes $(printf %01000d 0) | head -470000";
    await lab.ok(host.name, "run", "-d", "--name", "talker", "alpine", "sh", "-c", talk);
    await ask(host, "POST", "/containers/talker/wait");
    await lab.in(host.name, "sync");
  },
);

const names = `seq ${FILES} | xargs touch`;
for (const { name } of hosts)
  await lab.ok(name, "run", "--rm", "-v", "spool:/v", "-w", "/v", "alpine", "sh", "-c", names);
await both("run --rm with a volume of 300,000 files", (host) => run(host, "-v", "spool:/mnt"));

/** A gigabyte that somebody has written and the disk has not got yet. */
const unwritten = ({ name, stateDir }: HostSpec) =>
  lab.in(name, "sh", "-c", 'rm -f "$0"; sync; dd if=/dev/zero of="$0" bs=1M count=1000', join(stateDir, "unwritten"));
await both("run --rm with a new volume beside 1 GB not yet flushed", (host) => run(host, "-v", "/etc"), unwritten);
for (const { name } of hosts) await lab.ok(name, "create", "--name", "stopped", "alpine");
await both(
  "cp into a stopped container beside the same",
  ({ name }) => lab.ok(name, "cp", "/etc/hostname", "stopped:/"),
  unwritten,
);

for (const { name, stateDir } of hosts) await lab.in(name, "rm", join(stateDir, "unwritten"));
const busy = join(lab.host("skein").stateDir, "busy");
const write = 'until [ -e "$0.end" ]; do dd if=/dev/zero of="$0" bs=1M count=1000 conv=fsync; done; rm "$0"';
const writer = spawn("sh", ["-c", write, busy], { stdio: "ignore" });
try {
  await both("a volume, a network and a container made and removed beside a writer at full speed", async (host) => {
    for (const kind of ["volumes", "networks"]) await ask(host, "POST", `/${kind}/create`, { Name: "busy" });
    const HostConfig = { NetworkMode: "busy", Binds: ["busy:/data"] };
    await ask(host, "POST", "/containers/create?name=busy", { Image: "alpine", Cmd: ["true"], HostConfig });
    for (const step of ["start", "wait"]) await ask(host, "POST", `/containers/busy/${step}`);
    for (const kind of ["containers", "networks", "volumes"]) await ask(host, "DELETE", `/${kind}/busy`);
  });
} finally {
  writeFileSync(`${busy}.end`, "");
  await once(writer, "exit");
}

/** On each host, `command` with a file of this text as its last word. */
async function load(what: string, text: string, ...command: string[]): Promise<void> {
  for (const { name, stateDir } of hosts) {
    const file = join(stateDir, what);
    writeFileSync(file, text);
    const { code, stderr } = await lab.in(name, ...command, file);
    if (code !== 0) throw new Error(`${name}: no ${what}: ${stderr}`);
  }
}

const subnets = Array.from({ length: BLOCKED }, (_, n) => `${20 + (n >> 16)}.${(n >> 8) & 255}.${n & 255}.0/25`);
const blocklist = `table inet other { set bad { type ipv4_addr; flags interval; elements = { ${subnets} }; }; }\n`;
await load("blocklist", blocklist, "nft", "-f");
await both("run --rm -p beside a blocklist of 200,000 subnets", (host) => run(host, "-p", "80:80"));

const routes = Array.from(
  { length: ROUTES },
  (_, n) => `route add ${30 + (n >> 16)}.${(n >> 8) & 255}.${n & 255}.0/24 dev eth0\n`,
);
await load("routes", routes.join(""), "ip", "-batch");
await both("network create, rm beside 300,000 routes", async (host) => {
  await ask(host, "POST", "/networks/create", { Name: "routed" });
  await ask(host, "DELETE", "/networks/routed");
});
