/**
 * Chooses the paths between hosts of which at least one is behind NAT. Such a host advertises an address that only
 * identifies it, and all traffic with it, including gossip, travels in WireGuard.
 *
 * Each host probes its own paths, and chooses the direct one or a manager as a relay (`wireguard-netns.ts`). A host
 * accepts packets on every path, so the two ends need not agree. Rounds are counted, not timed, so a stalled daemon
 * changes no path. Pure.
 */
import type { WireguardHost } from "../types.ts";
import { type HostEndpoint, isHostBehindNat, wireguardEndpoints } from "./wireguard.ts";

/** Stands for the direct path among the public keys of relays. */
export const DIRECT_PATH = "";
/** A path is given up after this many lost echoes in a row, and the direct one is resumed after as many replies. */
const DECIDING_ROUNDS = 3;
/** Each endpoint is tried for this many rounds of a second, because WireGuard repeats a handshake every five. */
const ENDPOINT_ROUNDS = 6;

export interface NatPathChoice {
  readonly relay: string;
  /** By path: the number of consecutive replies or, if negative, of consecutive losses. */
  readonly streaks: ReadonlyMap<string, number>;
}

/** A path that has not replied yet is given up at its first loss. */
export const firstChoice = (relay = DIRECT_PATH): NatPathChoice => ({
  relay,
  streaks: new Map([[relay, 1 - DECIDING_ROUNDS]]),
});

const streakOf = ({ streaks }: Pick<NatPathChoice, "streaks">, path: string): number => streaks.get(path) ?? 0;

export const isPathLost = (choice: NatPathChoice): boolean => streakOf(choice, choice.relay) <= -DECIDING_ROUNDS;

/** The other relays are probed only while the path in use loses echoes. */
export const pathsToProbe = (choice: NatPathChoice, relays: readonly string[]): string[] => [
  DIRECT_PATH,
  ...relays.filter((relay) => relay === choice.relay || streakOf(choice, choice.relay) < 0),
];

/** `replies` says for each probed path whether its echo came back. */
export function nextChoice(
  choice: NatPathChoice,
  relays: readonly string[],
  replies: ReadonlyMap<string, boolean>,
): NatPathChoice {
  const streaks = new Map(
    replies.entries().map(([path, hasReplied]) => {
      const streak = streakOf(choice, path);
      return [path, hasReplied ? Math.max(streak, 0) + 1 : Math.min(streak, 0) - 1];
    }),
  );
  const paths = [DIRECT_PATH, ...relays];
  const current = { relay: paths.includes(choice.relay) ? choice.relay : DIRECT_PATH, streaks };
  if (streakOf(current, DIRECT_PATH) >= DECIDING_ROUNDS) return { relay: DIRECT_PATH, streaks };
  if (!isPathLost(current)) return current;
  return { relay: paths.find((path) => streakOf(current, path) > 0) ?? current.relay, streaks };
}

/**
 * Returns the endpoint to which the peer must be set after this round, if any. While the direct path is silent, both
 * hosts send to each other's candidates in turn, which opens the mappings of routers that keep their ports.
 */
export function endpointToTry(
  choice: NatPathChoice,
  self: WireguardHost,
  peer: WireguardHost,
): HostEndpoint | undefined {
  const turn = -streakOf(choice, DIRECT_PATH) / ENDPOINT_ROUNDS;
  const candidates = wireguardEndpoints(peer, self);
  return turn >= 1 && Number.isInteger(turn) ? candidates[(turn - 1) % candidates.length] : undefined;
}

/** Returns the hosts that `self` reaches only through WireGuard. */
export const tunnelledHosts = (hosts: readonly WireguardHost[], self: WireguardHost | undefined): WireguardHost[] =>
  hosts.filter((host) => self && host !== self && (isHostBehindNat(self) || isHostBehindNat(host)));

/** Returns the public keys of the managers that can forward between two hosts. */
export const relaysBetween = (managers: readonly WireguardHost[], ...ends: WireguardHost[]): string[] =>
  managers.filter((manager) => !ends.includes(manager)).map(({ publicKey }) => publicKey);
