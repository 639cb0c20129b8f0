/** A manager's requests to the nodes of a volume move, through their reverse tunnels. */
import { create, toBinary } from "@bufbuild/protobuf";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { ContainerSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { containerOf } from "../specs/image-pin.ts";
import { nodeNameById } from "../status/names.ts";
import { remoteTransfers } from "./remote-transfers.ts";
import type { ControlApi } from "../types.ts";
import type { MoveNodes } from "./move-status.ts";
import { nodeChecksOver } from "./node-checks.ts";

/** The body of `POST /skein/v1/images/fetch`. */
export function imageRequestOf(task: Task): object {
  const { image = "", imagePin, registryImage, pullOptions } = containerOf(task.spec) ?? {};
  const spec = create(ContainerSpecSchema, { image });
  const encoded = toBinary(ContainerSpecSchema, { ...spec, imagePin, registryImage, pullOptions });
  return { Spec: Buffer.from(encoded).toString("base64"), Labels: task.serviceAnnotations?.labels };
}

export function moveNodesOf(control: Pick<ControlApi, "connect" | "node">): MoveNodes {
  const tunnel = (nodeId: string): EngineAddress => ({
    kind: "tunnel",
    node: nodeNameById(control, nodeId),
    connect: (signal) => control.connect(nodeId, signal),
  });
  return {
    transfers: (nodeId) => remoteTransfers(tunnel(nodeId)),
    checks: (nodeId, signal) => nodeChecksOver((request) => call(tunnel(nodeId), { ...request, signal })),
    async fetchImage(nodeId, task, signal) {
      const body = imageRequestOf(task);
      await call(tunnel(nodeId), { method: "POST", path: "/skein/v1/images/fetch", body, signal, timeoutMs: 0 });
    },
  };
}
