/** Describes the BuildKit worker to clients. */
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { BuildkitVersionSchema, WorkerRecordSchema } from "#proto/docker/buildkit/worker_pb.js";
import type { Engine } from "../../engine/types.ts";
import { SNAPSHOTTER } from "../../runtime/containerd/client.ts";
import { host } from "../plan/platform.ts";

/** The BuildKit version to report. Clients select features by it. */
export const buildkitVersion: MessageInitShape<typeof BuildkitVersionSchema> = {
  package: "github.com/moby/buildkit",
  version: "v0.25.2-skein",
};

export async function workerOf(engine: Engine): Promise<MessageInitShape<typeof WorkerRecordSchema>> {
  const { ID: id } = await engine.system.info();
  const gateway = engine.networks.find("bridge")?.ipam.config[0]?.gateway;
  const { os, architecture, variant } = host();
  return {
    id: String(id),
    labels: {
      // This label signals a containerd image store, so clients may request archives and let the daemon push.
      "org.mobyproject.buildkit.worker.snapshotter": SNAPSHOTTER,
      ...(gateway && { "org.mobyproject.buildkit.worker.moby.host-gateway-ip": gateway }),
    },
    platforms: [{ os, architecture, variant }],
    buildkitVersion,
  };
}
