/** The replicated store without Raft: one durable log that every leader opens. */
import { create } from "@bufbuild/protobuf";
import { ClusterSchema, NetworkSchema, NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { ClusterSpecSchema, NodeSpec_Membership } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { withClusterDefaults } from "../../../src/swarm/manager/membership/bootstrap.ts";
import { PREDEFINED_LABEL } from "../../../src/swarm/manager/common/defaults.ts";
import { MemoryBackend } from "../../../src/swarm/store/memory-backend.ts";
import type { Transaction, Write } from "../../../src/swarm/store/transaction.ts";
import { firstZoneOf } from "../fakes/hardware.ts";
import type { SimHost } from "./host.ts";

export const CLUSTER = "cluster";

export class LoggedBackend extends MemoryBackend {
  /** A copy of it is a backup. */
  readonly log: Write[][] = [];

  override async commit(writes: Write[]) {
    const result = await super.commit(writes);
    if (result.applied) this.log.push(writes);
    return result;
  }
}

/** The objects of a swarm that these hosts have joined. */
export function createSwarm(
  tx: Transaction,
  hosts: readonly SimHost[],
  historyLimit: number,
  schemaVersion: number,
): void {
  const rootCa = { caKey: Buffer.from("the key of the CA") };
  const settings = withClusterDefaults(create(ClusterSpecSchema));
  Object.assign(settings.orchestration ?? {}, { taskHistoryRetentionLimit: BigInt(historyLimit) });
  tx.create("cluster", create(ClusterSchema, { id: CLUSTER, rootCa, spec: settings, schemaVersion }));
  for (const name of ["ingress", "backend"]) {
    const spec = { annotations: { name }, driverConfig: { name: "overlay" }, ingress: name === "ingress" };
    tx.create("network", create(NetworkSchema, { id: name, spec }));
  }
  const hostNetwork = {
    annotations: { name: "host", labels: { [PREDEFINED_LABEL]: "true" } },
    driverConfig: { name: "host" },
  };
  tx.create("network", create(NetworkSchema, { id: "host", spec: hostNetwork }));
  for (const host of hosts) createNode(tx, host);
}

export function createNode(tx: Transaction, { name, nodeId, address, isManager }: SimHost): void {
  const role = isManager ? NodeRole.MANAGER : NodeRole.WORKER;
  const node = create(NodeSchema, {
    id: nodeId,
    role,
    spec: {
      annotations: { labels: { zone: firstZoneOf(name) } },
      desiredRole: role,
      membership: NodeSpec_Membership.ACCEPTED,
    },
    status: { addr: address },
    ...(isManager && { managerStatus: { addr: `${address}:2377` } }),
  });
  tx.create("node", node);
}
