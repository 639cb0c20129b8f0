/** `skein https enable` chooses an encryption that passes between the nodes, and no request is readable on the link. */
// @user-mode
import assert from "node:assert/strict";
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { removeTree } from "../../../src/base/storage/remove-tree.ts";
import { runCommand } from "../../../src/lab/process.ts";
import { serveNames, startPebble } from "../../support/https/authority.ts";
import { skeinOk, Visitor } from "../../support/https/client.ts";
import { httpsArchive } from "../../support/https/images.ts";
import { selfSigned } from "../../support/https/own-certificate.ts";
import { TestLab } from "../../support/lab.ts";
import { assertEncrypted, Wire } from "../wire.ts";

const DOMAIN = "shop.example.com";
const COOKIE = "session=never-on-the-link";

test("requests from the proxy to a service on another node are encrypted", async () => {
  await using held = new AsyncDisposableStack();
  const dir = held.adopt(mkdtempSync(join(tmpdir(), "wire-")), removeTree);
  const lab = held.use(await TestLab.up("vmhttps", "10.48.3.0/24", { hosts: 2 }));
  const docker = (...args: string[]) => lab.ok("manager", ...args);
  await lab.swarm();
  await docker("load", "--input", await httpsArchive("proxy"));
  held.use(await serveNames(lab, new Map()));
  const pebble = held.use(await startPebble(lab, 14_000));
  const enabled = await skeinOk(
    lab,
    "manager",
    "https",
    "enable",
    "--yes",
    "--email",
    "ops@shop.test",
    ...pebble.flags,
  );
  assert.match(enabled, /is encrypted with WireGuard/);
  assert.doesNotMatch(await docker("network", "ls"), /probe/);

  const { cert, pem } = await selfSigned([DOMAIN]);
  writeFileSync(join(dir, "tls"), pem);
  await docker("secret", "create", "tls", join(dir, "tls"));
  await docker("network", "create", "--driver", "overlay", "--opt", "encrypted=wireguard", "shop");
  await docker(
    ...["service", "create", "--detach", "--no-resolve-image", "--name=shop", "--constraint=node.role==worker"],
    ...[`--label=skein.https.80.domains=${DOMAIN}`, "--label=skein.https.certificate=tls"],
    ...["--network=shop", "--network=skein-https", "skein/hello"],
  );
  const visitor = new Visitor(lab, cert);
  await visitor.serial(["manager", "worker-1"], DOMAIN);

  const run = async (line: string) => ({ out: (await runCommand(["sh", "-c", line])).stdout });
  await using capture = await new Wire({ dir, device: lab.lab.spec.bridge, run }, Buffer.from(COOKIE)).capture();
  // The header needs several packets of the full size.
  const headers = { cookie: COOKIE.repeat(200) };
  for (let request = 0; request < 20; request++)
    assert.equal((await visitor.fetch("manager", DOMAIN, { headers })).status, 200);
  assertEncrypted("requests", await capture.count(), ["wireguard"]);
});
