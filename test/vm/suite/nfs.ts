/** An external volume on Linux's NFS server, which listens only on the lab's bridge. */
// @user-mode
// @slowed-clock
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { packageRoot } from "../../../src/base/installation.ts";
import { TestLab } from "../../support/lab.ts";
import { eventually } from "../../support/wait.ts";
import { must } from "../kernel.ts";

const SUBNET = "10.160.1.0/24";
const SERVER = "10.160.1.1";
const hosts = ["manager", "worker-1"];

/** Serves only NFS 4, which needs no rpcbind. What it writes to /var/lib ends with the machine. */
async function exportOverNfs(directory: string): Promise<AsyncDisposable> {
  await using cleanup = new AsyncDisposableStack();
  await must(["modprobe", "nfsd"]);
  await must(["mount", "-t", "nfsd", "nfsd", "/proc/fs/nfsd"]);
  cleanup.defer(async () => void (await must(["umount", "/proc/fs/nfsd"])));
  mkdirSync("/var/lib/nfs/v4recovery", { recursive: true });
  writeFileSync("/var/lib/nfs/etab", "");
  await must(["exportfs", "-i", "-o", "rw,fsid=0,no_root_squash,no_subtree_check", `${SUBNET}:${directory}`]);
  cleanup.use(spawn("rpc.mountd", ["--foreground", "-N", "2", "-N", "3"], { stdio: "inherit" }));
  await must(["rpc.nfsd", "--host", SERVER, "-N", "3", "--grace-time", "10", "2"]);
  cleanup.defer(async () => void (await must(["rpc.nfsd", "0"])));
  return cleanup.move();
}

test("a service on an external NFS volume is not pinned, scales, and finds its file after a drain", async () => {
  const directory = mkdtempSync(join(tmpdir(), "nfs-"));
  const share = join(directory, "share");
  mkdirSync(share);
  // The server needs the lab's bridge to start, and must outlast the lab's mounts.
  await using servers = new AsyncDisposableStack();
  await using lab = await TestLab.up("nfs", SUBNET, { hosts: hosts.length });
  servers.use(await exportOverNfs(share));
  await lab.swarm();
  const options = ["type=nfs", `o=addr=${SERVER},nfsvers=4`, "device=:/"].flatMap((option) => ["--opt", option]);
  for (const host of hosts) await lab.ok(host, "volume", "create", ...options, "share");

  const box = { image: "skein/box", init: true, command: "sleep 1000000" };
  const services = { app: { ...box, volumes: ["share:/share"] }, db: { ...box, volumes: ["plain:/data"] } };
  const file = join(directory, "stack.yml");
  writeFileSync(file, JSON.stringify({ services, volumes: { share: { external: true }, plain: {} } }));
  await lab.ok("manager", "stack", "deploy", "--detach", "--resolve-image", "never", "-c", file, "nas");

  /** The hosts of the running replicas, in the order of their slots. */
  const hostsOf = (service: string, count: number, except = "") =>
    eventually(`${service} runs ${count} replicas`, async () => {
      const format = "{{.Name}} {{.Node}} {{.CurrentState}} {{.Error}}";
      const args = ["--no-trunc", "-f", "desired-state=running", "--format", format];
      const tasks = await lab.ok("manager", "service", "ps", ...args, service);
      const running = tasks.split("\n").flatMap((task) => /\S+(?= Running)/.exec(task) ?? []);
      assert.ok(running.length === count && !running.includes(except), tasks);
      return running;
    });
  const inSlot = async (host: string, slot: number, line: string) =>
    lab.ok(host, "exec", await lab.ok(host, "ps", "-q", "-f", `name=nas_app.${slot}.`), "sh", "-c", line);

  const [home = ""] = await hostsOf("nas_app", 1);
  await inSlot(home, 1, "echo orders >/share/rows");
  assert.equal(readFileSync(join(share, "rows"), "utf8"), "orders\n");

  // The plain volume of the same stack shows that the managers have decided.
  await hostsOf("nas_db", 1);
  const skein = ["env", `DOCKER_HOST=unix://${lab.host("manager").socket}`, join(packageRoot, "bin/skein")];
  const slots = await must([...skein, "service", "ls"]);
  assert.match(slots, /^nas_db\.1 .* by default/m);
  assert.doesNotMatch(slots, /^nas_app\.1 (?!.* not pinned)/m);

  const scaled = await lab.try("manager", "service", "scale", "--detach", "nas_app=2");
  assert.deepEqual([scaled.code, scaled.stdout.trim(), scaled.stderr], [0, "nas_app scaled to 2", ""]);
  const other = hosts.find((host) => host !== home) ?? assert.fail(home);
  assert.deepEqual(await hostsOf("nas_app", 2), [home, other]);
  assert.equal(await inSlot(other, 2, "cat /share/rows"), "orders");

  await lab.ok("manager", "node", "update", "--availability", "drain", home);
  assert.deepEqual(await hostsOf("nas_app", 2, home), [other, other]);
  assert.equal(await inSlot(other, 1, "cat /share/rows"), "orders");
});
