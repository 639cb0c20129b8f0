/** Decides the default encryption of the swarm that `skein hosts add` creates or extends. This file does no I/O. */
import type { DefaultEncryption } from "../../base/net/default-encryption.ts";
import { WIREGUARD_PORT } from "../../base/net/port-probe.ts";
import type { SurveyedHost } from "./facts.ts";

export const wireguardPort = `${WIREGUARD_PORT}/udp`;

/** What speaks against WireGuard on a host that is about to join, before any probe is sent. */
export function wireguardProblems(host: Pick<SurveyedHost, "name" | "hasWireguard" | "usedPorts">): string[] {
  if (!host.hasWireguard) return [`the kernel of ${host.name} lacks WireGuard (module wireguard, and IPv6)`];
  return host.usedPorts.includes(wireguardPort)
    ? [`another program uses the port ${wireguardPort} of ${host.name}`]
    : [];
}

export interface EncryptionFacts {
  /** The default of the existing swarm, or else the user's choice, if there is one. */
  readonly given: DefaultEncryption | undefined;
  readonly isNewSwarm: boolean;
  readonly hasPublicAddress: boolean;
  /** Whether the address of each host is on an interface that encrypts. */
  readonly isEncryptedBelow?: boolean;
  /** Why WireGuard was not seen to work. */
  readonly problems: readonly string[];
}

export interface EncryptionChoice {
  readonly encryption: DefaultEncryption;
  /** Why a new swarm does without WireGuard, although the user did not ask for that. */
  readonly reasons: readonly string[];
  readonly refusals: readonly string[];
}

export function chooseDefaultEncryption(facts: EncryptionFacts): EncryptionChoice {
  const { given, isNewSwarm, hasPublicAddress, isEncryptedBelow, problems } = facts;
  if (!given && isEncryptedBelow) return { encryption: "none", reasons: [], refusals: [] };
  if (given === "none" || problems.length === 0) return { encryption: given ?? "wireguard", reasons: [], refusals: [] };
  if (!given && !hasPublicAddress) return { encryption: "none", reasons: problems, refusals: [] };
  const why = !isNewSwarm
    ? "the swarm encrypts its networks with WireGuard, so every node needs it"
    : given
      ? "WireGuard was chosen, so every host needs it"
      : "without WireGuard, traffic between public addresses would be unencrypted; to accept that, use --encryption none";
  return { encryption: "wireguard", reasons: [], refusals: [...problems, why] };
}
