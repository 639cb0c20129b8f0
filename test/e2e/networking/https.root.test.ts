/** HTTPS with Pebble, lego and HAProxy. `test/long/https` has the further cases. It needs a network the first time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { serveNames, startPebble } from "../../support/https/authority.ts";
import { skeinOk, Visitor } from "../../support/https/client.ts";
import { httpsArchive } from "../../support/https/images.ts";
import { useLab } from "./lab.ts";

test("one label gives every node one certificate from one order", async () => {
  const lab = await useLab();
  const nodes = lab.lab.spec.hosts.map(({ name }) => name);
  await lab.swarm();
  await lab.ok("manager", "load", "--input", await httpsArchive("proxy"));
  await using _names = await serveNames(lab, new Map([["shop.example.com", [lab.host("manager").address]]]));
  using pebble = await startPebble(lab, 14_000);
  await skeinOk(lab, "manager", "https", "enable", "--yes", "--email", "ops@shop.test", ...pebble.flags);
  await lab.ok("manager", "network", "create", "--driver", "overlay", "https-shop");
  const networks = ["--network", "https-shop", "--network", "skein-https"];
  const site = ["--label", "skein.https.80.domains=shop.example.com", ...networks, "skein/hello"];
  await lab.ok("manager", "service", "create", "--detach", "--no-resolve-image", "--name", "shop", ...site);

  const serial = await new Visitor(lab, pebble.root).serial(nodes, "shop.example.com");
  const { domains } = JSON.parse(await skeinOk(lab, "manager", "https", "ls", "--json"));
  assert.deepEqual([domains[0].state, domains[0].certificate.serial, pebble.orders()], ["valid", serial, 1]);
  await skeinOk(lab, "manager", "https", "disable", "--yes");
});
