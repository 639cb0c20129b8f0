/**
 * Obtains a node certificate: downloads the root and checks it against the token's digest, sends a CSR, and polls until
 * the certificate is issued. A renewal does the same over mutual TLS, without a token. (SwarmKit: ca/certificates.go)
 */
import { CA, type IssueNodeCertificateResponse, NodeCA } from "#proto/docker/swarmkit/ca_pb.js";
import type { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { IssuanceStatus_State as State } from "#proto/docker/swarmkit/types_pb.js";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { retryOnError } from "../../base/time/repeat.ts";
import { SkeinError } from "../../base/errors.ts";
import { type CallOptions, type Channel, grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { rpcErrorText } from "../../base/grpc/rpc-error.ts";
import { createCsr, identityOf, keyMatches, MANAGER_OU, splitPem, verifyChain } from "../ca/certificates.ts";
import { parseToken, rootDigest } from "../ca/token.ts";
import { nodeConnection, unverifiedConnection } from "../ca/transport.ts";
import { fetchUnlockKey } from "../ca/unlock-key.ts";

const CALL_MS = 5_000;
const ATTEMPTS = 5;
const ATTEMPT_PAUSE_MS = 2_000;
const pollMs = { first: 1_000, max: 30_000 };

export interface IssuedCertificate {
  readonly nodeId: string;
  readonly certPem: string;
  readonly keyPem: string;
  /** With autolock, the key that a manager's `keyPem` must be locked with. */
  readonly unlockKey?: Uint8Array | undefined;
}

interface Common {
  readonly clock: Clock;
  readonly log: Logger;
  readonly signal: AbortSignal;
}

/** Downloads the root certificate of the swarm at `addr` and verifies it against the token's digest. */
export async function downloadRoot(addr: string, token: string, options: Common): Promise<string> {
  const { digest } = parseToken(token);
  const pem = await withRetries("failed to fetch the root certificate", options, async () => {
    const channel = unverifiedConnection(addr);
    try {
      const call = { timeoutMs: CALL_MS, signal: options.signal };
      return (await channel.client(CA).getRootCACertificate({}, call)).certificate;
    } finally {
      channel.close();
    }
  });
  if (rootDigest(pem) !== digest) {
    throw new SkeinError("internal", `remote CA does not match fingerprint. Expected: ${digest}`);
  }
  const rootPem = Buffer.from(pem).toString("utf8");
  checkRoots(rootPem);
  return rootPem;
}

/** Throws unless every certificate in the bundle is a self-signed root. */
export function checkRoots(rootPem: string): void {
  const roots = splitPem(rootPem);
  if (roots.length === 0) throw new SkeinError("internal", "no valid root CA certificates found");
  for (const root of roots) {
    const reason = verifyChain(root, root);
    if (reason) throw new SkeinError("internal", `invalid root CA certificate: ${reason}`);
  }
}

/** Whether the swarm would take this host as a node behind NAT. Older managers give no reason. */
export type NatTerms = Pick<IssueNodeCertificateResponse, "admitsNat" | "natObstacle">;

export interface CertificateRequest extends Common {
  readonly rootPem: string;
  /** The join token. It is empty for a renewal. */
  readonly token: string;
  readonly availability?: NodeSpec_Availability;
  /** The signing request and its key. By default they are generated. */
  readonly csr?: { readonly csrPem: string; readonly keyPem: string };
  /** Called if the swarm admits only hosts on which WireGuard works. Throws if it does not. */
  probeWireguard?(channel: Channel, terms: NatTerms): Promise<void>;
  /** The address of any manager. */
  managerAddr(): string;
  /** Opens a connection to a manager. This module closes it. */
  connect(addr: string): Channel;
  /** Whether this node's manager follows the unlock key in the store, so that the key need not be fetched. */
  knowsUnlockKey?(): boolean;
  /** Sends the signing request instead of `IssueNodeCertificate`; returns the node's ID. */
  submit?(channel: Channel, csr: Uint8Array, call: CallOptions): Promise<string>;
}

/** Obtains a certificate. There is no overall timeout. */
export async function requestCertificate(request: CertificateRequest): Promise<IssuedCertificate> {
  const { csrPem, keyPem } = request.csr ?? (await createCsr());
  const csr = Buffer.from(csrPem);
  const { signal } = request;
  const nodeId = await withRetries("failed to submit the certificate request", request, async () => {
    const channel = request.connect(request.managerAddr());
    try {
      if (request.submit) return await request.submit(channel, csr, { timeoutMs: CALL_MS, signal });
      const { token, availability } = request;
      const canProbeWireguard = request.probeWireguard !== undefined;
      const issue = (hasProbedWireguard: boolean) =>
        channel.client(NodeCA).issueNodeCertificate(
          {
            csr,
            token,
            canProbeWireguard,
            hasProbedWireguard,
            supportsNat: true,
            ...(availability === undefined ? {} : { availability }),
          },
          { timeoutMs: CALL_MS, signal },
        );
      const response = await issue(false);
      if (!response.needsWireguardProbe) return response.nodeId;
      await request.probeWireguard?.(channel, response);
      return (await issue(true)).nodeId;
    } finally {
      channel.close();
    }
  });
  const certPem = await issued(request, nodeId, csr);
  const reason = verifyChain(certPem, request.rootPem);
  if (reason) throw new SkeinError("internal", `the issued certificate is invalid: ${reason}`);
  if (!keyMatches(certPem, keyPem)) throw new SkeinError("internal", "the issued certificate is for another key");
  if (identityOf(certPem).ou !== MANAGER_OU || request.knowsUnlockKey?.()) return { nodeId, certPem, keyPem };
  // Only a manager's certificate may ask for the unlock key, so it is used before it is stored.
  const unlockKey = await withRetries("failed to fetch the unlock key", request, async () => {
    const channel = nodeConnection(request.managerAddr(), { rootPem: request.rootPem, certPem, keyPem });
    return await fetchUnlockKey(channel, signal).finally(() => channel.close());
  });
  return { nodeId, certPem, keyPem, unlockKey };
}

async function issued(request: CertificateRequest, nodeId: string, csr: Buffer): Promise<string> {
  const { clock, log, signal } = request;
  let wait = pollMs.first;
  let channel = request.connect(request.managerAddr());
  try {
    for (;;) {
      try {
        const call = { timeoutMs: CALL_MS, signal };
        const response = await channel.client(NodeCA).nodeCertificateStatus({ nodeId }, call);
        const state = response.status?.state;
        const certificate = response.certificate;
        // The managers may still have the certificate of an earlier request.
        const ours = certificate !== undefined && csr.equals(certificate.csr);
        if (ours && (state === State.ISSUED || state === State.ROTATE)) {
          return Buffer.from(certificate.certificate).toString("utf8");
        }
        if (ours && state === State.FAILED) {
          throw new SkeinError("internal", response.status?.err || "the managers refused the certificate");
        }
      } catch (error) {
        if (error instanceof SkeinError || signal.aborted) throw error;
        if (grpcCodeOf(error) !== status.DEADLINE_EXCEEDED) {
          log.warn("failed to poll the certificate status", { error });
          channel.close();
          channel = request.connect(request.managerAddr());
        }
      }
      await sleep(clock, wait, signal);
      wait = Math.min(wait + pollMs.first, pollMs.max);
    }
  } finally {
    channel.close();
  }
}

/** Status codes that are not worth retrying. */
const permanent = new Set<number>([status.INVALID_ARGUMENT, status.PERMISSION_DENIED, status.UNIMPLEMENTED]);

async function withRetries<T>(what: string, { clock, log, signal }: Common, job: () => Promise<T>): Promise<T> {
  return retryOnError(job, {
    clock,
    delayMs: ATTEMPT_PAUSE_MS,
    signal,
    shouldRetry(error, attempt) {
      const code = grpcCodeOf(error);
      const isPermanent = error instanceof SkeinError || (code !== undefined && permanent.has(code));
      return !signal.aborted && attempt < ATTEMPTS && !isPermanent;
    },
    onRetry: (error, attempt) => log.warn(what, { attempt, error }),
  }).catch((error) => {
    signal.throwIfAborted();
    throw asDocker(error);
  });
}

/** Formats a failed RPC as dockerd does. */
function asDocker(error: unknown): Error {
  const kind = grpcCodeOf(error) === status.INVALID_ARGUMENT ? "invalid" : "internal";
  return error instanceof SkeinError ? error : new SkeinError(kind, rpcErrorText(error), { cause: error });
}
