/** `POST /skein/v1/images/fetch`: fetches a task's image in advance, so that its slot is not down during the pull. */
import { invalid } from "../../base/errors.ts";
import { SwarmImages } from "../../engine/swarm/images/swarm-images.ts";
import type { ImageHost } from "../../engine/swarm/images/types.ts";
import { ensureImage } from "../../engine/swarm/task-image.ts";
import type { Engine } from "../../engine/types.ts";
import type { ApiRoute } from "../http/router.ts";
import { nodeRoute } from "./node-route.ts";
import { imageCalls } from "../../swarm/calls/image-calls.ts";

export function taskImageRoutes(engine: Engine, { clock, log }: ImageHost): ApiRoute[] {
  return [
    // Gets an image as a task of this spec would.
    nodeRoute(imageCalls.fetch, async ({ Spec, Labels }, signal) => {
      if (Spec.image === "") throw invalid("Spec must be a ContainerSpec message with an image, in base64");
      const host = { images: engine.images, peerImages: new SwarmImages(engine, clock, log), clock, log };
      await ensureImage(host, Spec, Labels ?? {}, signal);
      return {};
    }),
  ];
}
