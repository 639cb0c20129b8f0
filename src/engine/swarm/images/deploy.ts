/** Pins a service's tag to the managers' image when the service is created or updated, if no registry has the tag. */
import { create, equals } from "@bufbuild/protobuf";
import * as z from "zod";
import type { Node, Service } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type ContainerSpec,
  type ImagePin,
  type ImagePin_Variant,
  ImagePinSchema,
  type ServiceSpec,
  ServiceSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { sameList } from "../../../base/collections/list.ts";
import { shortId } from "../../../base/id.ts";
import { digestPattern } from "../../../base/image-reference.ts";
import { timeLimit } from "../../../base/time/clock.ts";
import { hasFeature } from "../../../swarm/features.ts";
import { containerOf, IMAGE_SOURCE_LABEL, IMAGE_TRANSFER, imageSourceOf } from "../../../swarm/image-pin.ts";
import { createdAt } from "../../../swarm/manager/orchestrator/task.ts";
import { constraintsOf, meets } from "../../../swarm/manager/scheduler/constraints.ts";
import { isOnNode, stateOf } from "../../../swarm/manager/tasks.ts";
import type { ControlApi } from "../../../swarm/types.ts";
import { registryAuth } from "../task-io.ts";
import { askNode, hostnameOf } from "./ask-node.ts";
import { newestVariants, replacesTasks, type TagReport } from "./plan-pin.ts";
import type { ImageHost } from "./types.ts";
import { referenceOf } from "./uses.ts";

/** The client waits meanwhile. */
const TIMEOUT_MS = 3_000;
/** How many nodes are asked whether the image was copied to them by hand. */
const SAMPLE = 16;

/** `GET /skein/v1/images/tag`. It has an age instead of a time, because the nodes' clocks may differ. */
const tagResponse = z
  .object({
    variants: z.array(z.object({ id: z.string().regex(digestPattern), platform: z.string() })),
    ageMs: z.number(),
    fromRegistry: z.boolean(),
    createdMs: z.number(),
  })
  .nullable();
type TagResponse = z.infer<typeof tagResponse>;

export async function describeTag({ store, clock }: ImageHost, name: string): Promise<TagResponse> {
  const tagged = await store.tagged(name);
  if (!tagged) return null;
  const createdMs = Date.parse((await store.find(name))?.created ?? "") || 0;
  const { fromRegistry, taggedMs, variants } = tagged;
  return { variants: [...variants], ageMs: clock.now() - taggedMs, fromRegistry, createdMs };
}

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

/** Sets the pin in `spec`, and returns warnings for the client. */
export async function pinImage(host: ImageHost, deployment: Deployment): Promise<string[]> {
  const container = containerOf(deployment.spec.task);
  const name = container && referenceOf(container.image);
  if (!container || !name || /(^|@)sha256:/.test(name)) return [];
  if (imageSourceOf(deployment.spec.annotations?.labels) === "node") return [];
  const warnings: string[] = [];
  const pin = await choosePin(host, deployment, container, name, warnings);
  if (!pin) return [];
  container.imagePin = pin;
  if (!deployment.wasLookedUp) return warnings;
  const copies = pin.variants.map(
    ({ id, nodeId }) => `${shortId(id.slice(7))} from ${hostnameOf(deployment.control, nodeId)}`,
  );
  return [`image ${container.image} needs no registry: nodes fetch ${copies.join(", ")}`, ...warnings];
}

const idsOf = (variants: readonly ImagePin_Variant[]) => variants.map(({ id }) => id);

async function choosePin(
  host: ImageHost,
  deployment: Deployment,
  container: ContainerSpec,
  name: string,
  warnings: string[],
): Promise<ImagePin | undefined> {
  const { control, isWhole, service, spec, wasLookedUp } = deployment;
  const before = containerOf(service?.spec?.task);
  const current = before && referenceOf(before.image) === name ? before.imagePin : undefined;
  // Tasks that would otherwise keep running are replaced only for another image.
  const keepsTasks = service?.spec !== undefined && !replacesTasks(service.spec, spec);
  const isOtherEdit = keepsTasks && !isWhole && !wasLookedUp && !isResubmitted(service, spec);
  if (isOtherEdit && !isScaledToZero(service)) return current;

  const isForced = imageSourceOf(spec.annotations?.labels) === "swarm";
  const own = await describeTag(host, name);
  if (own?.fromRegistry && !isForced) {
    return keepsTasks && own.variants.some(({ id }) => idsOf(current?.variants ?? []).includes(id))
      ? current
      : undefined;
  }
  const self = host.node()?.local().nodeId ?? "";
  const managers = control
    .nodes()
    .filter((node) => node.managerStatus && node.id !== self && transfers(node) && !isDown(node));
  const responses = [
    { nodeId: self, tag: own, at: host.clock.now() },
    ...(await survey(host, control, managers, name)),
  ];
  const found = responses.flatMap(({ nodeId, tag, at }) =>
    tag && (isForced || !tag.fromRegistry) ? [{ ...tag, nodeId, taggedMs: at - tag.ageMs } satisfies TagReport] : [],
  );
  for (const { nodeId } of responses.filter(({ tag }) => tag === undefined)) {
    warnings.push(
      `manager ${hostnameOf(control, nodeId)} did not respond; a newer ${container.image} there is not used`,
    );
  }
  const variants = newestVariants(current?.variants ?? [], found);
  if (variants.length === 0) return undefined;
  if (keepsTasks && current && sameList(idsOf(variants), idsOf(current.variants))) return current;
  if (keepsTasks && !current && mayRunAlready(control, service, Math.max(...found.map(({ createdMs }) => createdMs)))) {
    return undefined;
  }
  if (!isForced && !wasLookedUp && (await isInRegistry(host, name, container))) return undefined;
  const needsTransfer = isForced || (await reliesOnTransfer(host, deployment, name, warnings));
  return create(ImagePinSchema, { variants, needsTransfer });
}

const isScaledToZero = ({ spec }: Service): boolean =>
  spec?.mode.case === "replicated" && spec.mode.value.replicas === 0n;

/** An edit that changes nothing, such as `service update --image` with the same tag, can only mean the image. */
function isResubmitted({ spec: before }: Service, after: ServiceSpec): boolean {
  const outsideTask = (spec: ServiceSpec) => ({ ...spec, task: create(ServiceSpecSchema).task });
  return (
    before !== undefined &&
    equals(ServiceSpecSchema, outsideTask(before), outsideTask(after)) &&
    sameList(before.task?.placement?.constraints ?? [], after.task?.placement?.constraints ?? [])
  );
}

/** A service from before pins existed gets its first one only if its tasks cannot be running that image. */
function mayRunAlready(control: ControlApi, service: Service, imageCreatedMs: number): boolean {
  const running = control
    .tasks()
    .filter((task) => task.serviceId === service.id && stateOf(task) === TaskState.RUNNING);
  return running.length > 0 && running.every((task) => createdAt(task) >= imageCreatedMs);
}

const transfers = (node: Node) => hasFeature(node, IMAGE_TRANSFER);
const isDown = ({ status }: Node) => status?.state === NodeStatus_State.DOWN;

/** `tag` is undefined for a node that did not respond. */
function survey(host: ImageHost, control: ControlApi, nodes: readonly Node[], name: string) {
  const route = `tag?${new URLSearchParams({ name })}`;
  return Promise.all(
    nodes.map(async ({ id }) => {
      const response = await askNode(host, control, id, "GET", route, TIMEOUT_MS).catch(() => undefined);
      return { nodeId: id, tag: tagResponse.safeParse(response).data, at: host.clock.now() };
    }),
  );
}

/** As on Docker's nodes, a registry's tag takes precedence over a local one. */
async function isInRegistry({ store, clock }: ImageHost, name: string, { pullOptions }: ContainerSpec) {
  using limit = timeLimit(clock, TIMEOUT_MS);
  try {
    const auth = registryAuth(pullOptions?.registryAuth ?? "");
    await store.distribution(name, { ...(auth && { auth }), signal: limit.signal });
    return true;
  } catch {
    return false;
  }
}

/**
 * Whether to keep the service off nodes that cannot fetch images. Those cannot be asked what they have, so they are
 * assumed to have the tag if the other nodes do, or if they run the service already.
 */
async function reliesOnTransfer(host: ImageHost, deployment: Deployment, name: string, warnings: string[]) {
  const { control, service, spec } = deployment;
  const constraints = constraintsOf(spec.task) ?? [];
  const eligible = control
    .nodes()
    .filter((node) => node.spec?.availability === NodeSpec_Availability.ACTIVE && meets(node, constraints));
  const unable = eligible.filter((node) => node.description && !transfers(node));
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
  const able = isInUse ? [] : eligible.filter((node) => transfers(node) && !isDown(node)).slice(0, SAMPLE);
  if ((await survey(host, control, able, name)).some(({ tag }) => tag === null)) return true;
  if (deployment.wasLookedUp) {
    const names = unable.map(({ id }) => hostnameOf(control, id)).join(", ");
    warnings.push(
      `${names} cannot fetch images and will run whichever image has that tag there; ` +
        `the label ${IMAGE_SOURCE_LABEL}=swarm keeps the service off such nodes`,
    );
  }
  return false;
}
