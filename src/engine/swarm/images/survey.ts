/**
 * The queries with which a manager finds out, during a deploy, which image a tag refers to on other nodes and in the
 * registry.
 */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import type { ContainerSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { messageOf } from "../../../base/errors.ts";
import { timeLimit } from "../../../base/time/clock.ts";
import { hasFeature } from "../../../swarm/specs/features.ts";
import type { ControlApi } from "../../../swarm/types.ts";
import { decodeRegistryAuth } from "../task-io.ts";
import type { ClockOffsets } from "./clocks.ts";
import type { ImageHost } from "./types.ts";
import { queryNode, queryNodes } from "../node-query.ts";
import { imageCalls } from "../../../swarm/calls/image-calls.ts";
import { type CallResponse, type EncodedCall, encodeCall } from "../../../swarm/calls/node-call.ts";

/** The timeout of each query. It is short, because the deploying client is waiting. */
const TIMEOUT_MS = 3_000;
/** At most this many nodes are asked. */
const SAMPLE = 16;

type TagResponse = CallResponse<typeof imageCalls.tag>;

/** The image that one node has under the tag. `taggedMs` is converted to this manager's clock. */
export type ImageCopy = NonNullable<TagResponse> & { readonly nodeId: string; readonly taggedMs: number };

export async function describeTag({ store, clock }: ImageHost, name: string): Promise<TagResponse> {
  const tagged = await store.tagged(name);
  if (!tagged) return null;
  const createdMs = Date.parse((await store.find(name))?.created ?? "") || 0;
  const { digests = [], fromRegistry, platforms = [], taggedMs, variants } = tagged;
  return {
    variants: [...variants],
    ageMs: clock.now() - taggedMs,
    fromRegistry,
    digests: [...digests],
    platforms: [...platforms],
    createdMs,
  };
}

export const canTransfer = (node: Node): boolean => hasFeature(node, "image-transfer");

const sampleOf = (nodes: readonly Node[]): Node[] =>
  nodes.filter((node) => canTransfer(node) && node.status?.state !== NodeStatus_State.DOWN).slice(0, SAMPLE);

export const askNode = <Response>(
  { clock }: ImageHost,
  control: ControlApi,
  node: Node,
  call: EncodedCall<Response>,
  timeoutMs = TIMEOUT_MS,
) => queryNode(node, { ...call, control, clock, timeoutMs });

export interface TagSurvey {
  /** The most recently tagged copy comes first. */
  readonly copies: ImageCopy[];
  readonly lacking: string[];
  readonly unresponsive: string[];
}

async function survey(host: ImageHost, control: ControlApi, nodes: readonly Node[], name: string) {
  const result: TagSurvey = { copies: [], lacking: [], unresponsive: [] };
  const ask = async (node: Node) => {
    const tag =
      node.id === host.node()?.local().nodeId
        ? await describeTag(host, name)
        : await askNode(host, control, node, encodeCall(imageCalls.tag, { name }));
    return tag && { ...tag, nodeId: node.id, taggedMs: host.clock.now() - tag.ageMs };
  };
  for (const outcome of await queryNodes(nodes, ask)) {
    if ("failure" in outcome) result.unresponsive.push(outcome.node.id);
    else if (outcome.value) result.copies.push(outcome.value);
    else result.lacking.push(outcome.node.id);
  }
  result.copies.sort((a, b) => b.taggedMs - a.taggedMs);
  return result;
}

export const surveyNodes = (host: ImageHost, control: ControlApi, nodes: readonly Node[], name: string) =>
  survey(host, control, sampleOf(nodes), name);

export async function surveyManagers(
  host: ImageHost,
  control: ControlApi,
  name: string,
): Promise<TagSurvey & { offsets: ClockOffsets }> {
  const self = host.node()?.local().nodeId ?? "";
  const others = sampleOf(control.nodes().filter(({ id, managerStatus }) => managerStatus && id !== self));
  const offsets = new Map([[self, 0]]);
  const readClock = async (node: Node) => {
    const now = await askNode(host, control, node, encodeCall(imageCalls.clock, {}));
    offsets.set(node.id, now - host.clock.now());
  };
  const all = [...[control.node(self) ?? []].flat(), ...others];
  const [result] = await Promise.all([survey(host, control, all, name), queryNodes(others, readClock)]);
  for (const copy of result.copies) copy.createdMs -= offsets.get(copy.nodeId) ?? 0;
  return { ...result, offsets };
}

/** If the registry denied access or was unreachable, there is no digest and `isMissing` is false. */
export interface RegistryLookup {
  readonly digest?: string;
  /** The registry has said that the tag does not exist. */
  readonly isMissing?: boolean;
}

export async function lookUp(host: ImageHost, name: string, { pullOptions }: ContainerSpec): Promise<RegistryLookup> {
  using limit = timeLimit(host.clock, TIMEOUT_MS);
  try {
    const auth = decodeRegistryAuth(pullOptions?.registryAuth ?? "");
    const { descriptor } = await host.store.distribution(name, { ...(auth && { auth }), signal: limit.signal });
    return { digest: descriptor.digest };
  } catch (error) {
    // Match the message, because denied access has the same error code as a missing tag, as in Docker.
    return { isMissing: messageOf(error).startsWith("manifest for ") };
  }
}
