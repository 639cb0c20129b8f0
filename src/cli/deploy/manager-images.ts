/** Reads, pulls and tags the images of a manager. */
import { call, type EngineAddress, EngineRefusal } from "../../base/engine-client.ts";
import { anything, type Decoded, dict, int, list, optional, str, struct } from "../../base/go-json.ts";
import { KEEP_TAG_HEADER, parseReference, repositoryOf, splitReference } from "../../base/image-reference.ts";
import { parsePlatform } from "../../base/platform.ts";
import { writeStderr } from "../output.ts";
import type { DockerClients } from "./clients.ts";
import { readDecoded } from "./survey.ts";
import type { ServiceImage } from "./translate/inputs.ts";

const describedImage = struct({
  Id: str,
  Created: str,
  Architecture: str,
  RepoDigests: list(str),
  RootFS: struct({ Layers: list(str) }),
  Config: dict(anything),
});
const imageSettings = struct({
  Volumes: dict(anything),
  Healthcheck: struct({ Test: list(str), StartPeriod: int, StartInterval: int }),
});
export type ManagerImage = Decoded<typeof describedImage>;

export async function findManagerImage(target: EngineAddress, name: string, platform?: string) {
  const query = platform ? `?${new URLSearchParams({ platform: JSON.stringify(parsePlatform(platform)) })}` : "";
  try {
    return await readDecoded(target, `/images/${encodeURIComponent(name)}/json${query}`, describedImage);
  } catch (error) {
    if (error instanceof EngineRefusal && error.code === "notFound") return undefined;
    throw error;
  }
}

const describedTag = optional(
  struct({ variants: list(struct({ id: str })), ageMs: Number, digests: list(str), platforms: list(str) }),
);
export type ManagerTag = NonNullable<Decoded<typeof describedTag>>;

/** Returns what a tag or a digest names on a manager, and how long ago that was set. */
export const findManagerTag = (target: EngineAddress, name: string): Promise<ManagerTag | undefined> =>
  readDecoded(target, `/skein/v1/images/tag?${new URLSearchParams({ name })}`, describedTag);

export const readManagerClock = (target: EngineAddress): Promise<number> =>
  readDecoded(target, "/skein/v1/images/clock", Number);

export async function tagManagerImage(target: EngineAddress, source: string, name: string): Promise<void> {
  const { repository, tag } = splitReference(name);
  const query = new URLSearchParams({ repo: repository, tag: tag || "latest" });
  await call(target, { method: "POST", path: `/images/${encodeURIComponent(source)}/tag?${query}` });
}

/** Pulls an image with the user's credentials, without moving the manager's tag. Returns its name with its digest. */
export async function pullToManager(target: EngineAddress, clients: DockerClients, name: string, platform: string) {
  writeStderr(`Pulling ${name}\n`);
  const before = await findManagerImage(target, name);
  const env = clients.environmentFor(target);
  env.DOCKER_CUSTOM_HEADERS = [env.DOCKER_CUSTOM_HEADERS, `${KEEP_TAG_HEADER}=1`].filter(Boolean).join(",");
  const args = ["pull", ...(platform ? [`--platform=${platform}`] : []), "--", name];
  const { stdout } = await clients.run(args, { env, showsProgress: true });
  if (name.includes("@")) return name;
  // The docker command sends the header only since 27.1.
  if (before && before.Id !== (await findManagerImage(target, name))?.Id)
    await tagManagerImage(target, before.Id, name);
  const digest = /^Digest: (sha256:\w+)/m.exec(stdout)?.[1];
  if (!digest) throw new Error("the pull has reported no digest");
  return `${name}@${digest}`;
}

/**
 * Adds the digest to an image's name, if it came from a registry. Without it, each node would pull whatever the tag
 * names by then, such as a database's next major version.
 */
export function nameWithDigest(name: string, image: ManagerImage): string {
  const repository = (reference: string) => repositoryOf(parseReference(reference));
  const pulledAs = !name.includes("@") && image.RepoDigests.find((entry) => repository(entry) === repository(name));
  return pulledAs ? `${name}@${splitReference(pulledAs).digest}` : name;
}

export function describeServiceImage(reference: string, isBuilt: boolean, image?: ManagerImage): ServiceImage {
  if (!image) return { reference, isBuilt };
  const { Volumes, Healthcheck } = imageSettings(image.Config, "Config");
  const hasHealthCheck = (Healthcheck.Test[0] ?? "NONE") !== "NONE";
  const start = { hasStartPeriod: Healthcheck.StartPeriod > 0, hasStartInterval: Healthcheck.StartInterval > 0 };
  return { reference, isBuilt, config: { volumes: Object.keys(Volumes), hasHealthCheck, ...start } };
}
