/**
 * Inspects an image in its registry without pulling it. Clients use the digest to pin a service to one image on all
 * nodes, and the scheduler uses the platforms to exclude nodes that cannot run it.
 */
import { invalid, SkeinError } from "../../base/errors.ts";
import type { RegistryClient } from "../registry/client.ts";
import type { Distribution } from "../types.ts";
import { parseIndex, parseManifest, parseConfigPlatform } from "./manifest.ts";
import { type PullOptions, reach } from "./pull.ts";
import type { Reference } from "../../base/image-reference.ts";

/** The timeout is short, because a client waits for this request before it creates a service, and can do without it. */
const TIMEOUT_MS = 10_000;
/** An image config is normally a few kilobytes. */
const MAX_CONFIG_BYTES = 4 * 1024 * 1024;

export async function inspectDistribution(
  reference: Reference,
  options: Pick<PullOptions, "auth" | "rules" | "log" | "signal">,
): Promise<Distribution> {
  const tag = reference.digest ?? reference.tag;
  if (tag === undefined) throw invalid(`image reference not tagged: ${reference.path}`);
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  const signal = options.signal ? AbortSignal.any([options.signal, timeout]) : timeout;
  try {
    const { client, top } = await reach(reference, tag, { ...options, signal });
    const { mediaType, digest, bytes } = top;
    const { manifests } = JSON.parse(bytes.toString("utf8")) as { manifests?: unknown };
    const platforms = manifests
      ? parseIndex(bytes).manifests.flatMap(({ platform }) => (platform ? [platform] : []))
      : [await ownPlatform(client, bytes)];
    return {
      descriptor: { mediaType, digest, size: bytes.length },
      platforms: platforms.map(({ os, architecture, variant }) => ({ os, architecture, ...(variant && { variant }) })),
    };
  } catch (error) {
    options.signal?.throwIfAborted();
    if (!timeout.aborted) throw error;
    throw new SkeinError("internal", `the registry ${reference.domain} did not respond in time`, { cause: error });
  }
}

/** Reads the platform of a single-platform image from its config. */
async function ownPlatform(client: RegistryClient, bytes: Buffer) {
  const { config } = parseManifest(bytes);
  if (config.size > MAX_CONFIG_BYTES) throw invalid("the image's configuration is too large");
  const parts: Uint8Array[] = [];
  for await (const part of client.blob(config.digest, config.size)) parts.push(part);
  return parseConfigPlatform(Buffer.concat(parts));
}
