/** Whole pulls and pushes against the mock registry: mirrors, platforms, media types, and the spelling of configurations. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { PassThrough, Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { gzipSync } from "node:zlib";
import { pack } from "tar-stream";
import { cpuPlatform } from "../../../src/base/cpu-level.ts";
import { hostPlatform } from "../../../src/base/platform.ts";
import { connectContainerd } from "../../../src/runtime/containerd/client.ts";
import { addLabels } from "../../../src/runtime/images/content.ts";
import { diskSpaceAt } from "../../../src/runtime/images/disk-space.ts";
import { gzipped } from "../../../src/runtime/images/gzip.ts";
import { mediaTypes } from "../../../src/runtime/images/manifest.ts";
import type { Progress } from "../../../src/runtime/types.ts";
import { account as auth, digestOf, knownHosts, MockRegistry } from "../../support/mock-registry.ts";
import { type Bench, bench } from "../../unit/runtime/support.ts";

let b: Bench;
let mirrors: readonly [MockRegistry, MockRegistry];
before(async () => {
  knownHosts({});
  mirrors = [await MockRegistry.start({ public: true }), await MockRegistry.start({ public: true })];
  b = await bench(undefined, { registries: { insecure: [], mirrors: mirrors.map(({ host }) => `http://${host}/`) } });
});
after(() => Promise.all([b, ...mirrors].map((one) => one[Symbol.asyncDispose]())));

const json = (value: unknown) => Buffer.from(JSON.stringify(value));

function tarOf(files: Iterable<readonly [string, Buffer | string]>): Promise<Buffer> {
  const tar = pack();
  for (const [name, content] of files) tar.entry({ name, mtime: new Date(0) }, content);
  tar.finalize();
  return buffer(Readable.from(tar));
}

/** An image whose one layer is unique to `tag`. */
async function addImage(registry: MockRegistry, repository: string, tag: string, more: object = {}) {
  const layer = registry.addBlob(await tarOf([["tag", tag]]), mediaTypes.dockerLayer);
  const rootfs = { type: "layers", diff_ids: [layer.digest] };
  const config = registry.addBlob(json({ ...hostPlatform(), rootfs, ...more }), mediaTypes.dockerConfig);
  const mediaType = mediaTypes.dockerManifest;
  const bytes = json({ schemaVersion: 2, mediaType, config, layers: [layer] });
  return { id: config.digest, layer, bytes, manifest: registry.addManifest(repository, tag, mediaType, bytes) };
}

const listOf = (manifests: readonly object[]) =>
  json({ schemaVersion: 2, mediaType: mediaTypes.dockerList, manifests });

test("a pull moves to the next endpoint when a mirror lacks a layer or fails to serve it", async () => {
  const [first, second] = mirrors;
  for (const fault of ["missing", "failing", "corrupt"]) {
    const { id, layer } = await addImage(first, "library/app", fault);
    await addImage(second, "library/app", fault);
    if (fault === "missing") first.blobs.delete(layer.digest);
    if (fault === "corrupt") first.blobs.set(layer.digest, Buffer.alloc(layer.size));
    first.intercept = ({ url }) =>
      fault === "failing" && url.pathname.endsWith(layer.digest) ? { status: 503 } : undefined;
    assert.equal(await b.runtime.images.pull(`app:${fault}`, { auth }), id, fault);
  }
  const { layer } = await addImage(first, "library/app", "last");
  first.blobs.delete(layer.digest);
  await assert.rejects(b.runtime.images.pull("app:last", {}), /ENOTFOUND registry-1\.docker\.io/);
  assert.ok(!first.requests.some(({ authorization }) => authorization?.startsWith("Basic")));
});

test("images that are pulled at the same time download their common layer once", async () => {
  await using registry = await MockRegistry.start({ public: true });
  const names = ["a", "b", "c"];
  const [first] = await Promise.all(names.map((author) => addImage(registry, author, "shared", { author })));
  await Promise.all(names.map((name) => b.runtime.images.pull(`${registry.host}/${name}:shared`, {})));
  assert.equal(registry.requests.filter(({ url }) => url.pathname.endsWith(first?.layer.digest ?? "")).length, 1);
});

test("a layer's retry is shown in the progress", async () => {
  await using registry = await MockRegistry.start({ public: true });
  const { layer } = await addImage(registry, "app", "retried");
  let failures = 1;
  registry.intercept = ({ url }) =>
    url.pathname.endsWith(layer.digest) && failures-- > 0 ? { status: 502 } : undefined;
  const progress: Progress[] = [];
  await b.runtime.images.pull(`${registry.host}/app:retried`, { onProgress: (one) => progress.push(one) });
  assert.equal(progress.find(({ status }) => status === "Retrying in 1 second")?.id, layer.digest.slice(7, 19));
});

test("the entry of an index is chosen as by Docker", async () => {
  await using registry = await MockRegistry.start({ public: true });
  const own = [cpuPlatform().architecture, cpuPlatform().variant].filter(Boolean).join("/");
  const cases: [wanted: string | undefined, entries: string[], chosen: string | undefined][] = [
    [undefined, ["s390x", "none"], "none"],
    [undefined, ["none", hostPlatform().architecture, own], own],
    ["linux/amd64", ["none", "386", "amd64/v2"], "386"],
    ["linux/amd64/v3", ["386", "amd64", "amd64/v2", "amd64/v4"], "amd64/v2"],
    ["linux/arm64", ["arm/v6", "arm/v7", "amd64"], "arm/v7"],
    ["linux/arm64", ["arm/v7", "arm64/v8"], "arm64/v8"],
    ["linux/386", ["amd64", "unknown"], undefined],
  ];
  for (const [platform, entries, chosen] of cases) {
    const ids = new Map<string | undefined, string>();
    const manifests = [];
    for (const entry of entries) {
      const [architecture, variant] = entry.split("/");
      const { id, manifest } = await addImage(registry, "app", "entry", { comment: entry });
      ids.set(entry, id);
      manifests.push({ ...manifest, ...(entry !== "none" && { platform: { os: "linux", architecture, variant } }) });
    }
    registry.addManifest("app", "index", mediaTypes.dockerList, listOf(manifests));
    const pulled = b.runtime.images.pull(`${registry.host}/app:index`, { ...(platform && { platform }) });
    if (chosen) assert.equal(await pulled, ids.get(chosen), `${platform} of ${entries}`);
    else await assert.rejects(pulled, /no matching manifest for linux\/386/);
  }
});

test("a configuration's keys are read in any case", async () => {
  await using registry = await MockRegistry.start({ public: true });
  await addImage(registry, "app", "nix", { Config: { EntryPoint: ["/run"], user: "web", env: ["A=b"] } });
  await b.runtime.images.pull(`${registry.host}/app:nix`, {});
  const { Entrypoint, User, Env } = (await b.runtime.images.find(`${registry.host}/app:nix`))?.config ?? {};
  assert.deepEqual({ Entrypoint, User, Env }, { Entrypoint: ["/run"], User: "web", Env: ["A=b"] });
});

test("a loaded Docker manifest list is pushed, to ECR, offered as pushed, and saved under its own media type", async () => {
  await using source = await MockRegistry.start();
  await using registry = await MockRegistry.start({ ecr: true });
  const name = `${registry.host}/app:list`;
  const manifests = [];
  for (const architecture of [hostPlatform().architecture, "s390x"]) {
    const { bytes } = await addImage(source, "app", architecture, { architecture });
    manifests.push({ ...source.addBlob(bytes, mediaTypes.dockerManifest), platform: { os: "linux", architecture } });
  }
  const list = source.addBlob(listOf(manifests), mediaTypes.dockerList);
  const archive = await tarOf([
    ["oci-layout", '{"imageLayoutVersion":"1.0.0"}'],
    [
      "index.json",
      json({ schemaVersion: 2, manifests: [{ ...list, annotations: { "io.containerd.image.name": name } }] }),
    ],
    ...[...source.blobs].map(([digest, bytes]) => [`blobs/${digest.replace(":", "/")}`, bytes] as const),
  ]);
  await b.runtime.images.load(Readable.from([archive]));
  const { digest } = await b.runtime.images.push(name, { auth });
  const pushed = registry.manifests.get("app:list");
  assert.deepEqual([pushed?.mediaType, digestOf(pushed?.bytes ?? "")], [mediaTypes.dockerList, digest]);
  // A removal runs the garbage collector.
  const unrelated = await b.runtime.images.importTar(Readable.from([await tarOf([["a", "b"]])]), {});
  await b.runtime.images.remove(unrelated, { inUse: () => undefined });
  for (const { platform } of manifests) {
    await using offer = await b.runtime.images.offer(`${registry.host}/app@${digest}`, { ...platform, variant: "" });
    assert.equal(offer?.sizes.size, 4);
    for (const blob of offer.sizes.keys()) {
      const whole: Buffer = await buffer(offer.read(blob, 0));
      assert.equal(digestOf(whole), blob);
      assert.deepEqual(await buffer(offer.read(blob, 15)), whole.subarray(15));
    }
  }
  const out = new PassThrough();
  const [saved] = await Promise.all([buffer(out), b.runtime.images.save([name], out).then(() => out.end())]);
  assert.ok(saved.includes(JSON.stringify(list).slice(1, -1)), "index.json describes the list");
});

/** Imports and pushes a layer with incompressible data, and returns the name and the pushed layer. */
async function pushNoise(registry: MockRegistry, repository: string) {
  const name = `${registry.host}/${repository}:latest`;
  const archive = await tarOf([["noise", randomBytes(2_000_000)]]);
  const id = await b.runtime.images.importTar(Readable.from([archive]), { reference: name });
  const { digest } = await b.runtime.images.push(name, { auth });
  const manifest = JSON.parse(String(registry.manifests.get(`${repository}:latest`)?.bytes));
  return { name, id, archive, digest, manifest, layer: manifest.layers[0] };
}

async function assertOffered(reference: string): Promise<void> {
  await using offer = await b.runtime.images.offer(reference, hostPlatform());
  assert.ok(offer);
  assert.ok(offer.sizes.has(reference.split("@")[1] ?? ""));
  for (const blob of offer.sizes.keys()) assert.equal(digestOf(await buffer(offer.read(blob, 0))), blob);
}

test("a pull does not download a layer that this host has pushed, and the image keeps its digest", async () => {
  await using registry = await MockRegistry.start();
  const { manifest, layer, archive } = await pushNoise(registry, "base");
  const own = await tarOf([["own", "layer"]]);
  const derive = (tag: string, base: object, diffId = digestOf(archive)) => {
    const rootfs = { type: "layers", diff_ids: [diffId, digestOf(own)] };
    const config = registry.addBlob(json({ ...hostPlatform(), rootfs, author: tag }), manifest.config.mediaType);
    const bytes = json({ ...manifest, config, layers: [base, registry.addBlob(gzipSync(own), layer.mediaType)] });
    registry.addManifest("app", tag, manifest.mediaType, bytes);
    return digestOf(bytes);
  };
  const digest = derive("good", layer);
  await b.runtime.images.pull(`${registry.host}/app:good`, { auth });
  assert.ok(!registry.requests.some(({ method, url }) => method === "GET" && url.pathname.endsWith(layer.digest)));
  await b.runtime.images.remove(`${registry.host}/base:latest`, { inUse: () => undefined });
  await assertOffered(`${registry.host}/app@${digest}`);
  assert.equal((await b.runtime.images.push(`${registry.host}/app:good`, { auth })).digest, digest);

  derive("other", registry.addBlob(gzipSync(await tarOf([["not", "the base"]])), layer.mediaType));
  await assert.rejects(b.runtime.images.pull(`${registry.host}/app:other`, { auth }), /is not the layer/);
  derive("size", { ...layer, size: layer.size + 1 });
  registry.blobs.delete(layer.digest);
  await assert.rejects(b.runtime.images.pull(`${registry.host}/app:size`, { auth }));
});

test("a layer that an earlier version has pushed keeps its digest in offers and pushes", async () => {
  await using registry = await MockRegistry.start();
  const { name, archive, digest, layer } = await pushNoise(registry, "earlier");
  await assertOffered(`${registry.host}/earlier@${digest}`);
  const earlier = await buffer(gzipped([archive], "deflate"));
  assert.notEqual(digestOf(earlier), layer.digest);
  using stack = new DisposableStack();
  const socket = `${b.dir}/run/containerd/containerd.sock`;
  const containerd = stack.adopt(connectContainerd(socket, "skein", diskSpaceAt(b.dir)), (client) => client.close());
  await addLabels(containerd, digestOf(archive), { "skein.packed": `${digestOf(earlier)} ${earlier.length}` });
  const pushed = await b.runtime.images.push(name, { auth });
  assert.ok(registry.blobs.get(digestOf(earlier))?.equals(earlier));
  await assertOffered(`${registry.host}/earlier@${pushed.digest}`);
});

test("a tag does not grow older when the clock is set", async (t) => {
  const reference = "docker.io/library/dated:latest";
  await b.runtime.images.importTar(Readable.from([await tarOf([["a", "c"]])]), { reference });
  t.mock.method(Date, "now", () => Date.UTC(2100, 6));
  assert.equal(new Date((await b.runtime.images.tagged(reference))?.taggedMs ?? 0).getUTCFullYear(), 2100);
});
