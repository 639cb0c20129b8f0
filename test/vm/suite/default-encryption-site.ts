/** The site of docs/install.md, without its backup jobs, on a swarm that encrypts by default. Docker cannot join it. */
// @user-mode
// @slowed-clock
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { parse, stringify } from "yaml";
import { removeTree } from "../../../src/base/storage/remove-tree.ts";
import { runCommand } from "../../../src/lab/process.ts";
import { dumpImagesArchive } from "../../support/dump-images.ts";
import { serveNames, startPebble } from "../../support/https/authority.ts";
import { skeinOk, Visitor } from "../../support/https/client.ts";
import { httpsArchive } from "../../support/https/images.ts";
import { TestLab } from "../../support/lab.ts";
import { runLines } from "../../support/printed-commands.ts";
import { blockUnder, DOMAIN, shopProject } from "../../support/rented/shop.ts";
import { standInArchive } from "../../support/stand-ins.ts";
import { despiteErrors, eventually } from "../../support/wait.ts";
import { assertEncrypted, Wire } from "../wire.ts";

/** It is in the proxy's request, in the application's query and in the database's rows. */
const NOTE = "1357924680";
const settings = { "swarm-default-encryption": "wireguard" };

/** The application and the database are kept apart, so that their traffic crosses the link. */
function writeProject(dir: string): void {
  const project = parse(blockUnder("3.", "yaml"));
  const { app, migrate, db } = project.services;
  app.deploy = { ...app.deploy, replicas: 1, placement: { constraints: ["node.role==manager"] } };
  db.deploy = { placement: { constraints: ["node.role==worker"] } };
  const files = { ...shopProject(), "compose.yaml": stringify({ ...project, services: { app, migrate, db } }) };
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), text);
  }
}

test("Docker Engine receives the reason why it cannot join", async () => {
  await using lab = await TestLab.up("encdock", "10.81.4.0/24", { hosts: 2, dockerd: ["worker-1"], images: [] });
  const { address, socket } = lab.host("manager");
  await lab.ok("manager", "swarm", "init", "--advertise-addr", address);
  await runLines(lab, [`skein swarm encryption wireguard -H unix://${socket}`]);
  const token = await lab.ok("manager", "swarm", "join-token", "-q", "worker");
  const { code, stderr } = await lab.try("worker-1", "swarm", "join", "--token", token, `${address}:2377`);
  console.log(stderr);
  assert.notEqual(code, 0);
  assert.match(stderr, /encrypts its networks with WireGuard \(UDP port 51872\)/);
  assert.equal(await lab.ok("manager", "node", "ls", "--format", "{{.Hostname}}"), "manager");
});

test("neither requests nor rows are readable on the link", async () => {
  await using held = new AsyncDisposableStack();
  const dir = held.adopt(mkdtempSync(join(tmpdir(), "site-")), removeTree);
  const lab = held.use(await TestLab.up("encsite", "10.81.3.0/24", { hosts: 2, images: [], settings }));
  const hosts = ["manager", "worker-1"];
  await lab.swarm();
  for (const archive of [await standInArchive("busybox"), await httpsArchive("proxy"), await dumpImagesArchive()])
    for (const host of hosts) await lab.ok(host, "load", "--input", archive);
  held.use(await serveNames(lab, new Map([[DOMAIN, hosts.map((host) => lab.host(host).address)]])));
  const pebble = held.use(await startPebble(lab, 14_000));
  const enable = ["https", "enable", "--yes", "--email", "ops@shop.test", ...pebble.flags];
  assert.match(await skeinOk(lab, "manager", ...enable), /is encrypted with WireGuard/);
  writeProject(join(dir, "shop"));
  await runLines(lab, ["skein deploy --yes"], join(dir, "shop"));
  assert.match(await skeinOk(lab, "manager", "swarm", "encryption"), /All existing overlay networks are encrypted/);
  const visitor = new Visitor(lab, pebble.root);
  await visitor.serial(hosts, DOMAIN);

  const run = async (line: string) => ({ out: (await runCommand(["sh", "-c", line])).stdout });
  await using capture = await new Wire({ dir, device: lab.lab.spec.bridge, run }, Buffer.from(NOTE)).capture();
  for (const host of hosts) {
    const visit = async (path: string) => (await visitor.fetch(host, DOMAIN, { path })).body;
    const stores = async () => (await visit(`/cgi-bin/note?${NOTE}`)).includes("INSERT 0 1");
    await eventually(`${host} stores a note`, despiteErrors(stores));
    assert.ok((await visit("/cgi-bin/notes")).includes(NOTE));
  }
  assertEncrypted("the site", await capture.count(), ["wireguard"]);
});
