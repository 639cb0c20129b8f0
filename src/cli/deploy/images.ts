/** Chooses the images that the project does not build, and reads what they declare. */
import { call, type EngineAddress, EngineRefusal } from "../../base/engine-client.ts";
import { messageOf } from "../../base/errors.ts";
import { anything, type Decoded, dict, int, list, str, struct } from "../../base/go-json.ts";
import { parseReference, repositoryOf, splitReference } from "../../base/image-reference.ts";
import { writeStderr } from "../output.ts";
import type { DockerClients } from "./clients.ts";
import { readDecoded } from "./survey.ts";
import type { ServiceDraft, StackDraft } from "./translate/draft.ts";
import type { ServiceImage } from "./translate/inputs.ts";

const inspectedImage = struct({
  Id: str,
  Created: str,
  RepoDigests: list(str),
  Config: struct({
    Volumes: dict(anything),
    Healthcheck: struct({ Test: list(str), StartPeriod: int, StartInterval: int }),
  }),
});
export type ManagerImage = Decoded<typeof inspectedImage>;

export async function findManagerImage(target: EngineAddress, name: string): Promise<ManagerImage | undefined> {
  try {
    return await readDecoded(target, `/images/${encodeURIComponent(name)}/json`, inspectedImage);
  } catch (error) {
    if (error instanceof EngineRefusal && error.code === "notFound") return undefined;
    throw error;
  }
}

export async function tagManagerImage(target: EngineAddress, id: string, name: string): Promise<void> {
  const { repository, tag } = splitReference(name);
  const query = new URLSearchParams({ repo: repository, tag: tag || "latest" });
  await call(target, { method: "POST", path: `/images/${id}/tag?${query}` });
}

export function describeServiceImage(reference: string, isBuilt: boolean, image?: ManagerImage): ServiceImage {
  if (!image) return { reference, isBuilt };
  const { Volumes, Healthcheck } = image.Config;
  const hasHealthCheck = (Healthcheck.Test[0] ?? "NONE") !== "NONE";
  const start = { hasStartPeriod: Healthcheck.StartPeriod > 0, hasStartInterval: Healthcheck.StartInterval > 0 };
  return { reference, isBuilt, config: { volumes: Object.keys(Volumes), hasHealthCheck, ...start } };
}

/**
 * Adds the digest to an image's name. Without it, each node would pull whatever the tag names by then, such as a
 * database's next major version.
 */
function withDigest(name: string, image: ManagerImage): ServiceImage {
  const repository = (reference: string) => repositoryOf(parseReference(reference));
  const pulledAs = !name.includes("@") && image.RepoDigests.find((entry) => repository(entry) === repository(name));
  return describeServiceImage(pulledAs ? `${name}@${splitReference(pulledAs).digest}` : name, false, image);
}

async function pullToManager(target: EngineAddress, clients: DockerClients, name: string, platform: string) {
  writeStderr(`Pulling ${name}\n`);
  // Pull by digest, which leaves the manager's tag unchanged. If the digest cannot be looked up, as when the registry
  // needs the client's credentials, pull by name and restore the tag afterwards.
  const lookup = struct({ Descriptor: struct({ digest: str }) });
  const reference = name.includes("@")
    ? name
    : await readDecoded(target, `/distribution/${encodeURIComponent(name)}/json`, lookup).then(
        ({ Descriptor }) => `${name}@${Descriptor.digest}`,
        () => name,
      );
  const before = await findManagerImage(target, reference);
  const args = ["pull", ...(platform ? [`--platform=${platform}`] : []), "--", reference];
  await clients.run(args, { env: clients.environmentFor(target), showsProgress: true });
  const image = await readDecoded(target, `/images/${encodeURIComponent(reference)}/json`, inspectedImage);
  if (before && before.Id !== image.Id && !reference.includes("@")) await tagManagerImage(target, before.Id, name);
  return { image, chosen: withDigest(reference, image) };
}

const alwaysPulls = ({ source }: ServiceDraft): boolean =>
  /^(?:always|refresh|daily|weekly|every_)/.test(source.pull_policy);

/**
 * Chooses the image that a service will run, and pulls it to the manager if necessary. As in Compose, the image changes
 * only after an edit of the file, after `docker compose pull`, or because of `pull_policy`.
 */
export async function chooseServiceImage(
  target: EngineAddress,
  clients: DockerClients,
  service: ServiceDraft,
  { findings }: StackDraft,
): Promise<ServiceImage> {
  const { image: name, platform, pull_policy: policy } = service.source;
  const pull = (reference: string) => pullToManager(target, clients, reference, platform);
  try {
    if (alwaysPulls(service)) return (await pull(name)).chosen;
    if (!service.getsDefaults) return service.image;
    const local = await findManagerImage(target, name);
    const running = service.existing?.Labels["com.docker.stack.image"] ?? "";
    if (running.startsWith(`${name}@`)) {
      const image = (await findManagerImage(target, running)) ?? (await pull(running).catch(() => undefined))?.image;
      // This manager's tag may be older than the one that another manager has deployed.
      const isNewer = local && image && Date.parse(local.Created) > Date.parse(image.Created);
      if (!isNewer) return describeServiceImage(running, false, image);
    }
    if (local) return withDigest(name, local);
    if (running === name) return service.image;
    if (policy !== "never") return (await pull(name)).chosen;
    findings.fail(
      `${service.place}.image`,
      `the manager lacks ${name}, and pull_policy is never; load or build it there`,
    );
  } catch (error) {
    findings.fail(`${service.place}.image`, `failed to get ${name} on the manager: ${messageOf(error)}`);
  }
  return service.image;
}
