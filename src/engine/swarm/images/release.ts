/**
 * Works out which registry image a service runs without contacting the registry, from its spec and the nodes' copies. A
 * "release" is the image that a registry's tag referred to at some moment.
 */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { parseReference, repositoryOf } from "../../../base/image-reference.ts";
import { containerOf } from "../../../swarm/specs/image-pin.ts";
import type { ControlApi } from "../../../swarm/types.ts";
import { type ClockOffsets, localTime } from "./clocks.ts";
import { type ImageCopy, surveyNodes } from "./survey.ts";
import type { ImageHost } from "./types.ts";
import { referenceOf } from "./uses.ts";

export interface ImageRelease {
  /** The manifest's digest; "" if it is unknown. */
  readonly digest: string;
  /** The image's ID; "" unless the release was found as a copy on a node. */
  readonly id: string;
  /** When the tag referred to this image, by this manager's clock. */
  readonly atMs: number;
  /** The digest may come from a worker, which is not trusted. It is recorded only if a manager's copy confirms it. */
  readonly isUnverified?: boolean;
}

/** Converts the copies that were pulled or pushed to releases. If an image has several digests, `preferred` wins. */
export const releasesIn = (copies: readonly ImageCopy[], preferred?: string): ImageRelease[] =>
  copies
    .filter(({ fromRegistry }) => fromRegistry)
    .map(({ digests, taggedMs, variants }) => ({
      digest: digests.find((digest) => digest === preferred) ?? digests[0] ?? "",
      id: variants[0]?.id ?? "",
      atMs: taggedMs,
    }));

/**
 * Returns the release that the service runs, if it came from the same repository as `name`. If its tag differs, only
 * its time is filled in.
 */
export async function currentRelease(
  host: ImageHost,
  control: ControlApi,
  service: Service | undefined,
  name: string,
  offsets: ClockOffsets,
): Promise<ImageRelease | undefined> {
  const container = containerOf(service?.spec?.task);
  const reference = container && referenceOf(container.image);
  if (!container || !reference || container.imagePin) return undefined;
  const before = parseReference(container.image);
  const after = parseReference(name);
  if (repositoryOf(before) !== repositoryOf(after)) return undefined;
  const find = async (): Promise<ImageRelease | undefined> => {
    const recorded = container.registryImage;
    const atMs = recorded && localTime(recorded.times, offsets);
    const stored = recorded && atMs !== undefined ? { digest: recorded.digest, id: recorded.id, atMs } : undefined;
    if (stored?.digest) return stored;
    const digest = before.digest ?? recorded?.digest;
    const users = new Set(control.tasks().flatMap((task) => (task.serviceId === service?.id ? task.nodeId : [])));
    const nodes = control.nodes().filter(({ id, managerStatus }) => users.has(id) || (digest && managerStatus));
    const { copies } = await surveyNodes(
      host,
      control,
      nodes,
      digest ? `${repositoryOf(before)}@${digest}` : reference,
    );
    const onManagers = copies.filter(({ nodeId }) => control.node(nodeId)?.managerStatus);
    if (!digest) {
      const [latest] = releasesIn(copies);
      return latest ? { ...latest, isUnverified: true } : stored;
    }
    // Use the time of the earliest copy. Later copies were pulled by digest for rescheduled tasks, when the tag may
    // already have moved.
    const first = copies.at(-1);
    return { digest, id: onManagers.at(-1)?.variants[0]?.id ?? "", atMs: first?.taggedMs ?? host.clock.now() };
  };
  const release = await find();
  return release && (before.tag ?? "latest") !== after.tag ? { ...release, digest: "", id: "" } : release;
}

/**
 * Returns a manager's copy if it was pulled or pushed after the current release, and otherwise the current release. An
 * unverified release becomes verified if a manager's copy has its digest.
 */
export function latestRelease(current: ImageRelease | undefined, copies: readonly ImageCopy[]) {
  const [copy] = releasesIn(copies, current?.digest);
  const witness = releasesIn(copies, current?.digest).find(({ digest }) => digest === current?.digest);
  const confirmed = current?.isUnverified && witness ? { ...witness, atMs: current.atMs } : current;
  return copy && (!current?.digest || copy.atMs > current.atMs) ? copy : confirmed;
}
