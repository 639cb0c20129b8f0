import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import type { Readable } from "node:stream";
import { after, before, test } from "node:test";
import { gzipSync } from "node:zlib";
import { pack } from "tar-stream";
import { hostPlatform, type Platform } from "../../../src/base/platform.ts";
import { type Bench, bench, busyboxTar } from "../../unit/runtime/support.ts";

let b: Bench;
before(async () => {
  b = await bench();
});
after(() => b[Symbol.asyncDispose]());

const blobOf = (mediaType: string, bytes: Buffer) => ({
  bytes,
  descriptor: { mediaType, digest: `sha256:${createHash("sha256").update(bytes).digest("hex")}`, size: bytes.length },
});
const oci = "application/vnd.oci.image";

test("a two-platform image reports both platforms and their attestations", async () => {
  const tar = Buffer.concat(await Array.fromAsync(busyboxTar({ "etc/motd": "both\n" }) as AsyncIterable<Buffer>));
  const layer = blobOf(`${oci}.layer.v1.tar+gzip`, gzipSync(tar));
  const diffId = blobOf("", tar).descriptor.digest;
  const document = (type: string, value: object) =>
    blobOf(`${oci}.${type}.v1+json`, Buffer.from(JSON.stringify(value)));
  const imageFor = (architecture: string) => {
    const config = document("config", { architecture, os: "linux", rootfs: { type: "layers", diff_ids: [diffId] } });
    const parts = { config: config.descriptor, layers: [layer.descriptor] };
    return { config, manifest: document("manifest", { schemaVersion: 2, ...parts }), architecture };
  };
  const { architecture: here } = hostPlatform();
  const away = here === "arm64" ? "amd64" : "arm64";
  const [own, other] = [imageFor(here), imageFor(away)];
  const note = document("manifest", {
    schemaVersion: 2,
    config: other.config.descriptor,
    layers: [],
    annotations: { note: "of the other" },
  });
  const index = document("index", {
    schemaVersion: 2,
    manifests: [
      ...[other, own].map(({ manifest, architecture }) => ({
        ...manifest.descriptor,
        platform: { os: "linux", architecture },
      })),
      {
        ...note.descriptor,
        platform: { os: "unknown", architecture: "unknown" },
        annotations: { "vnd.docker.reference.digest": other.manifest.descriptor.digest },
      },
    ],
  });
  const archive = pack();
  for (const { bytes, descriptor } of [layer, own.config, own.manifest, other.config, other.manifest, note, index]) {
    archive.entry({ name: `blobs/sha256/${descriptor.digest.slice(7)}` }, bytes);
  }
  const named = { ...index.descriptor, annotations: { "io.containerd.image.name": "docker.io/library/both:1" } };
  archive.entry({ name: "index.json" }, JSON.stringify({ schemaVersion: 2, manifests: [named] }));
  archive.finalize();
  const { images } = b.runtime;
  assert.deepEqual(await images.load(archive as unknown as Readable), ["docker.io/library/both:1"]);

  const members = async () => {
    const image = await images.find("both:1");
    assert.equal(image?.architecture, here);
    return await images.members()(image);
  };
  const size = [other.manifest, other.config, layer].reduce((sum, { bytes }) => sum + bytes.length, 0);
  const [image, said, ...more] = await members();
  assert.deepEqual(more, []);
  assert.deepEqual(
    [image?.manifest, image?.platform.architecture, image?.size, image?.about, image?.used],
    [other.manifest.descriptor, away, size, undefined, undefined],
  );
  assert.equal(said?.about, other.manifest.descriptor.digest);

  const used = await images.find("both:1", { os: "linux", architecture: away, variant: "" });
  assert.equal(used?.architecture, away);
  assert.deepEqual((await members())[0]?.used, { id: other.config.descriptor.digest, size: used.size });
  const single = await images.find("box");
  assert.deepEqual(single && (await images.members()(single)), []);
});

test("an index that lacks this host's platform is loaded as its first image", async () => {
  const document = (type: string, value: object) =>
    blobOf(`${oci}.${type}.v1+json`, Buffer.from(JSON.stringify(value)));
  const platform = { os: "linux", architecture: "s390x" };
  const config = document("config", { ...platform, rootfs: { type: "layers", diff_ids: [] } });
  const manifest = document("manifest", { schemaVersion: 2, config: config.descriptor, layers: [] });
  const index = document("index", { schemaVersion: 2, manifests: [{ ...manifest.descriptor, platform }] });
  const load = (platforms: Platform[]) => {
    const archive = pack();
    for (const { bytes, descriptor } of [config, manifest, index])
      archive.entry({ name: `blobs/sha256/${descriptor.digest.slice(7)}` }, bytes);
    archive.entry({ name: "index.json" }, JSON.stringify({ schemaVersion: 2, manifests: [index.descriptor] }));
    archive.finalize();
    return b.runtime.images.load(archive as unknown as Readable, undefined, platforms);
  };
  await assert.rejects(load([hostPlatform()]), /no image for/);
  assert.deepEqual(await load([]), [config.descriptor.digest]);
});
