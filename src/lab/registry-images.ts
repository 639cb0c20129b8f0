/**
 * Pulls real images from Docker Hub or the lab's mirror, to replace the substitutes built from Debian packages. One
 * host pulls and the others load the images from it, to stay within registry rate limits.
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { docker, dockerOk } from "./docker.ts";
import { offline } from "./host.ts";
import type { Collection } from "./image/library.ts";
import { imageNames } from "./image/library.ts";
import type { Lab } from "./lab.ts";
import type { HostSpec } from "./spec.ts";

const HUB = "https://registry-1.docker.io/";
/** A short timeout, so that the probe is barely noticeable on a machine without registry access. */
const PROBE_TIMEOUT_MS = 1_500;
const PULL_TIMEOUT_MS = 5 * 60_000;
const PARALLEL = 3;

export interface Registry {
  /** The base URL. */
  readonly base: string;
  /** True if Docker Hub is reachable, as a fallback for images that the mirror lacks. */
  readonly hub: boolean;
}

/** Returns the reachable registry that serves Docker Hub's images to this lab, if any. */
export async function findRegistry(mirror: string): Promise<Registry | undefined> {
  const [mirrorUp, hubUp] = await Promise.all([
    mirror !== "" && responds(mirror, "v2/"),
    !offline() && responds(HUB, "v2/"),
  ]);
  if (mirrorUp) return { base: mirror, hub: hubUp };
  return hubUp ? { base: HUB, hub: true } : undefined;
}

/** Probes a registry path. Status 401 counts as success, since a registry may require a token. */
async function responds(base: string, path: string): Promise<boolean> {
  const url = new URL(path, base.endsWith("/") ? base : `${base}/`);
  const headers = {
    accept: "application/vnd.docker.distribution.manifest.v2+json, application/vnd.oci.image.index.v1+json, */*",
  };
  try {
    const { status } = await fetch(url, { method: "HEAD", headers, signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) });
    return status === 200 || status === 401;
  } catch {
    return false;
  }
}

/**
 * Reports whether an image is worth pulling. If the mirror lacks it, the engine would wait for an unreachable Docker
 * Hub.
 */
async function has({ base, hub: anywhere }: Registry, name: string): Promise<boolean> {
  if (anywhere) return true;
  const [repository = "", tag = "latest"] = name.split(":");
  return responds(base, `v2/${repository.includes("/") ? repository : `library/${repository}`}/manifests/${tag}`);
}

/** Returns the names in a collection that also exist on Docker Hub, which excludes `skein/*`. */
export const upstreamImageNames = (collection: Collection): string[] =>
  imageNames(collection).filter((name) => !name.startsWith("skein/"));

export interface Pulled {
  readonly pulled: readonly string[];
  /** The images that could not be pulled, each with the error message. */
  readonly missing: readonly { readonly name: string; readonly why: string }[];
}

/** Pulls images onto every host. Images that the registry lacks are left unchanged. */
export async function pullImages(lab: Lab, names: readonly string[], registry: Registry): Promise<Pulled> {
  const [first, ...others] = lab.spec.hosts;
  const pulled: string[] = [];
  const missing: { name: string; why: string }[] = [];
  const queue = [...names];
  const worker = async () => {
    for (let name = queue.shift(); name !== undefined && first; name = queue.shift()) {
      if (!(await has(registry, name))) {
        missing.push({ name, why: `${registry.base} does not have it` });
        continue;
      }
      const { code, stderr } = await docker(first, ["pull", "--quiet", name], { timeoutMs: PULL_TIMEOUT_MS });
      if (code === 0) pulled.push(name);
      else missing.push({ name, why: stderr.trim().split("\n").at(-1) ?? "" });
    }
  };
  await Promise.all(Array.from({ length: PARALLEL }, worker));
  if (first && pulled.length > 0) await copyImages(lab, first, others, pulled.sort());
  return { pulled, missing };
}

async function copyImages(lab: Lab, from: HostSpec, to: readonly HostSpec[], names: readonly string[]): Promise<void> {
  const sourceIds = await idsOf(from);
  const outdated: HostSpec[] = [];
  for (const host of to) {
    const has = await idsOf(host);
    if (names.some((name) => has.get(name) !== sourceIds.get(name))) outdated.push(host);
  }
  if (outdated.length === 0) return;
  const archive = join(lab.spec.stateDir, "images.tar");
  try {
    await dockerOk(from, ["save", "--output", archive, ...names], { timeoutMs: PULL_TIMEOUT_MS });
    for (const host of outdated)
      await dockerOk(host, ["load", "--quiet", "--input", archive], { timeoutMs: PULL_TIMEOUT_MS });
  } finally {
    rmSync(archive, { force: true });
  }
}

async function idsOf(host: HostSpec): Promise<Map<string, string>> {
  const text = await dockerOk(host, ["images", "--no-trunc", "--format", "{{.Repository}}:{{.Tag}} {{.ID}}"]);
  return new Map(text.split("\n").map((line) => line.split(" ", 2) as [string, string]));
}

/** Removes the tags of the substitute images, so that `docker run alpine` pulls the real image. */
export async function removeSubstitutes(lab: Lab): Promise<void> {
  await Promise.all(
    lab.spec.hosts.map(async (host) => {
      const ids = await idsOf(host);
      const own = ids.get("skein/box:latest");
      const standIns = upstreamImageNames("basic").filter((name) => ids.get(name) === own);
      if (own && standIns.length > 0) await docker(host, ["rmi", ...standIns]);
    }),
  );
}
