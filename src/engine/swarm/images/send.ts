/** Sends a local image to the manager that relays it to another node. */
import { forbidden, messageOf, notFound } from "../../../base/errors.ts";
import type { Platform } from "../../../base/platform.ts";
import type { ImageOffer } from "../../../runtime/types.ts";
import { dialManager } from "./managers.ts";
import type { BlobProvider, ImageHost } from "./types.ts";
import { serveBlobs } from "./wire.ts";

/** Serves the blobs of the offered image, and no others. */
export const localBlobs = (offer: ImageOffer): BlobProvider => ({
  top: offer.top,
  async open(digest, offset) {
    const size = offer.sizes.get(digest);
    if (size === undefined) throw forbidden(`blob ${digest} is not part of the task's image`);
    return { size: Math.max(0, size - offset), chunks: offer.read(digest, offset) };
  },
});

export async function holds({ store }: ImageHost, reference: string, platform: Platform): Promise<boolean> {
  await using offer = await store.offer(reference, platform);
  return offer !== undefined;
}

export interface SendRequest {
  readonly reference: string;
  readonly platform: Platform;
  readonly managerId: string;
  /** Lets the manager match the incoming connection to its request. */
  readonly token: string;
}

/**
 * Connects to the relaying manager, because workers accept no connections. The transfer continues in the background.
 */
export async function sendImage(host: ImageHost, request: SendRequest): Promise<void> {
  const { managerId, platform, reference, token } = request;
  await using parts = new AsyncDisposableStack();
  const offer = parts.use(await host.store.offer(reference, platform));
  if (!offer) throw notFound(`No such image: ${reference}`);
  const wire = parts.use(await dialManager(host, managerId));
  await wire.send({ op: "send", token, top: offer.top });
  const held = parts.move();
  const serve = async () => {
    await using _ = held;
    await serveBlobs(wire, localBlobs(offer));
  };
  serve().catch((error) => host.log.warn("failed to send an image", { image: reference, error: messageOf(error) }));
}
