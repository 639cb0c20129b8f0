/**
 * Classifies this host's sandboxes for network policy. Pure.
 *
 * A sandbox is "judged" on a network if its inbound connections there are checked against `from` labels, and "closed"
 * if the result is enforced rather than only audited. It is "restricted" if `to` labels are enforced on its connections
 * to the outside.
 */
import { memoize } from "../../base/collections/memo.ts";
import { hasRelayPort } from "../../base/net/relay-port.ts";
import type { Workload } from "../../base/policy/identity.ts";
import { isDenyNetwork, parsePolicy, policyOn } from "../../base/policy/labels.ts";
import type { PolicySubject } from "../../base/policy/verdict.ts";
import type { EndpointState, NetworkState, SandboxState } from "../state.ts";
import type { SandboxPolicy } from "../types.ts";

const parsed = memoize(
  ({ workload, labels }: SandboxPolicy): PolicySubject => ({
    workload,
    policy: parsePolicy(labels, workload.kind === "service" ? workload.stack : ""),
  }),
);

const anonymous: SandboxPolicy = { workload: { kind: "container", name: "" }, labels: {} };

/** Returns a sandbox's identity and parsed rules. The result stays the same object until its labels change. */
export const sandboxSubject = ({ policy = anonymous }: Pick<SandboxState, "policy">): PolicySubject => parsed(policy);

export const workloadOf = ({ policy }: SandboxState): Workload | undefined => policy?.workload;

/** Whether connections to the sandbox over this network are judged, which they are in audit mode too. */
export const isJudged = (sandbox: SandboxState, { spec }: NetworkState): boolean =>
  sandbox.kind === "container" &&
  spec.driver === "overlay" &&
  !spec.ingress &&
  (sandboxSubject(sandbox).policy.from.length > 0 || isDenyNetwork(spec.labels));

/** Whether some connections to the sandbox over this network are refused. */
export const isClosed = (sandbox: SandboxState, network: NetworkState): boolean =>
  isJudged(sandbox, network) && !policyOn(sandboxSubject(sandbox).policy, network.spec.labels).audit;

/** Whether the endpoint believes what entry nodes say about their clients, so that no container may pass for one. */
export const trustsEntryNodes = ({ service }: EndpointState): boolean => hasRelayPort(service?.ingressPorts);

/** Whether this host must keep its containers from using another's identity on the network. */
export function needsGuards(
  { sandboxes }: { readonly sandboxes: ReadonlyMap<string, SandboxState> },
  network: NetworkState,
  hasClosedPeers: boolean,
): boolean {
  const { id, ingress, labels } = network.spec;
  if (ingress) return false;
  if (hasClosedPeers || isDenyNetwork(labels)) return true;
  return sandboxes
    .values()
    .some((sandbox) => isClosed(sandbox, network) && sandbox.endpoints.some(({ networkId }) => networkId === id));
}

/** Whether the sandbox's outside connections are judged, which they are in audit mode too. */
export const hasEgressRules = (sandbox: SandboxState): boolean => sandboxSubject(sandbox).policy.to.length > 0;

/** Whether some of the sandbox's outside connections are refused. */
export const isRestricted = (sandbox: SandboxState): boolean =>
  hasEgressRules(sandbox) && !sandboxSubject(sandbox).policy.audit;

/** Returns a port range that includes all ephemeral source ports of the sandbox's outgoing connections. */
export function ephemeralPorts({ request }: SandboxState): { first: number; last: number } {
  const [, own = 32_768] = /^\s*(\d{1,5})\s/.exec(request.sysctls?.["net.ipv4.ip_local_port_range"] ?? "") ?? [];
  return { first: Math.min(Number(own), 32_768), last: 65_535 };
}
