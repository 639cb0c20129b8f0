/**
 * Chooses the image for a task whose spec is pinned to a manager's build or has a recorded registry digest (see
 * `deploy.ts`), and fetches it from other nodes if necessary.
 */
import type { ImagePin, RegistryImage } from "#proto/docker/swarmkit/specs_pb.js";
import { cpuPlatform } from "../../../base/cpu-level.ts";
import { messageOf, notFound } from "../../../base/errors.ts";
import { normalise } from "../../../base/image-reference.ts";
import { bestCompatible, formatPlatform, hostPlatform, parsePlatform } from "../../../base/platform.ts";
import { fetchImage } from "./fetch.ts";
import { askTime, askUses } from "./managers.ts";
import type { ImageHost } from "./types.ts";
import { withDigest } from "./uses.ts";

/** How long to retry a fetch. It outlasts a leader election or a restart of the sender's daemon. */
const PATIENCE_MS = 60_000;
/** How long to retry a fetch if the node has its own image of the tag to fall back on. */
const SHORT_PATIENCE_MS = 2_000;

export interface PinnedRequest {
  readonly image: string;
  readonly pin: ImagePin;
  /** The node's own image of the same name must not be used. */
  readonly isStrict: boolean;
}

/**
 * Returns the ID of the image to run, which is normally the pinned one. Some users build or load the tag on each node,
 * so the node's own image is used instead in three cases: this is a worker and its image is newer, the pin has no image
 * for this platform, or the pinned image cannot be fetched.
 */
export async function pinnedImage(host: ImageHost, request: PinnedRequest, signal: AbortSignal): Promise<string> {
  const { image, isStrict, pin } = request;
  const { store } = host;
  const variant = bestCompatible(cpuPlatform(), pin.variants, ({ platform }) => parsePlatform(platform));
  const tagged = isStrict ? undefined : await store.tagged(normalise(image));
  const ownId = tagged?.variants[0]?.id;
  if (!variant) {
    if (ownId !== undefined) return ownId;
    const built = pin.variants.map(({ platform }) => platform).join(",");
    const own = formatPlatform(hostPlatform());
    throw notFound(
      `image ${image} was built for ${built}, but this node is ${own}: build it with --platform ${built},${own}, ` +
        "or constrain the service by node.platform.arch",
    );
  }
  if (ownId === variant.id) return ownId;
  const isPresent = (await store.find(variant.id)) !== undefined;
  // Only a worker's image can count as newer, because the deploy chose the newest of the managers' images.
  const isWorker = host.node()?.local().isManager === false;
  const times = { [variant.nodeId]: variant.taggedMs, ...variant.times };
  const isNewer =
    isWorker && tagged?.fromRegistry === false && (await isLater(host, image, tagged.taggedMs, { ...variant, times }));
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

export interface DeployedRequest {
  readonly image: string;
  readonly deployed: RegistryImage;
  readonly patienceMs: number;
}

/**
 * Returns the image to run while the tag cannot be pulled. That is the deployed image, unless this node has pulled the
 * tag since the deploy. Its tasks may then have run the newer release, and must not be downgraded.
 */
export async function deployedImage(host: ImageHost, request: DeployedRequest, signal: AbortSignal): Promise<string> {
  const { deployed, image, patienceMs } = request;
  const name = normalise(image);
  const reference = withDigest(image, deployed.digest);
  const tagged = await host.store.tagged(name);
  const ownId = tagged?.variants[0]?.id;
  if (tagged && ownId !== undefined) {
    if (ownId === deployed.id || tagged.digests?.includes(deployed.digest)) return ownId;
    // If the service is deployed from images that a user pulls on a manager, such a pull only prepares the next deploy
    // and must not take effect before it.
    const isStaged =
      deployed.id !== "" && host.node()?.local().isManager && !(await host.store.find(ownId))?.fetched?.includes(name);
    const mayFollow = tagged.fromRegistry && !deployed.exact && !isStaged;
    const isNewer = mayFollow && (await isLater(host, image, tagged.taggedMs, deployed));
    if (isNewer && !(await isAnotherVersion(host, ownId))) return ownId;
  }
  if (!(await host.store.find(reference))) await fetchImage(host, { reference, image, patienceMs, signal });
  return reference;
}

/**
 * Whether this node built or loaded the tag before the service last got an image from the registry. Such a build must
 * not replace the registry's image. Returns false in doubt, because there may be no other image to run.
 */
export async function isOldBuild(host: ImageHost, image: string, { times }: RegistryImage): Promise<boolean> {
  const name = normalise(image);
  const tagged = await host.store.tagged(name);
  if (!tagged || tagged.fromRegistry) return false;
  return await askTime(host, name, { id: "", times }).then(
    (releasedMs) => tagged.taggedMs <= releasedMs,
    () => false,
  );
}

/** Whether this node's image was tagged later than the deployed image. Returns false if no manager can tell. */
const isLater = (host: ImageHost, image: string, taggedMs: number, deployed: Parameters<typeof askTime>[2]) =>
  askTime(host, normalise(image), deployed).then(
    (deployedMs) => taggedMs > deployedMs,
    () => false,
  );

/** Whether the image is or was pinned by a deploy. It is then an earlier or later version, and so no substitute. */
async function isAnotherVersion(host: ImageHost, id: string): Promise<boolean> {
  const image = await host.store.find(id);
  const uses = image && (await askUses(host, [image]).catch(() => undefined));
  return uses !== undefined && [...uses.pinned, ...uses.former].includes(id);
}
