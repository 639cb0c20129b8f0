/** `skein hosts upgrade` names the services that it will pin, from what the API of 0.6 shows. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempDisposableSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { defaultPinLines } from "../../../../src/cli/hosts/default-pins.ts";
import { SCHEMA_VERSION, schemaVersionAfter } from "../../../../src/swarm/specs/schema-version.ts";

const service = (Name: string, Type: string, Source: string, Order: string) => ({
  ID: Name,
  Spec: {
    Name,
    TaskTemplate: { ContainerSpec: { Image: "app", Mounts: [{ Type, Source, Target: "/data" }] } },
    Mode: { Replicated: { Replicas: 1 } },
    UpdateConfig: { Order },
  },
});

test("the services are listed while a manager lacks default pins", async () => {
  const services = [
    service("db", "volume", "data", "stop-first"),
    service("site", "volume", "uploads", "start-first"),
    service("proxy", "bind", "/srv/certs", "start-first"),
  ];
  using dir = mkdtempDisposableSync(join(tmpdir(), "pins-"));
  const path = join(dir.path, "engine.sock");
  await using server = createServer((_request, response) =>
    response.setHeader("Content-Type", "application/json").end(JSON.stringify(services)),
  ).listen(path);
  await once(server, "listening");
  const linesFor = (...nodes: [boolean, number][]) =>
    defaultPinLines({
      manager: { kind: "unix", path },
      nodes: nodes.map(([isManager, schemaVersion]) => ({ isManager, schemaVersion })),
    });
  const lines = await linesFor([true, SCHEMA_VERSION], [true, schemaVersionAfter("volumes")]);
  assert.match(lines.join("\n"), /^Once .* their bind mounts.*: proxy \(\/srv\/certs\)\n.*:ro.*$/);
  assert.deepEqual(await linesFor([true, SCHEMA_VERSION], [false, 0]), []);
});
