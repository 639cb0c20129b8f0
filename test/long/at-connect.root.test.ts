/** `--vip-at-connect`: which peer a container's socket is connected to when it dials a service's virtual IP. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { terminate } from "../../src/base/process/process.ts";
import { TIMEOUT_SCALE } from "../../src/lab/host.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { runCommand } from "../../src/lab/process.ts";
import { hasUnified, restartAtConnect, showUnified, unifiedOptions } from "../support/at-connect.ts";
import { soonStable, TestLab } from "../support/lab.ts";
import { eventually, HANG_TIMEOUT_MS } from "../support/wait.ts";

/** Connects to port 80 sixty times and prints each distinct peer address (getpeername) or error code. */
const CALLS = `
const found = new Set();
for (let times = 0; times < 60; times++) {
  const socket = net.connect({ host: process.argv[1], port: 80, signal: AbortSignal.timeout(5000) });
  found.add(await events.once(socket, "connect").then(() => socket.remoteAddress, (error) => error.code));
  socket.destroy();
  if (found.has("ABORT_ERR")) break;
}
console.log([...found].sort().join(" "));`;

const skip = unifiedOptions === undefined && "no cgroups of version 2";

test("virtual IPs at connect()", { skip }, async (t) => {
  await using lab = await TestLab.up("atc", "10.141.0.0/24", { names: ["a", "b"] });
  const docker = (...args: string[]) => lab.ok("a", ...args);

  await t.test("an unsupported host reports it", { skip: (await hasUnified(lab, "a")) && "this one can" }, async () => {
    await assert.rejects(restartAtConnect(lab, "a", true), /--vip-at-connect needs .* cgroup v2: none is mounted/);
  });

  await showUnified(lab, "a");
  await restartAtConnect(lab, "a", true);
  await lab.swarm();
  await docker(
    "network",
    "create",
    "-d",
    "overlay",
    "--attachable",
    "--ipv6",
    "--subnet",
    "10.9.0.0/24",
    "--subnet",
    "fd09::/64",
    "net",
  );
  const service = ["--name", "web", "--replicas", "3", "--network", "net", "--stop-grace-period", "0s"];
  await docker("service", "create", "-q", "--no-resolve-image", ...soonStable, ...service, "skein/hello");
  await docker("run", "-d", "--name", "client", "--network", "net", "skein/box", "sleep", "1000");
  const pin = await docker("inspect", "--format", "{{.NetworkSettings.SandboxKey}}", "client");
  const inClient = (...command: string[]) => lab.in("a", "nsenter", `--net=${pin}`, ...command);
  const named = async (name: string, type = "A") =>
    (await inClient("dig", "+short", "@127.0.0.11", name, type)).stdout.split("\n").filter(Boolean).sort();
  const peers = async (address: string) =>
    (await inClient(process.execPath, "--input-type=module", "-e", CALLS, address)).stdout.trim().split(" ");
  const reachesTasks = (count: number) =>
    eventually(`connections to reach ${count} tasks`, async () => {
      const tasks = await named("tasks.web");
      return tasks.length === count && `${await peers(vip)}` === `${tasks}` && tasks;
    });
  const vip = await eventually("the service's name", async () => (await named("web"))[0]);

  await t.test("TCP is connected to the tasks themselves, by sockets of both families", async () => {
    const tasks = await reachesTasks(3);
    assert.deepEqual(
      await peers(`::ffff:${vip}`),
      tasks.map((task) => `::ffff:${task}`),
    );
    assert.deepEqual(await peers((await named("web", "AAAA"))[0] ?? ""), await named("tasks.web", "AAAA"));
    assert.match(await docker("exec", "client", "curl", "-s", "-m", "30", "http://web/"), /^Hello from/);
    const ways = await runCommand(["bin/skein", "trace", "--host", `unix://${lab.host("a").socket}`, "client", "web"], {
      timeoutMs: HANG_TIMEOUT_MS * TIMEOUT_SCALE,
    });
    assert.match(ways.stdout, /connect\(\): TCP to \S+ goes directly to a task of web/, ways.stdout + ways.stderr);
  });

  await t.test("other protocols use the nftables load balancer", async () => {
    assert.equal((await inClient("ping", "-c1", "-W2", vip)).code, 0);
  });

  await t.test("connections follow the tasks; a service without tasks refuses them", async () => {
    for (const count of [1, 4]) {
      await docker("service", "scale", "-d", `web=${count}`);
      await reachesTasks(count);
    }
    await docker("service", "scale", "-d", "web=0");
    await eventually("a refusal", async () => `${await peers(vip)}` === "ECONNREFUSED");
    await docker("service", "scale", "-d", "web=2");
    await reachesTasks(2);
  });

  await t.test("the virtual IP is not translated for a container that has left the network", async () => {
    await docker("network", "disconnect", "net", "client");
    await inClient("ip", "addr", "add", `${vip}/32`, "dev", "lo");
    assert.deepEqual(await peers(vip), ["ECONNREFUSED"]);
    await inClient("ip", "addr", "del", `${vip}/32`, "dev", "lo");
    await docker("network", "connect", "net", "client");
    await reachesTasks(2);
  });

  await t.test("nftables translates while the daemon is down, and the next daemon takes over", async () => {
    const { daemon } = hostOf(lab.lab, "a").state;
    assert.ok(daemon && (await terminate(daemon, "SIGKILL", HANG_TIMEOUT_MS)));
    await eventually("connections to use nftables", async () => `${await peers(vip)}` === vip);
    await restartAtConnect(lab, "a", true);
    await reachesTasks(2);
  });
});
