/** The phases of this host's membership, and the status reported for each. */
import { messageOf } from "../../base/errors.ts";
import { hostOfAddress } from "../../base/net/host-port.ts";
import { natNodeAddress } from "../status/nat.ts";
import type { LocalNode } from "../types.ts";
import type { SwarmMember } from "./member.ts";
import * as messages from "./messages.ts";
import type { StoredNode } from "./state-file.ts";

/** Docker's default when the cluster sets no port. */
const DEFAULT_DATA_PATH_PORT = 4789;

export type Phase =
  /** Not in a swarm or, with an error, in one that cannot be restored. `warning` says why a join has ended. */
  | { readonly kind: "inactive"; readonly error: string; readonly warning?: string | undefined }
  /** A manager whose keys are encrypted, waiting for the unlock key. */
  | { readonly kind: "locked" }
  /** A join or restart is running in the background. */
  | { readonly kind: "pending"; readonly abort: AbortController; error: string; done: Promise<void> }
  /**
   * `settled` is set after the first registration. From then on the node is active, even without a reachable manager.
   */
  | { readonly kind: "member"; readonly member: SwarmMember; settled: boolean };

export const inactive: Phase = { kind: "inactive", error: "" };

export function localNode(phase: Phase, state: StoredNode | undefined, nowMs: number): LocalNode {
  const member = phase.kind === "member" ? phase.member : undefined;
  const advertised = state ? hostOfAddress(state.advertiseAddr) : "";
  const natNodeId = state?.behindNat ? member?.identity.nodeId : undefined;
  const nodeAddr = natNodeId ? natNodeAddress(natNodeId, advertised) : advertised;
  const warning = phase.kind === "inactive" ? phase.warning : member?.removalWatch.warning;
  return {
    state: stateOf(phase),
    nodeId: member?.identity.nodeId ?? "",
    clusterId: member?.identity.clusterId ?? "",
    nodeAddr,
    ...(state && { listenAddr: hostOfAddress(state.listenAddr) }),
    dataPathAddr: state?.dataPathAddr || nodeAddr,
    ...(natNodeId && { lanAddr: advertised, dataPathAddr: nodeAddr }),
    dataPathPort: member?.agent.node?.VXLANUDPPort || DEFAULT_DATA_PATH_PORT,
    isManager: member?.manager !== undefined,
    preparing: state?.manager === true && phase.kind === "inactive" && phase.error === "",
    error: errorOf(phase, nowMs),
    ...(warning !== undefined && { warning }),
    remoteManagers: member?.remotes.peers() ?? [],
    ...(member?.reachability.problem && { unreachable: member.reachability.problem }),
    ...(member?.reachability.isUnreached && { isUnreached: true }),
    ...(state?.autoAddress && state.localAddrs?.includes(advertised) === false && { isNatDetected: true }),
    ...(member?.agent.managerAddr && !member.manager && { sessionAddr: member.agent.managerAddr }),
    ...(member && { certificate: member.identity.validity }),
  };
}

function stateOf(phase: Phase): LocalNode["state"] {
  switch (phase.kind) {
    case "inactive":
      return phase.error === "" ? "inactive" : "error";
    case "locked":
      return "locked";
    case "pending":
      return "pending";
    case "member":
      return phase.settled ? "active" : "pending";
  }
}

function errorOf(phase: Phase, nowMs: number): string {
  if (phase.kind === "locked") return messages.locked().message;
  if (phase.kind !== "member") return phase.error;
  if (phase.member.agent.isRemoved) return messages.REMOVED;
  // Check this early: an expired certificate otherwise shows up only as connection failures.
  if (phase.member.identity.expired(nowMs)) return messages.certificatesExpired().message;
  if (phase.member.agent.isUnknown) return messages.UNKNOWN_NODE;
  const trouble = phase.member.manager?.trouble?.();
  if (trouble) return trouble.message;
  if (phase.member.startFailure) return messages.promotionWaits(phase.member.startFailure);
  const { lastError } = phase.member.agent;
  return phase.settled || lastError === undefined ? "" : messageOf(lastError);
}
