/** /skein/v1/images: what managers ask a node about its images. Also pins the image of a service that is deployed. */
import { invalid } from "../../base/errors.ts";
import { digestPattern, normalise } from "../../base/image-reference.ts";
import { parsePlatform } from "../../base/platform.ts";
import type { Deployment } from "../../engine/swarm/images/deploy.ts";
import type { ImageHost } from "../../engine/swarm/images/types.ts";
import { referenceOf } from "../../engine/swarm/images/uses.ts";
import { containerOf } from "../../swarm/specs/image-pin.ts";
import { json } from "../http/reply.ts";
import type { ApiRequest } from "../http/request.ts";
import { type ApiRoute, remoteRoute } from "../http/router.ts";

/** A client sends the service right after the lookup of its image. */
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
  async pin(deployment: Omit<Deployment, "wasLookedUp">): Promise<string[]> {
    const image = containerOf(deployment.spec.task)?.image ?? "";
    if (image.includes("@")) return [];
    this.#expire();
    const wasLookedUp = this.#failedLookups.delete(referenceOf(image) ?? "");
    const { pinImage } = await import("../../engine/swarm/images/deploy.ts");
    return await pinImage(this.#host, { ...deployment, wasLookedUp });
  }
}

function wanted({ query }: ApiRequest) {
  const reference = query.string("reference");
  return {
    reference: digestPattern.test(reference) ? reference : normalise(reference),
    platform: parsePlatform(query.string("platform")),
  };
}

/** These work on workers too, and need no read barrier. */
export function imageTransferRoutes(host: ImageHost): ApiRoute[] {
  const sender = () => import("../../engine/swarm/images/send.ts");
  return [
    // This node's image of a name, or null.
    remoteRoute("GET", "/skein/v1/images/tag", async ({ query }) => {
      const { describeTag } = await import("../../engine/swarm/images/survey.ts");
      return json(await describeTag(host, normalise(query.string("name"))));
    }),
    // This node's time in milliseconds since the epoch.
    remoteRoute("GET", "/skein/v1/images/clock", () => json(host.clock.now())),
    // Whether this node can send an image.
    remoteRoute("GET", "/skein/v1/images/holds", async (request) => {
      const { reference, platform } = wanted(request);
      return json(await (await sender()).holds(host, reference, platform));
    }),
    // Sends an image to a manager.
    remoteRoute("POST", "/skein/v1/images/send", async (request) => {
      const [managerId, token] = [request.query.string("manager"), request.query.string("token")];
      if (managerId === "" || token === "") throw invalid("manager and token are required");
      await (await sender()).sendImage(host, { ...wanted(request), managerId, token });
      return json({});
    }),
  ];
}
