/** `POST /skein/v1/images/fetch`: gets a task's image before the task is assigned, so that no slot is down meanwhile. */
import { fromBinary } from "@bufbuild/protobuf";
import { type ContainerSpec, ContainerSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { invalid } from "../../base/errors.ts";
import { dict, str, struct } from "../../base/go-json.ts";
import { SwarmImages } from "../../engine/swarm/images/swarm-images.ts";
import type { ImageHost } from "../../engine/swarm/images/types.ts";
import { ensureImage } from "../../engine/swarm/task-image.ts";
import type { Engine } from "../../engine/types.ts";
import { json } from "../http/reply.ts";
import { type ApiRoute, remoteRoute } from "../http/router.ts";

const fetchRequest = struct({ Spec: str, Labels: dict(str) });

function specOf(encoded: string): ContainerSpec {
  try {
    const spec = fromBinary(ContainerSpecSchema, Buffer.from(encoded, "base64"));
    if (spec.image !== "") return spec;
  } catch {
    // Reported below.
  }
  throw invalid("Spec must be a ContainerSpec message with an image, in base64");
}

export function taskImageRoutes(engine: Engine, { clock, log }: ImageHost): ApiRoute[] {
  return [
    // Gets an image as a task of this spec would.
    remoteRoute("POST", "/skein/v1/images/fetch", async (request) => {
      const { Spec, Labels } = await request.json(fetchRequest);
      const host = { images: engine.images, peerImages: new SwarmImages(engine, clock, log), clock, log };
      await ensureImage(host, specOf(Spec), Labels, request.signal);
      return json({});
    }),
  ];
}
