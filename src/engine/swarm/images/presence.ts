/** Finds out whether an earlier release's image still exists, before a rollback changes anything. */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import type { ContainerSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { parsePlatform } from "../../../base/platform.ts";
import { imageCalls } from "../../../swarm/calls/image-calls.ts";
import { encodeCall } from "../../../swarm/calls/node-call.ts";
import type { ControlApi } from "../../../swarm/types.ts";
import { queryNodes } from "../node-query.ts";
import { holds } from "./send.ts";
import { askNode, canTransfer, describeTag, lookUp } from "./survey.ts";
import type { ImageHost } from "./types.ts";
import { referenceOf, withDigest } from "./uses.ts";

/** Longer than a deploy's queries, because a late response would refuse the rollback. */
const TIMEOUT_MS = 10_000;

/** Whether a node that responds has the image, or else its registry. */
export async function isImageAvailable(host: ImageHost, control: ControlApi, container: ContainerSpec) {
  const onOtherNode = async (ask: (node: Node) => Promise<unknown>) => {
    const others = control.nodes().filter((node) => canTransfer(node) && node.id !== host.node()?.local().nodeId);
    return (await queryNodes(others, ask)).some((outcome) => "value" in outcome && outcome.value);
  };
  const { image, imagePin, registryImage } = container;
  for (const { id: reference, platform } of imagePin?.variants ?? []) {
    const call = encodeCall(imageCalls.holds, { reference, platform });
    if (await holds(host, reference, parsePlatform(platform))) return true;
    if (await onOtherNode((node) => askNode(host, control, node, call, TIMEOUT_MS))) return true;
  }
  if (imagePin) return false;
  const name = registryImage?.digest ? withDigest(image, registryImage.digest) : (referenceOf(image) ?? image);
  return (
    (await describeTag(host, name)) !== null ||
    (await onOtherNode((node) => askNode(host, control, node, encodeCall(imageCalls.tag, { name }), TIMEOUT_MS))) ||
    (await lookUp(host, name, container)).digest !== undefined
  );
}
