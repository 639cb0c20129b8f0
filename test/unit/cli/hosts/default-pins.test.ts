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
  const text = (await linesFor([true, SCHEMA_VERSION], [true, 0])).join("\n");
  assert.match(text, /will be pinned.*: db, site\n.*stay=false.*\n.*stop-first.*: site\n.*writers=multiple/);
  const directories = /^Once .* their bind mounts.*: proxy \(\/srv\/certs\)\n.*:ro.*$/m;
  assert.match(text, directories);
  const [first = "", ...rest] = await linesFor([true, schemaVersionAfter("volumes")]);
  assert.match([first, ...rest].join("\n"), directories);
  assert.equal(rest.length, 1, "0.7 has pinned the volumes already");
  assert.deepEqual(await linesFor([true, SCHEMA_VERSION], [false, 0]), []);
});
