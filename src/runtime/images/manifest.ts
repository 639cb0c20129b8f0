/** Parses image manifests, indexes and configs, validating the fields that Skein relies on. Pure. */

import { createHash } from "node:crypto";
import * as z from "zod";
import { invalid, messageOf } from "../../base/errors.ts";
import { isObject } from "../../base/collections/object.ts";
import { parseLimitedJson } from "../../base/budget.ts";

export const mediaTypes = {
  dockerManifest: "application/vnd.docker.distribution.manifest.v2+json",
  dockerList: "application/vnd.docker.distribution.manifest.list.v2+json",
  dockerConfig: "application/vnd.docker.container.image.v1+json",
  dockerLayer: "application/vnd.docker.image.rootfs.diff.tar",
  dockerLayerGzip: "application/vnd.docker.image.rootfs.diff.tar.gzip",
  ociManifest: "application/vnd.oci.image.manifest.v1+json",
  ociIndex: "application/vnd.oci.image.index.v1+json",
  ociConfig: "application/vnd.oci.image.config.v1+json",
  ociLayer: "application/vnd.oci.image.layer.v1.tar",
  ociLayerGzip: "application/vnd.oci.image.layer.v1.tar+gzip",
  ociLayerZstd: "application/vnd.oci.image.layer.v1.tar+zstd",
} as const;

/** Limits layers, manifests, variables and history entries, each of which causes further work. */
const MAX_LIST_ITEMS = 20_000;

const digest = z.string().regex(/^sha256:[a-f0-9]{64}$/);

const descriptor = z.object({
  mediaType: z.string().default(""),
  digest,
  size: z.number().int().nonnegative(),
  annotations: z.record(z.string(), z.string()).optional(),
  platform: z
    .object({ os: z.string().default(""), architecture: z.string().default(""), variant: z.string().optional() })
    .optional(),
});

const manifest = z.object({
  schemaVersion: z.literal(2),
  mediaType: z.string().optional(),
  config: descriptor,
  layers: z.array(descriptor).default([]),
  // A document that is both a manifest and an index could name different images for different readers.
  manifests: z
    .unknown()
    .refine((value) => !value, "a manifest cannot also be an index")
    .optional(),
});

const index = z.object({
  schemaVersion: z.literal(2),
  mediaType: z.string().optional(),
  manifests: z.array(descriptor),
});

const incomingIndex = index
  .extend({ config: z.unknown().optional(), layers: z.array(z.unknown()).optional() })
  .refine(({ config, layers }) => !config && !layers?.length, "a manifest cannot also be an index");

const time = z.string().refine((text) => text === "" || !Number.isNaN(Date.parse(text)), "not a time");
const strings = z.array(z.string());
const flags = z.record(z.string(), z.looseObject({}));

const config = z.object({
  created: time.optional(),
  author: z.string().optional(),
  /** Docker extensions: the image and the container that this image was committed from. */
  parent: z.string().optional(),
  container: z.string().optional(),
  comment: z.string().optional(),
  os: z.string().default("linux"),
  architecture: z.string().default(""),
  variant: z.string().optional(),
  config: z
    .object({
      User: z.string(),
      Env: strings,
      Entrypoint: strings,
      Cmd: strings,
      WorkingDir: z.string(),
      Labels: z.record(z.string(), z.string()),
      ExposedPorts: flags,
      Volumes: flags,
      StopSignal: z.string(),
      Shell: strings,
      OnBuild: strings,
      ArgsEscaped: z.boolean(),
      Healthcheck: z
        .object({
          Test: strings,
          Interval: z.number(),
          Timeout: z.number(),
          StartPeriod: z.number(),
          StartInterval: z.number(),
          Retries: z.number(),
        })
        .partial(),
    })
    .partial()
    .optional(),
  rootfs: z.object({ type: z.string().default("layers"), diff_ids: z.array(digest).optional() }),
  history: z
    .array(
      z.object({
        created: time.optional(),
        created_by: z.string().optional(),
        comment: z.string().optional(),
        empty_layer: z.boolean().optional(),
      }),
    )
    .optional(),
});

export type ManifestDescriptor = z.infer<typeof descriptor>;
export type Manifest = z.infer<typeof manifest>;
export type ManifestIndex = z.infer<typeof index>;
export type ConfigDocument = z.infer<typeof config>;

/** The Go programs that read and write these documents treat null as an absent field. */
function withoutNulls(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(withoutNulls);
  if (typeof value !== "object" || value === null) return value;
  const entries = Object.entries(value).filter(([, entry]) => entry !== null);
  return Object.fromEntries(entries.map(([key, entry]) => [key, withoutNulls(entry)]));
}

/**
 * Go's JSON decoder, and so Docker, matches keys without regard to case, and the last match wins. Gives the document with
 * the schema's spelling of each key. A respelled key with an invalid value is left alone, so that a stored image stays readable.
 */
function withSchemaKeys(schema: z.core.$ZodType, value: unknown): unknown {
  if (schema instanceof z.ZodOptional || schema instanceof z.ZodDefault) return withSchemaKeys(schema.unwrap(), value);
  if (schema instanceof z.ZodArray && Array.isArray(value)) {
    if (value.length > MAX_LIST_ITEMS) throw invalid(`a list is too large: more than ${MAX_LIST_ITEMS} items`);
    return value.map((entry) => withSchemaKeys(schema.element, entry));
  }
  if (!(schema instanceof z.ZodObject) || !isObject(value)) return value;
  const fields = Object.entries<z.ZodType>(schema.shape);
  const result = new Map<string, unknown>();
  for (const [key, entry] of Object.entries(value)) {
    const [name = key, field] = fields.find(([known]) => known.toLowerCase() === key.toLowerCase()) ?? [];
    const respelled = field ? withSchemaKeys(field, entry) : entry;
    if (entry === null && result.has(name)) continue;
    if (name !== key && !field?.safeParse(withoutNulls(respelled) ?? undefined).success) {
      result.set(key, entry);
      continue;
    }
    // Go decodes a second object into the same struct or map.
    const earlier = result.get(name);
    if (isObject(earlier) && isObject(respelled))
      Object.defineProperties(earlier, Object.getOwnPropertyDescriptors(respelled));
    else result.set(name, respelled);
  }
  return Object.fromEntries(result);
}

/** An image's configuration with all its fields, unchecked, and the known keys in their standard spelling. */
export const configJson = (bytes: Uint8Array): unknown => withSchemaKeys(config, parseLimitedJson(bytes));

function parse<T>(schema: z.ZodType<T>, bytes: Uint8Array, what: string): T {
  try {
    return schema.parse(withoutNulls(withSchemaKeys(schema, parseLimitedJson(bytes))));
  } catch (error) {
    const reason = error instanceof z.ZodError ? (error.issues[0]?.message ?? "malformed") : messageOf(error);
    const where = error instanceof z.ZodError ? ` at ${error.issues[0]?.path.join(".") || "top"}` : "";
    throw invalid(`invalid ${what}${where}: ${reason}`);
  }
}

export const parseManifest = (bytes: Uint8Array): Manifest => parse(manifest, bytes, "image manifest");
export const parseIndex = (bytes: Uint8Array): ManifestIndex => parse(index, bytes, "image index");
/**
 * Parses an index from outside, and refuses one that another reader could take for a manifest. Stored indexes are read
 * with `parseIndex` instead, because earlier versions stored them without this check.
 */
export const parseIncomingIndex = (bytes: Uint8Array): ManifestIndex => parse(incomingIndex, bytes, "image index");
export const parseConfig = (bytes: Uint8Array): ConfigDocument => parse(config, bytes, "image configuration");

/** Computes the OCI chain ids of a stack of layers, which name their snapshots. */
export function chainIds(diffIds: readonly string[]): string[] {
  const chain: string[] = [];
  for (const diffId of diffIds) {
    const below = chain.at(-1);
    chain.push(
      below === undefined ? diffId : `sha256:${createHash("sha256").update(`${below} ${diffId}`).digest("hex")}`,
    );
  }
  return chain;
}

const platform = z.object({
  os: z.string().default("linux"),
  architecture: z.string().default(""),
  variant: z.string().optional(),
});

/** The platform that an image's configuration names. */
export const parseConfigPlatform = (bytes: Uint8Array) => parse(platform, bytes, "image configuration");
