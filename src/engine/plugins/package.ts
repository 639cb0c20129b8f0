/**
 * Builds, downloads and uploads plugin packages. A package has the format of an image, with the plugin's configuration
 * in place of the image's.
 */
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { join } from "node:path";
import type { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { promisify } from "node:util";
import { invalid, messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import { removeTree, removeTreeLater } from "../../base/storage/remove-tree.ts";
import { gzipped } from "../../runtime/images/gzip.ts";
import { mediaTypes, parseManifest } from "../../runtime/images/manifest.ts";
import { choose } from "../../runtime/images/remote-content.ts";
import { openTar, retainedNamesLimit } from "../../runtime/tar/read.ts";
import type { BlobSink, BlobSource, Layer, Progress } from "../../runtime/types.ts";
import { extract } from "../files/extract.ts";
import { openInRoot } from "../../runtime/paths/open-in-root.ts";
import { archiveStream } from "../files/tar.ts";
import { checkPluginConfig, type PluginConfig, pluginConfig } from "./config.ts";
import { blobPath, type PluginRecord } from "./store.ts";
import {
  createReadStream,
  createWriteStream,
  type DescriptorPath,
  existsSync,
  listRawNamesSync,
  lstatIfAny,
  mkdirSync,
  readFileSync,
  renameSync,
  type SettledPath,
  statSync,
} from "../../runtime/paths/calls.ts";
import { type Raw, raw, rawOfBytes, rawPath, sliceRaw, trustedPath } from "../../runtime/paths/byte-paths.ts";
import { packTree } from "../files/pack-tree.ts";

const CONFIG_TYPE = "application/vnd.docker.plugin.v1+json";
const MAX_CONFIG = 4 * 1024 * 1024;
const WHITEOUT = ".wh.";
const OPAQUE = ".wh..wh..opq";

type Digests = Pick<PluginRecord, "Config" | "Blobsums" | "Manifest">;
type Report = (progress: Progress) => void;
type Bytes = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

const shortOf = (digest: string): string => digest.slice("sha256:".length).slice(0, 12);
const digestOf = (bytes: Uint8Array): string => `sha256:${createHash("sha256").update(bytes).digest("hex")}`;
const blobFile = (dir: string, digest: string) => trustedPath(blobPath(dir, digest));
const flush = (dir: string) => promisify(execFile)("sync", ["--file-system", dir]);

function parseConfig(bytes: Buffer): PluginConfig {
  let config: PluginConfig;
  try {
    config = pluginConfig(JSON.parse(bytes.toString("utf8")), "");
  } catch (error) {
    throw invalid(`failed to parse config: ${messageOf(error)}`);
  }
  checkPluginConfig(config);
  return config;
}

async function writeBlob(dir: string, bytes: Bytes): Promise<string> {
  const hash = createHash("sha256");
  const partial = trustedPath(join(dir, "blobs", hexId()));
  async function* hashed() {
    for await (const chunk of bytes) {
      hash.update(chunk);
      yield chunk;
    }
  }
  await pipeline(hashed, createWriteStream(partial, { mode: 0o600 }));
  const digest = `sha256:${hash.digest("hex")}`;
  renameSync(partial, blobFile(dir, digest));
  return digest;
}

/** Builds a plugin in `dir` from an archive with `config.json` and `rootfs`. */
export async function buildPlugin(dir: string, archive: Readable): Promise<{ config: PluginConfig; digests: Digests }> {
  const context = join(dir, "context");
  const rootfs = join(dir, "rootfs");
  mkdirSync(trustedPath(context));
  await extract(context, "/", archive);
  using unpacked = openInRoot(context, "/");
  using file = unpacked.child(raw`config.json`);
  if (!file?.stat.isFile()) throw invalid("config not found");
  const content = file.read(MAX_CONFIG);
  if (!content) throw invalid(`config.json is larger than ${MAX_CONFIG} bytes`);
  const given = parseConfig(content);
  if (!lstatIfAny(unpacked.entry(raw`rootfs`))?.isDirectory()) throw invalid("no rootfs found");
  renameSync(unpacked.entry(raw`rootfs`), trustedPath(rootfs));
  await removeTreeLater(context);
  using root = openInRoot(rootfs, "/");
  const layer = await writeBlob(dir, gzipped(archiveStream((out) => packTree(root, out, { name: "." }))));
  // A diff ID is normally that of the uncompressed layer, but for plugins Docker uses the compressed layer's digest.
  const config = { ...given, rootfs: { type: "layers", diff_ids: [layer] } };
  const Config = await writeBlob(dir, [Buffer.from(JSON.stringify(config))]);
  await flush(dir);
  return { config, digests: { Config, Blobsums: [layer], Manifest: "" } };
}

export interface RemotePlugin {
  readonly config: PluginConfig;
  /** Downloads and unpacks the plugin into `dir`. */
  download(dir: string, report: Report, signal: AbortSignal): Promise<Digests>;
}

/** Fetches a plugin's configuration from a registry. Its layers are fetched only by the returned `download`. */
export async function openPlugin(
  reference: string,
  { source, top }: { source: BlobSource; top: string },
): Promise<RemotePlugin> {
  const document = await choose(source, await source.manifest(top));
  const { config, layers } = parseManifest(document.bytes);
  if (config.mediaType !== CONFIG_TYPE)
    throw invalid(`did not find plugin config for specified reference ${reference}`);
  if (config.size > MAX_CONFIG) throw invalid(`the plugin's configuration is larger than ${MAX_CONFIG} bytes`);
  const verify = (actual: string, expected: string) => {
    if (actual !== expected) throw new SkeinError("internal", `the registry sent ${actual} instead of ${expected}`);
  };
  const bytes = Buffer.concat(await Array.fromAsync(source.blob(config.digest, config.size)));
  verify(digestOf(bytes), config.digest);
  return {
    config: parseConfig(bytes),
    async download(dir, report, signal) {
      mkdirSync(trustedPath(join(dir, "rootfs")), 0o755);
      for (const [index, { digest, size }] of layers.entries()) {
        report({ id: shortOf(digest), status: "Downloading" });
        verify(await writeBlob(dir, source.blob(digest, size, { signal })), digest);
        await applyLayer(join(dir, "rootfs"), blobFile(dir, digest), index > 0);
        report({ id: shortOf(digest), status: "Complete" });
      }
      const Config = await writeBlob(dir, [bytes]);
      const Manifest = await writeBlob(dir, [document.bytes]);
      await flush(dir);
      report({ status: `Digest: ${top}` });
      return { Config, Blobsums: layers.map(({ digest }) => digest), Manifest };
    },
  };
}

/** Extracts a layer over `root`. With `mayDelete`, its whiteout entries first delete the files of earlier layers. */
async function applyLayer(root: string, blob: SettledPath, mayDelete: boolean): Promise<void> {
  const whiteouts: Raw[] = [];
  const retain = retainedNamesLimit();
  for await (const { header } of mayDelete ? openTar(createReadStream(blob)) : []) {
    if (header.name.includes(WHITEOUT)) retain(header.name.length);
    const path = rawPath.resolve("/", rawOfBytes(header.name));
    if (rawPath.basename(path).startsWith(WHITEOUT)) whiteouts.push(path);
  }
  const remove = (path: Raw, names: (name: Raw, dir: DescriptorPath) => Raw[]) => {
    using parent = openInRoot(root, Buffer.from(rawPath.dirname(path), "latin1"), { make: true });
    for (const name of names(rawPath.basename(path), parent.self))
      if (!["", ".", ".."].includes(name)) removeTree(parent.entry(name));
  };
  for (const path of whiteouts)
    remove(path, (name, dir) => (name === OPAQUE ? listRawNamesSync(dir) : [sliceRaw(name, WHITEOUT.length)]));
  await extract(root, "/", createReadStream(blob));
  for (const path of whiteouts) remove(path, (name) => [name]);
}

/** Uploads the package as it was created or downloaded, without what the plugin has written since. */
export async function pushPlugin(
  dir: string,
  digests: Digests,
  sink: BlobSink,
  report: Report,
): Promise<Layer["blob"]> {
  const blobOf = (mediaType: string, digest: string) => {
    if (!existsSync(blobFile(dir, digest))) throw notFound(`the blob ${digest} of this plugin is missing`);
    return { mediaType, digest, size: statSync(blobFile(dir, digest)).size };
  };
  const config = blobOf(CONFIG_TYPE, digests.Config);
  const layers = digests.Blobsums.map((digest) => blobOf(mediaTypes.dockerLayerGzip, digest));
  const bytes =
    digests.Manifest !== "" && existsSync(blobFile(dir, digests.Manifest))
      ? readFileSync(blobFile(dir, digests.Manifest))
      : Buffer.from(JSON.stringify({ schemaVersion: 2, mediaType: mediaTypes.dockerManifest, config, layers }));
  for (const blob of [...layers, config]) {
    const exists = await sink.has(blob.digest);
    if (!exists) await sink.putBlob(blob, () => createReadStream(blobFile(dir, blob.digest)));
    if (blob !== config) report({ id: shortOf(blob.digest), status: exists ? "Layer already exists" : "Pushed" });
  }
  const mediaType = parseManifest(bytes).mediaType ?? mediaTypes.ociManifest;
  const manifest = { mediaType, digest: digestOf(bytes), size: bytes.length };
  await sink.putManifest(manifest, bytes, true);
  return manifest;
}
