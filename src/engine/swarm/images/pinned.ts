/** Chooses and provides the image of a task whose spec has a pin. */
import type { ImagePin } from "#proto/docker/swarmkit/specs_pb.js";
import { cpuPlatform } from "../../../base/cpu-level.ts";
import { messageOf, notFound } from "../../../base/errors.ts";
import { normalise } from "../../../base/image-reference.ts";
import { bestCompatible, formatPlatform, hostPlatform, parsePlatform } from "../../../base/platform.ts";
import { fetchImage } from "./fetch.ts";
import { askUses } from "./managers.ts";
import type { ImageHost } from "./types.ts";

/** Outlasts a leader election or a restart of the sender's daemon. */
const PATIENCE_MS = 60_000;
/** If the node has an image of its own to fall back on. */
const SHORT_PATIENCE_MS = 2_000;

export interface PinnedRequest {
  readonly image: string;
  readonly pin: ImagePin;
  /** The node's own image of the same name must not be used. */
  readonly isStrict: boolean;
}

/**
 * Returns the id of the image to run. Users who build or load the tag on each node keep that node's image where it may
 * matter: if it is newer on a worker, if the pin is for another platform, or if the pinned image cannot be fetched.
 */
export async function pinnedImage(host: ImageHost, request: PinnedRequest, signal: AbortSignal): Promise<string> {
  const { image, isStrict, pin } = request;
  const { store } = host;
  const variant = bestCompatible(cpuPlatform(), pin.variants, ({ platform }) => parsePlatform(platform));
  const tagged = isStrict ? undefined : await store.tagged(normalise(image));
  const ownId = tagged?.variants[0]?.id;
  if (!variant) {
    if (ownId !== undefined) return ownId;
    const [built, own] = [pin.variants.map(({ platform }) => platform).join(","), formatPlatform(hostPlatform())];
    throw notFound(
      `image ${image} was built for ${built}, but this node is ${own}: build it with --platform ${built},${own}, ` +
        "or constrain the service by node.platform.arch",
    );
  }
  if (ownId === variant.id) return ownId;
  const isPresent = (await store.find(variant.id)) !== undefined;
  // Among managers, the pin already is the newest.
  const isWorker = host.node()?.local().isManager === false;
  const isNewer = isWorker && tagged?.fromRegistry === false && tagged.taggedMs > variant.taggedMs;
  if (isPresent && !isNewer) return variant.id;
  const usable = ownId !== undefined && !(await isAnotherVersion(host, ownId)) ? ownId : undefined;
  if (usable !== undefined && isNewer) return usable;
  if (isPresent) return variant.id;
  try {
    const patienceMs = usable === undefined ? PATIENCE_MS : SHORT_PATIENCE_MS;
    await fetchImage(host, { reference: variant.id, image, origin: variant.nodeId, patienceMs, signal });
    return variant.id;
  } catch (error) {
    signal.throwIfAborted();
    if (usable === undefined) throw notFound(`No such image: ${image}: ${messageOf(error)}`);
    host.log.warn("failed to fetch the deployed image; using this node's own", { image, error: messageOf(error) });
    return usable;
  }
}

/** Whether an image was itself deployed. It is then not a substitute, but the version before or after the wanted one. */
async function isAnotherVersion(host: ImageHost, id: string): Promise<boolean> {
  const image = await host.store.find(id);
  const uses = image && (await askUses(host, [image]).catch(() => undefined));
  return uses !== undefined && [...uses.pinned, ...uses.former].includes(id);
}
