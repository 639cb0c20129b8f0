/**
 * Finds the ports that a firewall blocks between hosts. It needs neither gossip nor an overlay network, so it also works
 * before a host has joined, and while other ports are blocked. `network/paths/port-probes.ts` is each host's side.
 */
import { randomUUID } from "node:crypto";
import { messageOf } from "../errors.ts";
import { type Clock, sleep } from "../time/clock.ts";

export const WIREGUARD_PORT = 51872;

/** The start of each probe. It is no valid header of VXLAN, WireGuard or memberlist. */
export const portProbeMark = Buffer.from("SKEI\0\0\0\0", "latin1");

/** "wireguard-reply" is sent from WireGuard's port too, so it passes a stateful firewall if both hosts send it. */
export const probeChannels = ["gossip-tcp", "gossip-udp", "vxlan", "esp", "wireguard", "wireguard-reply"] as const;
export type ProbeChannel = (typeof probeChannels)[number];

export interface PortProbeRequest {
  /** Identifies the probe. A host listens from the first request of a run until shortly after the last. */
  readonly run: string;
  /** The host's number in this run. */
  readonly self: number;
  readonly sends: readonly { readonly to: number; readonly channel: ProbeChannel; readonly address: string }[];
}

export interface PortProbeReply {
  /** The host's advertised address and data path address. They are empty outside a swarm. */
  readonly address: string;
  readonly dataPathAddress: string;
  /** Why the host cannot use WireGuard, or "". */
  readonly wireguardObstacle: string;
  /** The `probeKey` of each datagram that has arrived, and of each connection that the host has made. */
  readonly passed: readonly string[];
}

export const probeKey = (from: number, to: number, channel: string): string => `${from} ${to} ${channel}`;

export interface ProbeParty {
  readonly probe: (request: PortProbeRequest) => Promise<PortProbeReply>;
  /** The address that the managers see, which WireGuard tries too. The default is the advertised one. */
  readonly seen?: string | undefined;
  /** Such a host needs no open port, and reaches the others only through WireGuard. */
  readonly isBehindNat?: boolean;
}

export interface PortProbeResult<Party> {
  readonly blocked: readonly { readonly from: Party; readonly to: Party; readonly channel: ProbeChannel }[];
  /** The parties that did not take part to the end, with the reason. Nothing is known about their ports. */
  readonly failed: ReadonlyMap<Party, string>;
  readonly replies: ReadonlyMap<Party, PortProbeReply>;
}

/** Rounds are counted, not timed, so a slow host delays the result but does not change it. */
const ROUNDS = 10;
const ROUND_MS = 400;
/** Each party sends to this many of the next ones, so that every host of a large swarm is still probed. */
const MAX_PEERS = 8;

function destinations(channel: ProbeChannel, { address, dataPathAddress }: PortProbeReply, seen = address): string[] {
  if (channel.startsWith("wireguard")) return [...new Set([dataPathAddress, seen])].filter(Boolean);
  return [channel.startsWith("gossip") ? address : dataPathAddress].filter(Boolean);
}

export async function findBlockedPorts<Party extends ProbeParty>(
  parties: readonly Party[],
  channelsOf: (from: Party, to: Party) => readonly ProbeChannel[],
  clock: Clock,
  signal?: AbortSignal,
): Promise<PortProbeResult<Party>> {
  const run = randomUUID();
  const members = parties.map((party, index) => ({ party, index }));
  const failed = new Map<Party, string>();
  const replies = new Map<Party, PortProbeReply>();
  let pending = members.flatMap((from) =>
    [...members.slice(from.index + 1), ...members.slice(0, from.index)]
      .slice(0, MAX_PEERS)
      .flatMap((to) => channelsOf(from.party, to.party).map((channel) => ({ from, to, channel })))
      .filter(({ to, channel }) => !to.party.isBehindNat && (!from.party.isBehindNat || channel === "wireguard")),
  );
  const exchange = async ({ party, index }: (typeof members)[number], links: typeof pending) => {
    const sends = links.flatMap(({ from, to, channel }) => {
      const reply = from.party === party && replies.get(to.party);
      return reply
        ? destinations(channel, reply, to.party.seen).map((address) => ({ to: to.index, channel, address }))
        : [];
    });
    try {
      replies.set(party, await party.probe({ run, self: index, sends }));
    } catch (error) {
      failed.set(party, messageOf(error));
    }
  };
  // The first round only opens the listeners.
  await Promise.all(members.map((member) => exchange(member, [])));
  for (let round = 0; ; round++) {
    pending = pending.filter(({ from, to, channel }) => {
      const witness = channel === "gossip-tcp" ? from : to;
      const hasPassed = replies.get(witness.party)?.passed.includes(probeKey(from.index, to.index, channel));
      return !hasPassed && !failed.has(from.party) && !failed.has(to.party);
    });
    if (pending.length === 0 || round === ROUNDS) break;
    if (round > 1) await sleep(clock, ROUND_MS, signal);
    const involved = new Set(pending.flatMap(({ from, to }) => [from, to]));
    await Promise.all([...involved].map((member) => exchange(member, pending)));
  }
  const blocked = pending.map(({ from, to, channel }) => ({ from: from.party, to: to.party, channel }));
  return { blocked, failed, replies };
}
