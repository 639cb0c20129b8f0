/** Reconciles the WireGuard device's key and peers: a pure diff, and the code that applies it. */
import { setTimeout as pause } from "node:timers/promises";
import type { NetNs, WireguardDevice } from "../../kernel/types.ts";
import { openWireguard } from "../../kernel/encryption/wireguard.ts";
import { hasRecentHandshake, type PlannedPeer, type PlannedWireguard, sameEndpoint } from "../plan/wireguard.ts";

export interface ActualWireguard {
  /** Undefined if the device does not exist yet. */
  readonly device: WireguardDevice | undefined;
  /** When the device was read, in milliseconds since the epoch. */
  readonly at: number;
}

export type WireguardStep =
  | { readonly do: "set wireguard key"; readonly plan: PlannedWireguard }
  | { readonly do: "delete wireguard peers"; readonly device: string; readonly keys: readonly string[] }
  | { readonly do: "set wireguard peers"; readonly device: string; readonly peers: readonly PlannedPeer[] };

/** The batch size between yields to the event loop. The kernel does a key computation for each peer. */
const BATCH_SIZE = 100;

/**
 * Returns the steps that bring the device to its plan. Peers that left the swarm are removed before other peers change.
 */
export function diffWireguard(
  plan: PlannedWireguard | undefined,
  actual: ActualWireguard | undefined,
): WireguardStep[] {
  if (!plan) return [];
  const { device, key, port, peers } = plan;
  const there = actual?.device;
  const steps: WireguardStep[] = [];
  if (there?.key?.public !== key.public || there.port !== port) steps.push({ do: "set wireguard key", plan });
  const has = new Map(there?.peers.map((peer) => [peer.publicKey, peer]));
  const gone = [...has.keys()].filter((publicKey) => !peers.has(publicKey));
  if (gone.length > 0) steps.push({ do: "delete wireguard peers", device, keys: gone });
  const changed = [...peers.values()].flatMap((peer): PlannedPeer[] => {
    const now = has.get(peer.publicKey);
    if (!now) return [peer];
    // A responsive peer keeps its current endpoint, whatever the plan says.
    const stays =
      peer.isRoaming || hasRecentHandshake(now, actual?.at ?? 0) || sameEndpoint(now.endpoint, peer.endpoint);
    const same =
      now.keepalive === peer.keepalive && now.addresses.toSorted().join() === peer.addresses.toSorted().join();
    if (stays && same) return [];
    return [stays ? { ...peer, endpoint: undefined } : peer];
  });
  for (let at = 0; at < changed.length; at += BATCH_SIZE) {
    steps.push({ do: "set wireguard peers", device, peers: changed.slice(at, at + BATCH_SIZE) });
  }
  return steps;
}

export const isWireguard = (step: { readonly do: string }): step is WireguardStep => step.do.includes(" wireguard ");

export function readWireguard(plan: PlannedWireguard, ns: NetNs | undefined): ActualWireguard {
  using wireguard = openWireguard(ns);
  return { device: wireguard.device(plan.device), at: Date.now() };
}

export async function performWireguard(step: WireguardStep, ns: NetNs | undefined): Promise<void> {
  using wireguard = openWireguard(ns);
  switch (step.do) {
    case "set wireguard key": {
      const { device, key, port } = step.plan;
      wireguard.configure(device, { privateKey: key.private, port });
      return;
    }
    case "delete wireguard peers":
      wireguard.delPeers(step.device, step.keys);
      return;
    case "set wireguard peers":
      wireguard.setPeers(step.device, step.peers);
      await pause(0);
  }
}

/** Describes a step without the private key. */
export function describeWireguard(step: WireguardStep): string {
  switch (step.do) {
    case "set wireguard key":
      return `${step.do} ${step.plan.key.public} on port ${step.plan.port}`;
    case "delete wireguard peers":
      return `${step.do} ${step.keys.join(" ")}`;
    case "set wireguard peers":
      return `${step.do} ${step.peers.map(({ publicKey }) => publicKey).join(" ")}`;
  }
}
