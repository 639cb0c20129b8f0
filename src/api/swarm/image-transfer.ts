/**
 * Supports services whose image is in no registry. The routes under /skein/v1/images let a manager query and fetch this
 * node's images, and `ImagePins` pins the image in the spec of a service that is being deployed.
 */
import type { ContainerSpec } from "#proto/docker/swarmkit/specs_pb.js";
import type { ControlApi } from "../../swarm/types.ts";
import { digestPattern, normalise } from "../../base/image-reference.ts";
import { parsePlatform } from "../../base/platform.ts";
import type { Deployment } from "../../engine/swarm/images/deploy.ts";
import type { ImageHost } from "../../engine/swarm/images/types.ts";
import { referenceOf } from "../../engine/swarm/images/uses.ts";
import { containerOf } from "../../swarm/specs/image-pin.ts";
import type { ApiRoute } from "../http/router.ts";
import { nodeRoute } from "./node-route.ts";
import { imageCalls } from "../../swarm/calls/image-calls.ts";
import type { CallRequest } from "../../swarm/calls/node-call.ts";

/** How long a failed registry lookup is remembered. A client sends the service's spec right after the lookup. */
const LOOKUP_TTL_MS = 10_000;

export class ImagePins {
  readonly #host: ImageHost;
  /** When the registry lookup of each image failed, oldest first. */
  readonly #failedLookups = new Map<string, number>();

  constructor(host: ImageHost) {
    this.#host = host;
  }

  lookupFailed(image: string): void {
    this.#expire();
    const name = referenceOf(image) ?? "";
    this.#failedLookups.delete(name);
    this.#failedLookups.set(name, this.#host.clock.steady());
  }

  #expire(): void {
    for (const [name, at] of this.#failedLookups) {
      if (this.#host.clock.steady() - at < LOOKUP_TTL_MS) return;
      this.#failedLookups.delete(name);
    }
  }

  /** Sets the pin in the deployment's spec, and returns warnings for the client. */
  async pin(deployment: Omit<Deployment, "wasLookedUp"> & Partial<Deployment>): Promise<string[]> {
    const image = containerOf(deployment.spec.task)?.image ?? "";
    if (image.includes("@")) return [];
    this.#expire();
    const wasLookedUp = deployment.wasLookedUp ?? this.#failedLookups.delete(referenceOf(image) ?? "");
    const { pinImage } = await import("../../engine/swarm/images/deploy.ts");
    return await pinImage(this.#host, { ...deployment, wasLookedUp });
  }

  async isAvailable(control: ControlApi, container: ContainerSpec): Promise<boolean> {
    const { isImageAvailable } = await import("../../engine/swarm/images/presence.ts");
    return await isImageAvailable(this.#host, control, container);
  }
}

function wanted({ reference, platform }: CallRequest<typeof imageCalls.holds>) {
  return {
    reference: digestPattern.test(reference) ? reference : normalise(reference),
    platform: parsePlatform(platform),
  };
}

/** These routes do not read the swarm's store, so they work on workers too and need no read barrier. */
export function imageTransferRoutes(host: ImageHost): ApiRoute[] {
  const sender = () => import("../../engine/swarm/images/send.ts");
  return [
    // Describes this node's image with the given name, or returns null.
    nodeRoute(imageCalls.tag, async ({ name }) => {
      const { describeTag } = await import("../../engine/swarm/images/survey.ts");
      return await describeTag(host, normalise(name));
    }),
    // This node's time in milliseconds since the epoch.
    nodeRoute(imageCalls.clock, () => host.clock.now()),
    // Whether this node can send an image.
    nodeRoute(imageCalls.holds, async (request) => {
      const { reference, platform } = wanted(request);
      return await (await sender()).holds(host, reference, platform);
    }),
    // Sends an image to a manager.
    nodeRoute(imageCalls.send, async ({ manager, token, ...image }) => {
      await (await sender()).sendImage(host, { ...wanted(image), managerId: manager, token });
      return {};
    }),
  ];
}
