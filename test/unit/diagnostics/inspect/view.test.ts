import assert from "node:assert/strict";
import { test } from "node:test";
import { VERSION } from "../../../../src/engine/version.ts";
import { testHost } from "../../engine/fakes.ts";

test("a host outside a swarm has a status, no gossip, no ports, and clear not-found errors", async () => {
  await using host = await testHost();
  const { views } = host.diagnostics;
  const status = await views.status();
  assert.deepEqual([status.swarm.state, status.swarm.role, status.gossip], ["inactive", "none", undefined]);
  assert.deepEqual(status.warnings, []);
  assert.throws(() => views.gossip(), /not in a swarm/);
  assert.throws(() => views.service("web"), /service web not found on any network of this node/);
  await assert.rejects(views.network("nix"), /network nix not found/);
  assert.deepEqual(views.ports("8080"), []);
  for (const bad of ["0", "65536", "http", "80/icmp", "80/", "-1", "8080x"]) {
    assert.throws(() => views.ports(bad), /invalid port/, bad);
  }
});

test("clients get the Docker release of this API version, and Skein's own version", async () => {
  await using host = await testHost();
  const version = (await host.engine.system.version()) as {
    Version: string;
    Platform: { Name: string };
    Components: { Name: string; Version: string }[];
  };
  const info = await host.engine.system.info();
  assert.deepEqual([version.Version, info.ServerVersion], ["29.10.2", "29.10.2"]);
  assert.equal(version.Platform.Name, `Skein ${VERSION}`);
  const components = Object.fromEntries(version.Components.map(({ Name, Version }) => [Name, Version]));
  assert.deepEqual([components.Engine, components.Skein], ["29.10.2", VERSION]);
});
