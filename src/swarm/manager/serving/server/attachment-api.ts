/** Allocates addresses for standalone containers: `docker run --network <attachable overlay>` on any node. */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { ResourceAllocator } from "#proto/docker/swarmkit/resource_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Clock } from "../../../../base/time/clock.ts";
import { GrpcError, status } from "../../../../base/grpc/grpc.ts";
import type { Handlers } from "../../../../base/grpc/grpc-server.ts";
import { swarmId } from "../../../../base/id.ts";
import type { ObjectStore } from "../../../store/store.ts";
import { staticAddressProblem } from "../../deciding/allocator/static-addresses.ts";
import { isAllocated } from "../../deciding/allocator/drivers.ts";
import { type Authorizer, anyNode } from "../../common/auth.ts";
import { reachObstacle } from "../../../status/nat.ts";
import { canEncrypt, requiredEncryptionOf, encryptionNames } from "../../deciding/overlay/encryption.ts";
import { isOverIpv6, isTunnelled, lacksIpv6, TUNNEL } from "../../deciding/overlay/overlay-support.ts";
import { checkAttachmentRequest } from "../../deciding/validation/reports.ts";
import { WriteBudget } from "../../common/write-budget.ts";

const MAX_ATTACHMENTS = 5_000;

const reachObstacleTexts = {
  nat: "is not encrypted with WireGuard, which a node behind NAT needs",
  unreached: "spans hosts, and no manager has reached this node yet; see docker info",
};

const isAttachment = ({ spec }: Task): boolean => spec?.runtime.case === "attachment";

export function resourceHandlers(
  store: ObjectStore,
  authorizer: Authorizer,
  clock: Clock,
): Handlers<typeof ResourceAllocator> {
  const budget = new WriteBudget(clock);
  return {
    attachNetwork: async ({ config, containerId }, context) => {
      const nodeId = authorizer.require(context, anyNode).cn;
      if (!config?.target) throw new GrpcError(status.INVALID_ARGUMENT, "invalid attachment config");
      checkAttachmentRequest(containerId, config.addresses);
      budget.spend(nodeId);
      const id = swarmId();
      await store.update((tx) => {
        const network = tx.get("network", config.target) ?? tx.byName("network", config.target);
        if (!network) throw new GrpcError(status.NOT_FOUND, `network ${config.target} not found`);
        if (!network.spec?.attachable) {
          throw new GrpcError(status.PERMISSION_DENIED, `network ${config.target} not manually attachable`);
        }
        const how = requiredEncryptionOf(network.spec);
        const node = tx.get("node", nodeId);
        const unreachable = node && reachObstacle(node, network);
        if (unreachable) {
          const why = `network ${network.spec.annotations?.name} ${reachObstacleTexts[unreachable]}`;
          throw new GrpcError(status.FAILED_PRECONDITION, why);
        }
        if (how && node && !canEncrypt(node, how)) {
          const why = `network ${network.spec.annotations?.name} is encrypted: ${encryptionNames[how]} missing on this node`;
          // The node does not report the cause, so list both.
          const reasons =
            ": its kernel lacks it, or its data path address is behind NAT, which only WireGuard supports (--opt encrypted=wireguard)";
          throw new GrpcError(status.FAILED_PRECONDITION, how === "esp" ? why + reasons : why);
        }
        if (node && isTunnelled(network) && lacksIpv6(node) && isOverIpv6(tx.all("node"))) {
          const why = `network ${network.spec.annotations?.name}: ${TUNNEL} missing on this node`;
          throw new GrpcError(status.FAILED_PRECONDITION, `${why}, which Docker has since release 25`);
        }
        const problem = isAllocated(network) ? staticAddressProblem(network, config.addresses) : undefined;
        if (problem) {
          throw new GrpcError(problem.taken ? status.FAILED_PRECONDITION : status.INVALID_ARGUMENT, problem.message);
        }
        // After a power failure the host has forgotten this container's old attachment, which would block its own
        // address.
        for (const { id: old, spec } of containerId === "" ? [] : tx.tasksOfNode(nodeId)) {
          const isOf = spec?.runtime.case === "attachment" && spec.runtime.value.containerId === containerId;
          if (isOf && spec.networks.some(({ target }) => target === network.id)) tx.remove("task", old);
        }
        if (tx.tasksOfNode(nodeId).filter(isAttachment).length >= MAX_ATTACHMENTS) {
          throw new GrpcError(
            status.RESOURCE_EXHAUSTED,
            `a node can have at most ${MAX_ATTACHMENTS} network attachments`,
          );
        }
        const task = create(TaskSchema, {
          id,
          nodeId,
          desiredState: TaskState.RUNNING,
          annotations: {},
          serviceAnnotations: {},
          spec: {
            runtime: { case: "attachment", value: { containerId } },
            networks: [{ target: network.id, addresses: config.addresses }],
          },
          status: { state: TaskState.NEW, timestamp: timestampFromMs(clock.now()), message: "created" },
        });
        tx.create("task", task);
      });
      return { attachmentId: id };
    },
    detachNetwork: async ({ attachmentId }, context) => {
      const nodeId = authorizer.require(context, anyNode).cn;
      if (!attachmentId) throw new GrpcError(status.INVALID_ARGUMENT, "invalid argument");
      await store.update((tx) => {
        const task = tx.get("task", attachmentId);
        if (!task) throw new GrpcError(status.NOT_FOUND, `attachment ${attachmentId} not found`);
        if (task.nodeId !== nodeId) {
          throw new GrpcError(status.PERMISSION_DENIED, `attachment ${attachmentId} doesn't belong to this node`);
        }
        if (!isAttachment(task))
          throw new GrpcError(status.INVALID_ARGUMENT, `task ${attachmentId} is not an attachment`);
        tx.remove("task", attachmentId);
      });
      return {};
    },
  };
}
