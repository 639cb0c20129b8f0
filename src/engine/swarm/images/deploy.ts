/**
 * Decides which image a service's tag refers to when the service is created or updated. If the image comes from a
 * registry, its digest is recorded in the spec (`registryImage`). If it was built or loaded on a manager, the spec is
 * pinned to the newest such image by ID (`imagePin`), and nodes fetch it from each other.
 */
import { create, equals } from "@bufbuild/protobuf";
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type ContainerSpec,
  type ImagePin_Variant,
  ImagePinSchema,
  RegistryImageSchema,
  type ServiceSpec,
  ServiceSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { sameList } from "../../../base/collections/list.ts";
import { shortId } from "../../../base/id.ts";
import { labelValue } from "../../../base/labels/values.ts";
import { isLost, isOnNode, stateOf, isScaledToZero, createdAt } from "../../../swarm/manager/common/tasks.ts";
import { containerOf } from "../../../swarm/specs/image-pin.ts";
import { nodeNameById } from "../../../swarm/status/names.ts";
import type { ControlApi } from "../../../swarm/types.ts";
import { type ClockOffsets, managerTimes } from "./clocks.ts";
import { hasCredentials } from "./credentials.ts";
import { newestVariants, replacesTasks } from "./plan-pin.ts";
import { currentRelease, type ImageRelease, latestRelease } from "./release.ts";
import { canTransfer, type ImageCopy, lookUp, type RegistryLookup, surveyManagers, surveyNodes } from "./survey.ts";
import type { ImageHost } from "./types.ts";
import { eligibleNodes, referenceOf } from "./uses.ts";

export interface Deployment {
  readonly control: ControlApi;
  readonly spec: ServiceSpec;
  /** Absent for a new service. */
  readonly service?: Service | undefined;
  /** The client wrote a whole new spec, as `stack deploy` does, instead of editing the stored one. */
  readonly isWhole: boolean;
  /** The client has just failed to find the tag in its registry, and shows a warning about that. */
  readonly wasLookedUp: boolean;
}

type Choice = Pick<ContainerSpec, "imagePin" | "registryImage">;

interface Context extends Deployment {
  readonly host: ImageHost;
  readonly container: ContainerSpec;
  /** The full name of the tag. */
  readonly name: string;
  /** The pin or registry image in the service's current spec, if that spec has the same tag. */
  readonly kept: Choice;
  /** The rest of the update leaves the tasks running, so they are replaced only if the image changes. */
  readonly keepsTasks: boolean;
  /** The images that the managers have under this tag, most recently tagged first. */
  readonly copies: readonly ImageCopy[];
  readonly offsets: ClockOffsets;
  readonly warnings: string[];
}

/** Sets the pin or the registry's image in `spec`, and returns warnings for the client. */
export async function pinImage(host: ImageHost, deployment: Deployment): Promise<string[]> {
  const { control, isWhole, service, spec, wasLookedUp } = deployment;
  const container = containerOf(spec.task);
  const name = container && referenceOf(container.image);
  const source = labelValue(spec.annotations?.labels, "skein.image.source");
  if (!container || !name || /(^|@)sha256:/.test(name) || source === "node") return [];
  const before = containerOf(service?.spec?.task);
  const { imagePin, registryImage }: Choice = before && referenceOf(before.image) === name ? before : {};
  const kept = { ...(imagePin && { imagePin }), ...(registryImage && { registryImage }) };
  const keepsTasks = service?.spec !== undefined && !replacesTasks(service.spec, spec);
  if (keepsTasks && !isWhole && !wasLookedUp && !isResubmitted(service, spec) && !isScaledToZero(service)) {
    Object.assign(container, kept);
    return [];
  }
  const { copies, offsets, unresponsive } = await surveyManagers(host, control, name);
  const warningAbout = (id: string) =>
    `manager ${nodeNameById(control, id)} did not respond; a newer ${container.image} there is not used`;
  const warnings = unresponsive.map(warningAbout);
  const context = { ...deployment, host, container, name, kept, keepsTasks, copies, offsets, warnings };
  const choice = await (source === "swarm" ? chooseBuild(context, true) : choose(context));
  Object.assign(container, choice);
  if (!choice.imagePin) {
    if (choice.registryImage) return warnings;
    if (!wasLookedUp || copies.length > 0) return [];
    // The image was found nowhere, so a manager that could not be asked may have the only copy.
    const down = control.nodes().filter((node) => node.managerStatus && isLost(node));
    return [...new Set([...unresponsive, ...down.map(({ id }) => id)])].map(warningAbout);
  }
  if (!wasLookedUp) return warnings;
  const builds = choice.imagePin.variants.map(
    ({ id, nodeId }) => `${shortId(id.slice(7))} from ${nodeNameById(control, nodeId)}`,
  );
  return [`image ${container.image} needs no registry: nodes fetch ${builds.join(", ")}`, ...warnings];
}

const idsOf = (variants: readonly ImagePin_Variant[]) => variants.map(({ id }) => id);

/** Chooses between the registry's image and a manager's build. As on Docker nodes, the registry takes precedence. */
async function choose(context: Context): Promise<Choice> {
  const { container, control, copies, host, keepsTasks, kept, name, offsets, service, wasLookedUp } = context;
  const variants = newestVariants(kept.imagePin?.variants ?? [], copies, offsets);
  const isSamePin = keepsTasks && kept.imagePin && sameList(idsOf(variants), idsOf(kept.imagePin.variants));
  // The client's failed lookup did not use the service's stored credentials, so a lookup with them may succeed.
  const canLogIn = hasCredentials(container.pullOptions?.registryAuth);
  if (isSamePin && !(wasLookedUp && canLogIn)) return kept;
  const current = await currentRelease(host, control, service, name, offsets);
  // A build is a candidate only if no manager has pulled or pushed the tag since.
  const [latest] = variants.toSorted((a, b) => Number(b.taggedMs - a.taggedMs));
  const isPublished = copies.some((copy) => copy.fromRegistry && copy.variants.some(({ id }) => id === latest?.id));
  const build = isPublished ? undefined : latest;
  // As in Docker, a tag that has moved in the registry replaces no task unless the client resolves tags.
  const isPassive = keepsTasks && !wasLookedUp && !kept.imagePin && !(service && isScaledToZero(service));
  const mayBeBuild = build !== undefined && !current?.digest;
  if (isPassive && !mayBeBuild) return kept.registryImage?.id ? chooseCopy(context, current) : kept;

  const isRepeat = wasLookedUp && !current && !canLogIn;
  const { digest, isMissing }: RegistryLookup = isRepeat ? {} : await lookUp(host, name, container);
  if (digest !== undefined) {
    if (isPassive || (!current && !isPublished && (await isCopiedByHand(context)))) return kept.imagePin ? {} : kept;
    return record(context, current, { digest, id: "", atMs: host.clock.now() }, wasLookedUp);
  }
  if (isSamePin) return kept;
  const isNewBuild = build !== undefined && (!current || build.taggedMs > current.atMs);
  // A build replaces a registry image of the same repository only if the build is newer or the registry lacks the tag.
  // Otherwise a stale build could hide a release.
  if (mayBeBuild && (isNewBuild || isMissing)) return await chooseBuild(context, false);
  const choice = chooseCopy(context, current);
  if (build) {
    context.warnings.push(
      `the build of ${container.image} on ${nodeNameById(control, build.nodeId)} is not deployed, because the service's ` +
        `image comes from a registry; push it, or set the label skein.image.source=swarm`,
    );
  }
  return choice;
}

/** Chooses a registry image without the registry's help: the service's current image, or a manager's later pull. */
function chooseCopy(context: Context, current: ImageRelease | undefined): Choice {
  const release = latestRelease(current, context.copies);
  if (!release) return {};
  const choice = record(context, current, release, false);
  if (choice.registryImage?.digest && (context.wasLookedUp || choice !== context.kept)) {
    const origin = release.digest === current?.digest ? "the service's current image" : "a manager's copy";
    context.warnings.push(`nodes that cannot pull ${context.container.image} run ${origin}, ${release.digest}`);
  }
  return choice;
}

/** Returns the choice for a registry's release. With `exact`, nodes pull its digest instead of the tag. */
function record(context: Context, current: ImageRelease | undefined, release: ImageRelease, exact: boolean): Choice {
  const { keepsTasks, kept, offsets } = context;
  const { atMs, digest, id } = release;
  // Do not replace tasks that run this image, or that may run it because their image is unknown, as on Docker nodes.
  if (keepsTasks && !kept.imagePin && (!current || current.digest === digest)) return kept;
  const image = release.isUnverified ? {} : { digest, id };
  return { registryImage: create(RegistryImageSchema, { ...image, exact, times: managerTimes(atMs, offsets) }) };
}

/**
 * Whether all surveyed workers have built or loaded the tag themselves. Such workers may be unable to reach the
 * registry, so they must not be required to pull a digest.
 */
async function isCopiedByHand({ control, host, name, spec }: Context): Promise<boolean> {
  const workers = eligibleNodes(control.nodes(), spec.task).filter(({ managerStatus }) => !managerStatus);
  const { copies, lacking } = await surveyNodes(host, control, workers, name);
  return lacking.length === 0 && copies.length > 0 && !copies.some(({ fromRegistry }) => fromRegistry);
}

/** Pins the managers' newest images. `isForced` (`skein.image.source=swarm`) also accepts images that were pulled. */
async function chooseBuild(context: Context, isForced: boolean): Promise<Choice> {
  const { keepsTasks, kept, offsets } = context;
  const copies = context.copies.filter(({ fromRegistry }) => isForced || !fromRegistry);
  const variants = newestVariants(kept.imagePin?.variants ?? [], copies, offsets);
  if (variants.length === 0) return {};
  if (keepsTasks && kept.imagePin && sameList(idsOf(variants), idsOf(kept.imagePin.variants))) return kept;
  if (keepsTasks && !kept.imagePin && !kept.registryImage && mayRunAlready(context, copies)) return kept;
  const needsTransfer = isForced || (await reliesOnTransfer(context));
  return { imagePin: create(ImagePinSchema, { variants, needsTransfer }) };
}

/**
 * Whether an update that keeps the tasks changes nothing else either, like `service update --image` with the same tag.
 * Its only possible purpose is to deploy the tag's new image.
 */
function isResubmitted({ spec: before }: Service, after: ServiceSpec): boolean {
  const outsideTask = (spec: ServiceSpec) => ({ ...spec, task: create(ServiceSpecSchema).task });
  return (
    before !== undefined &&
    equals(ServiceSpecSchema, outsideTask(before), outsideTask(after)) &&
    sameList(before.task?.placement?.constraints ?? [], after.task?.placement?.constraints ?? [])
  );
}

/**
 * Whether the tasks may already run the newest build, because all were created after it. A service that was deployed
 * before image pins existed then stays unpinned, since its first pin would restart the tasks for nothing.
 */
function mayRunAlready({ control, offsets, service }: Context, copies: readonly ImageCopy[]): boolean {
  // Convert to the leader's clock, which set the tasks' creation times.
  const leader = control.nodes().find(({ managerStatus }) => managerStatus?.leader);
  const imageCreatedMs = Math.max(...copies.map(({ createdMs }) => createdMs)) + (offsets.get(leader?.id ?? "") ?? 0);
  const running = control
    .tasks()
    .filter((task) => task.serviceId === service?.id && stateOf(task) === TaskState.RUNNING);
  return running.length > 0 && running.every((task) => createdAt(task) >= imageCreatedMs);
}

/**
 * Whether to keep the service off nodes that cannot fetch images from other nodes, such as Docker nodes. Their images
 * cannot be queried, so they are assumed to have the tag if all other nodes have it, or if they already run the
 * service.
 */
async function reliesOnTransfer({ control, host, name, service, spec, warnings, wasLookedUp }: Context) {
  const eligible = eligibleNodes(control.nodes(), spec.task);
  const unable = eligible.filter((node) => node.description && !canTransfer(node));
  if (unable.length === 0) return false;
  const isInUse = control
    .tasks()
    .some(
      (task) =>
        task.serviceId === service?.id &&
        isOnNode(task) &&
        stateOf(task) >= TaskState.READY &&
        unable.some(({ id }) => id === task.nodeId),
    );
  if (!isInUse && (await surveyNodes(host, control, eligible, name)).lacking.length > 0) return true;
  if (wasLookedUp) {
    const names = unable.map(({ id }) => nodeNameById(control, id)).join(", ");
    warnings.push(
      `${names} cannot fetch images and will run whichever image has that tag there; ` +
        `the label skein.image.source=swarm keeps the service off such nodes`,
    );
  }
  return false;
}
