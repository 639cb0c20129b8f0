/** Ordinary failures whose cause the engine knows, as `skein doctor`, `skein wait` and the console name them. */
import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { skeinOn } from "../support/alerts.ts";
import { accessibilityViolations, Browser, consoleFor } from "../support/browser.ts";
import { cable, onSmallDisk } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { eventually } from "../support/wait.ts";

const scratch = mkdtempSync(join(tmpdir(), "skein-causes-"));
let lab: TestLab;

before(async () => {
  lab = await TestLab.up("causes", "10.49.2.0/24", { hosts: 3, settings: { "metrics-addr": "127.0.0.1:9323" } });
  await onSmallDisk(lab, "worker-1", 200);
  await lab.swarm();
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  removeTree(scratch);
});

const manager = (command: string, ...rest: string[]) => lab.ok("manager", ...command.split(" "), ...rest);
const create = (name: string, node: string, flags: string, ...rest: string[]) =>
  manager(`service create -d --no-resolve-image --name ${name} --constraint node.hostname==${node} ${flags}`, ...rest);
const doctorSays = (pattern: RegExp) =>
  eventually(
    `the doctor says ${pattern}`,
    async () => pattern.exec((await skeinOn(lab, "manager", "doctor")).stdout) ?? false,
  );
const firstError = (name: string) =>
  eventually(
    `${name} fails`,
    async () => (await manager(`service ps --no-trunc --format {{.Error}} ${name}`)) || false,
  );

test("a child that is killed for memory gives the event, the flag and a finding", async () => {
  const script = "for i in 1 2; do dd if=/dev/zero of=/dev/null bs=64M count=1; sleep 2; done; exec sleep 999";
  await create("hungry", "worker-2", "--init --limit-memory 24m skein/box sh -c", script);
  await doctorSays(
    /a process in hungry\.1\.\w+ was killed: out of memory \(limit 24 MiB, kills since its start: [2-9]/,
  );
  const id = await lab.ok("worker-2", "ps", "-q");
  assert.equal(await lab.ok("worker-2", "inspect", "-f", "{{.State.Running}} {{.State.OOMKilled}}", id), "true true");
  assert.match(await lab.ok("worker-2", "events", "--since=10m", "--until=0s", "--filter=event=oom"), /container oom/);
  await manager("service rm hungry");
});

test("a crash's reason has the error above its frames, and wait prints it once", async () => {
  const script = 'echo "Error: no module express"; for i in $(seq 40); do echo "    at load (loader:$i)"; done; exit 1';
  await create("traced", "manager", "--restart-condition none skein/box sh -c", script);
  assert.match(await firstError("traced"), /last log lines: .{1,2}Error: no module express/);
  const { stdout } = await skeinOn(lab, "manager", "wait", "traced");
  assert.equal(stdout.split("no module express").length, 2, stdout);
  await manager("service rm traced");
});

test("an entrypoint with CRLF line ends or for another architecture is named", async () => {
  const foreign = readFileSync("/bin/true");
  foreign.writeUInt16LE(243, 18);
  writeFileSync(join(scratch, "foreign"), foreign, { mode: 0o755 });
  writeFileSync(join(scratch, "start.sh"), "#!/bin/sh\r\nset -e\r\nexec sleep 999\r\n", { mode: 0o755 });
  symlinkSync("start.sh", join(scratch, "begin"));
  const cases = {
    "skein/box /opt/start.sh": /\/opt\/start.sh has CRLF line ends/,
    "--init --env PATH=/bin:/opt skein/box begin": /\/opt\/begin has CRLF line ends/,
    "--workdir /opt skein/box sh start.sh": /\/opt\/start.sh has CRLF line ends/,
    "skein/box /opt/foreign": /\/opt\/foreign is built for another architecture \(riscv64, but/,
    "--init skein/box /opt/foreign": /\/opt\/foreign is built for another architecture/,
  };
  for (const [command, expected] of Object.entries(cases)) {
    await create("entry", "manager", `--restart-condition none --mount type=bind,src=${scratch},dst=/opt ${command}`);
    assert.match(await firstError("entry"), expected);
    await manager("service rm entry");
  }
});

test("a log that fills the disk is named, and its remedy frees the space", async () => {
  const free = async () => {
    const { stdout } = await lab.in("worker-1", "curl", "-s", "http://127.0.0.1:9323/metrics");
    return Number(/^skein_disk_free_bytes\{path="[^"]+"\} (\d+)$/m.exec(stdout)?.[1]);
  };
  const script = 'yes "$(seq -s " " 1000)" | head -n 60000; exec sleep 999';
  await create("noisy", "worker-1", "--init --log-driver json-file --log-opt max-file=1 skein/box sh -c", script);
  await eventually("the disk is full", async () => (await free()) < 2 ** 20);
  const [, remedy = ""] = await doctorSays(/MiB are in the log of container noisy\.1\.\w+: as root, `([^`]+)`/);
  assert.equal((await lab.in("worker-1", "sh", "-c", remedy)).code, 0);
  await eventually("the space is free", async () => (await free()) > 50 * 2 ** 20);
  await lab.ok("worker-1", "logs", "--tail=1", await lab.ok("worker-1", "ps", "-q"));
  await manager("service rm noisy");
});

test("the console shows loading, free disk space, a service that is down, and a lost manager", async () => {
  await lab.promote("manager", "worker-1", "worker-2");
  await create("db", "worker-2", "--init skein/box sleep 999");
  cable(lab, "worker-2", false);
  await doctorSays(/Nodes +WARNING +2 of 3 ready/);

  await using server = await consoleFor(lab.host("manager").socket, true);
  await using browser = await Browser.launch();
  const page = await browser.context.newPage();
  await page.goto(server.link());
  await page.getByRole("heading", { name: "The service is down." }).waitFor();
  await page.locator(".checks li", { hasText: "2 of 3 ready" }).locator(".is-warn").waitFor();
  await page.getByText(/Disk: .* free of 2\d\d M/).waitFor();
  await page.getByRole("link", { name: "Nodes", exact: true }).click();
  await page.getByRole("row", { name: /worker-1.*Disk: .* free of 2\d\d M/ }).waitFor();

  const response = Promise.withResolvers<void>();
  await page.route("**/api/**", (route) => response.promise.then(() => route.continue()));
  await page.getByRole("link", { name: "Images", exact: true }).click();
  const loading = page.getByRole("progressbar", { name: "Loading" });
  await loading.waitFor();
  assert.deepEqual(await accessibilityViolations(page), []);
  response.resolve();
  await loading.waitFor({ state: "detached" });
});
