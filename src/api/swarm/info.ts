/** Reports this node's swarm state in `docker info` and in the `Swarm` response header. */
import type { SwarmNode } from "../../swarm/types.ts";
import { clusterInfoToJson } from "./convert/cluster.ts";
import { nz } from "./convert/render.ts";

/** Returns the `Swarm` section of `GET /info`, without its warnings. */
export function swarmInfo(node: SwarmNode | undefined) {
  const local = node?.local();
  const base = {
    NodeID: local?.nodeId ?? "",
    NodeAddr: local?.nodeAddr ?? "",
    LocalNodeState: local?.state ?? "inactive",
    ControlAvailable: false,
    Error: local?.error ?? "",
    RemoteManagers: local?.remoteManagers.length
      ? local.remoteManagers.map((peer) => ({ NodeID: peer.nodeId, Addr: peer.addr }))
      : null,
  };
  if (!node || local?.state !== "active" || !local.isManager) return base;
  try {
    const control = node.control();
    const nodes = control.nodes();
    const managers = nodes.filter((entry) => entry.managerStatus).length;
    return {
      ...base,
      ControlAvailable: true,
      Nodes: nz(nodes.length),
      Managers: nz(managers),
      Cluster: clusterInfoToJson(control.cluster()),
    };
  } catch (error) {
    return { ...base, Error: error instanceof Error ? error.message : String(error) };
  }
}

/** The `Swarm` header of `/_ping`: "active/manager", "inactive". */
export function swarmHeader(node: SwarmNode | undefined): string {
  const local = node?.local();
  if (!local) return "inactive";
  if (local.state !== "active") return local.state;
  return local.isManager ? "active/manager" : "active/worker";
}
