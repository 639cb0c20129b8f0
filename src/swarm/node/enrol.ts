/** Exchanges a join token for a certificate, with retries, and gives it back after a failed join. */

import { Managers } from "#proto/skein/swarm/managers_pb.js";
import { SkeinError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { Backoff } from "../../base/time/backoff.ts";
import type { Clock } from "../../base/time/clock.ts";
import { retryOnError } from "../../base/time/repeat.ts";
import { createCsr } from "../ca/certificates.ts";
import { anonymousConnection } from "../ca/transport.ts";
import { type CertificateRequest, downloadRoot, requestCertificate } from "./certificate-client.ts";
import { NodeIdentity } from "./identity.ts";
import { type JoinProbeOptions, probeJoin } from "./join-probe.ts";
import { type StoredNode, writeState } from "./state-file.ts";

/** The backoff between attempts to join. */
const joinBackoff = { firstMs: 200, maxMs: 30_000 };
const WITHDRAW_MS = 6_000;

export interface EnrolOptions {
  readonly executor: JoinProbeOptions["executor"];
  readonly hostAddresses?: JoinProbeOptions["hostAddresses"];
  readonly clock: Clock;
  readonly log: Logger;
  readonly random: () => number;
  readonly signal: AbortSignal;
  /** Whether the current failure should not be retried. */
  giveUp(error: unknown): boolean;
  onFailure(error: unknown): void;
}

export interface Enrolled {
  readonly identity: NodeIdentity;
  /** It is already on disk. */
  readonly state: StoredNode;
  /** Whether the swarm would take this host as a node behind NAT. */
  readonly admitsNat: boolean;
}

/** Obtains a certificate with the token in `state.join`. */
export async function enrol(stateDir: string, state: StoredNode, options: EnrolOptions): Promise<Enrolled> {
  writeState(stateDir, state);
  // The managers recognize a repeated attempt by its signing request.
  const csr = await createCsr();
  const isPermanent = (error: unknown) =>
    error instanceof SkeinError && (error.code === "invalid" || error.code === "notImplemented");
  const giveUp = (error: unknown) => isPermanent(error) || options.giveUp(error);
  return retryJoin(() => once(stateDir, state, csr, options), { ...options, giveUp });
}

/** Repeats one step of a join until it succeeds. */
export function retryJoin<T>(step: () => Promise<T>, options: EnrolOptions): Promise<T> {
  const { clock, log, signal } = options;
  const backoff = new Backoff(clock, joinBackoff);
  return retryOnError(step, {
    clock,
    delayMs: () => backoff.next(),
    signal,
    shouldRetry(error) {
      signal.throwIfAborted();
      options.onFailure(error);
      return !options.giveUp(error);
    },
    onRetry: (error) => log.warn("failed to join the swarm; retrying", { error }),
  });
}

async function once(
  stateDir: string,
  state: StoredNode,
  csr: NonNullable<CertificateRequest["csr"]>,
  { clock, executor, hostAddresses, log, random, signal }: EnrolOptions,
): Promise<Enrolled> {
  const { join } = state;
  if (!join) throw new Error("no join is in progress");
  const pick = () => {
    const addr = join.remoteAddrs[Math.floor(random() * join.remoteAddrs.length)];
    if (addr === undefined) throw new SkeinError("invalid", "at least 1 RemoteAddr is required to join");
    return addr;
  };
  const { token } = join;
  const rootPem = await downloadRoot(pick(), token, { clock, log, signal });
  let probed = state;
  let admitsNat = false;
  const issued = await requestCertificate({
    rootPem,
    token,
    csr,
    availability: join.availability,
    async probeWireguard(channel, terms) {
      admitsNat = terms.admitsNat;
      probed = {
        ...state,
        behindNat: await probeJoin(channel, state, terms, { executor, hostAddresses, clock, signal }),
      };
      // Writing the certificate commits the join, so this must be stored first.
      writeState(stateDir, probed);
    },
    managerAddr: pick,
    connect: (addr) => anonymousConnection(addr, rootPem),
    clock,
    log,
    signal,
  });
  const identity = NodeIdentity.create(stateDir, rootPem, issued);
  const joined = { ...withoutJoin(probed), manager: identity.isManager };
  writeState(stateDir, joined);
  return { identity, state: joined, admitsNat };
}

/** Asks the managers to remove the node of an unfinished join, if this host has got its certificate. Never throws. */
export async function withdrawNode(stateDir: string, state: StoredNode | undefined, log: Logger): Promise<void> {
  try {
    const identity = NodeIdentity.read(stateDir);
    if (!identity || !state) return;
    const requests = state.remotes.map(({ addr }) => {
      const channel = identity.connect(addr);
      return channel
        .client(Managers)
        .withdraw({}, { timeoutMs: WITHDRAW_MS })
        .finally(() => channel.close());
    });
    await Promise.any(requests);
  } catch (error) {
    log.warn("failed to withdraw this node; it stays listed until docker node rm", { error });
  }
}

/** The state of a node that has received its certificate. */
export function withoutJoin({ join, ...state }: StoredNode): StoredNode {
  return join ? { ...state, remotes: join.remoteAddrs.map((addr) => ({ nodeId: "", addr })) } : state;
}
