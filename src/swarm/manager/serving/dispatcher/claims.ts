/**
 * Decides which host gets a node's session when two present the same certificate. The "holder" has the session, and a
 * "claimant" requests it. The claimant may be a cloned machine, or the same host after a reboot or an address change.
 * The difference is whether the holder still sends heartbeats.
 *
 * A claimant is refused only after two heartbeats. The second follows the response to the first, which proves that the
 * holder was alive after the claimant connected.
 */
import type { AgentInstance } from "#proto/docker/swarmkit/dispatcher_pb.js";
import { type Clock, sleep } from "../../../../base/time/clock.ts";
import { GrpcError, status } from "../../../../base/grpc/grpc.ts";
import { hostOfAddress } from "../../../../base/net/host-port.ts";
import { duplicateText } from "../../../status/duplicates.ts";
import { isLoopback } from "../../../../base/net/address.ts";

const PROOF_BEATS = 2;
/** A holder that sends no heartbeat for this long is considered gone. */
const silence = { minMs: 4_000, periods: 1.5 };
/** A claimant waits this long for a decision, and is then told to retry. Agents time out after five seconds. */
const WAIT_MS = 3_500;
const POLL_MS = 100;
/**
 * A holder that is newer than this can lose the session again: it may be a clone that connected while the original was
 * stalled or reconnecting.
 */
const PROBATION_MS = 60_000;
const MAX_CHALLENGES = 16;

export interface Claimant {
  /** The IP address that the request came from. */
  readonly host: string;
  /** Identifies the agent's process. It is empty for Docker's agents, as is `addr`. */
  readonly instance: string;
  /** The advertised "host:port". */
  readonly addr: string;
  readonly registeredMs: number;
}

interface Holder {
  readonly claimant: Claimant;
  /** Steady time of its first registration with any manager. */
  readonly since: number;
  /** Aborted when its session stream is closed. */
  readonly stream: AbortSignal;
  heardAt: number;
  beats: number;
  /** `beats` at each other claimant's first request. */
  readonly challenges: Map<string, number>;
}

export interface ClaimsOptions {
  readonly clock: Clock;
  readonly periodMs: (nodeId: string) => number;
  /** The host from which a node is expected to reconnect after a change of leader. */
  readonly expectedHost: (nodeId: string) => string | undefined;
  /** The leader's own node, which no other host can take from it. */
  readonly own: { readonly nodeId: string; readonly host: string };
  /** The node must not be declared down while a claimant waits. */
  readonly excuse: (nodeId: string, until: Promise<void>) => Promise<void>;
  readonly onDuplicate: (nodeId: string, holderHost: string, refusedHost: string) => void;
}

/** The IP address of "ip:port", without brackets or the prefix of a mapped IPv4 address. */
export const ipOf = (addr: string) => hostOfAddress(addr).replace(/^::ffff:/, "");

/** A manager's own agent connects over loopback, and is known by its advertised address. */
export function claimantOf(peer: string, instance: AgentInstance | undefined): Claimant {
  const { id = "", addr = "", registeredMs = 0n } = instance ?? {};
  const source = ipOf(peer);
  return {
    host: isLoopback(source) && addr ? ipOf(addr) : source,
    instance: id,
    addr,
    registeredMs: Number(registeredMs),
  };
}

export class SessionClaims {
  readonly #options: ClaimsOptions;
  readonly #holders = new Map<string, Holder>();
  readonly #started: number;

  constructor(options: ClaimsOptions) {
    this.#options = options;
    this.#started = options.clock.steady();
  }

  /**
   * Calls `open` once the claimant may have the session; `resumes` says that it held the previous one. Throws
   * ALREADY_EXISTS for a duplicate, and UNAVAILABLE while that is undecided. `stream` is aborted when the request ends.
   */
  async admit<T>(nodeId: string, claimant: Claimant, stream: AbortSignal, open: (resumes: boolean) => T): Promise<T> {
    const { clock, excuse } = this.#options;
    const deadline = clock.steady() + WAIT_MS;
    while (!this.#mayHold(nodeId, claimant)) {
      this.#challenge(nodeId, claimant);
      if (clock.steady() >= deadline) {
        throw new GrpcError(status.UNAVAILABLE, `node ${nodeId} may still be connected from another host`);
      }
      await excuse(nodeId, sleep(clock, POLL_MS, stream));
    }
    const last = this.#holders.get(nodeId)?.claimant;
    const opened = open(last?.instance === claimant.instance && last.host === claimant.host);
    const now = clock.steady();
    const since = now - claimant.registeredMs;
    this.#holders.set(nodeId, { claimant, since, stream, heardAt: now, beats: 0, challenges: new Map() });
    return opened;
  }

  /** Records a valid heartbeat, and returns its sender. */
  beat(nodeId: string): Claimant | undefined {
    const holder = this.#holders.get(nodeId);
    if (!holder) return undefined;
    holder.beats++;
    holder.heardAt = this.#options.clock.steady();
    return holder.claimant;
  }

  holderOf(nodeId: string): Claimant | undefined {
    return this.#holders.get(nodeId)?.claimant;
  }

  /** Whether another host than `peer` has the node's session open. */
  isHeldElsewhere(nodeId: string, peer: string): boolean {
    const holder = this.#holders.get(nodeId);
    const host = ipOf(peer);
    return holder !== undefined && !holder.stream.aborted && !isLoopback(host) && holder.claimant.host !== host;
  }

  /** Called when the node is down or removed. */
  release(nodeId: string): void {
    this.#holders.delete(nodeId);
  }

  #mayHold(nodeId: string, claimant: Claimant): boolean {
    const { clock, expectedHost, own, periodMs } = this.#options;
    if (nodeId === own.nodeId && claimant.host === own.host) return true;
    const now = clock.steady();
    const holder = this.#holders.get(nodeId);
    const silentMs = now - (holder?.heardAt ?? this.#started);
    if (silentMs >= Math.max(silence.minMs, silence.periods * periodMs(nodeId))) return true;
    const isNew = claimant.registeredMs === 0;
    if (!holder) {
      const expected = expectedHost(nodeId);
      return !isNew || !expected || expected === claimant.host || expected === ipOf(claimant.addr);
    }
    const sameHost = holder.claimant.host === claimant.host;
    // The same instance is reconnecting, unless this is a copy of a running machine on another host.
    if (claimant.instance === holder.claimant.instance) return sameHost || (!isNew && holder.stream.aborted);
    // A new instance with the same addresses is a restart of the daemon.
    if (isNew) return sameHost && claimant.addr === holder.claimant.addr;
    const heldMs = now - holder.since;
    return heldMs < PROBATION_MS && heldMs < claimant.registeredMs;
  }

  #challenge(nodeId: string, { host, instance }: Claimant): void {
    const holder = this.#holders.get(nodeId);
    if (!holder) return;
    const { beats, challenges, claimant } = holder;
    const key = `${host} ${instance}`;
    if (!challenges.has(key)) {
      if (challenges.size >= MAX_CHALLENGES) challenges.clear();
      challenges.set(key, beats);
    }
    if (beats - (challenges.get(key) ?? beats) < PROOF_BEATS) return;
    this.#options.onDuplicate(nodeId, claimant.host, host);
    throw new GrpcError(status.ALREADY_EXISTS, duplicateText(nodeId, claimant.host, host));
  }
}
