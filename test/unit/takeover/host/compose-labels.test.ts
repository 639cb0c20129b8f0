import assert from "node:assert/strict";
import { test } from "node:test";
import { withComposeImages } from "../../../../src/takeover/host/compose-labels.ts";
import { inspectedContainer } from "../../../../src/takeover/inventory.ts";

async function translated(Labels: object, hasManifests = true): Promise<string[]> {
  const identity = (name: string) => ({ id: `${name}-id`, manifest: hasManifests ? `${name}-manifest` : undefined });
  const HostConfig = { Mounts: [{ Type: "image", Source: "site", Target: "/www" }] };
  const container = inspectedContainer({ Config: { Labels }, HostConfig }, "");
  return Object.values(await withComposeImages(container, identity("app"), async (ref) => identity(ref)));
}

const by = (version: string) => ({ "com.docker.compose.version": version, "com.docker.compose.image": "old" });

test("Compose's labels get what the release that wrote them reads from the other engine", async () => {
  assert.deepEqual(await translated(by("2.40.3")), ["2.40.3", "app-id"]);
  assert.deepEqual(await translated(by("5.3.1")), ["5.3.1", "app-id"]);
  assert.deepEqual(await translated(by("5.4.0")), ["5.4.0", "app-manifest"]);
  assert.deepEqual(await translated(by("5.10.0"), false), ["5.10.0", "app-id"]);
  assert.deepEqual(await translated({ ...by(""), "com.docker.compose.image-volume-digest": "/other=a,/www=b" }), [
    "",
    "app-manifest",
    "/other=a,/www=site-manifest",
  ]);
  assert.deepEqual(await translated({ own: "old" }), ["old"]);
});
