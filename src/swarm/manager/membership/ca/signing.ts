/**
 * Signs the nodes' certificate requests, with the swarm's own key or through the external CAs in the spec.
 *
 * An external CA may be down, repaired or replaced, so a failed request stays pending, with the reason in its status,
 * and is retried with exponential backoff. While no CA is reachable, one request at a time probes for recovery. If a CA
 * rejects one node, only that node backs off. SwarmKit marks such a request as failed instead; Docker's nodes then poll
 * that status forever without sending a new request, and their certificate expires.
 */
import { create } from "@bufbuild/protobuf";
import type { Cluster, Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Membership } from "#proto/docker/swarmkit/specs_pb.js";
import {
  CertificateSchema,
  IssuanceStatus_State,
  IssuanceStatusSchema,
  NodeRole,
  RootCASchema,
} from "#proto/docker/swarmkit/types_pb.js";
import type { Clock } from "../../../../base/time/clock.ts";
import { messageOf } from "../../../../base/errors.ts";
import type { Logger } from "../../../../base/log.ts";
import { backoffDelay } from "../../../../base/time/backoff.ts";
import { MANAGER_OU, normalPem, type RootCa, signCsr, WORKER_OU } from "../../../ca/certificates.ts";
import { NotSigned } from "../../../ca/cfssl.ts";
import { Unreachable } from "../../../ca/external.ts";
import type { ObjectStore } from "../../../store/store.ts";
import { addressesFor, type ExternalCas } from "./external-cas.ts";
import { durationMs } from "../../common/defaults.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import { RateLimitedWarning } from "../../common/unauthenticated-limits.ts";

const { ISSUED, FAILED, PENDING, RENEW } = IssuanceStatus_State;
/** The backoff after a failed request to an external CA. SwarmKit always waits ten seconds instead. */
const signingBackoff = { firstMs: 500, maxMs: 10_000 };
/** The maximum number of concurrent requests to an external CA. */
const MAX_CONCURRENT = 8;
const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes);

/** True when the node's certificate waits for a signature. */
export function needsSigning(node: Node): boolean {
  const state = node.certificate?.status?.state;
  return state === RENEW || (state === PENDING && node.spec?.membership === NodeSpec_Membership.ACCEPTED);
}

interface Signer {
  /** The key is empty if only external CAs have it. */
  readonly root: RootCa;
  /** The external CAs that sign under this root. If empty, the managers sign. */
  readonly addresses: readonly string[];
  /** Set during a root rotation: the new root signs, and is cross-signed by the old one. */
  readonly crossing: { readonly intermediatesPem: string; readonly oldRootPem: string } | undefined;
}

/** The cluster's current signer. */
export function signerOf(cluster: Cluster): Signer {
  const { caCert, caKey, rootRotation } = cluster.rootCa ?? create(RootCASchema);
  const presentPem = normalPem(text(caCert));
  const certPem = rootRotation ? normalPem(text(rootRotation.caCert)) : presentPem;
  return {
    root: { certPem, keyPem: text(rootRotation ? rootRotation.caKey : caKey) },
    addresses: cluster.spec ? addressesFor(cluster.spec, certPem, presentPem) : [],
    crossing: rootRotation && {
      intermediatesPem: normalPem(text(rootRotation.crossSignedCaCert)),
      oldRootPem: presentPem,
    },
  };
}

/** Backoff state: the number of failures and the monotonic time of the next attempt. */
class SigningBackoff {
  #failures = 0;
  #until = 0;

  /** Milliseconds until the next attempt. */
  wait(now: number): number {
    return Math.max(0, this.#until - now);
  }

  failed(now: number): void {
    this.#until = now + backoffDelay(signingBackoff, this.#failures++);
  }
}

export class Signing {
  readonly #store: ObjectStore;
  readonly #clusterId: string;
  readonly #externalCas: ExternalCas;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #unsigned = new Set<string>();
  /** The backoff of each node whose request a CA rejected. */
  readonly #refused = new Map<string, SigningBackoff>();
  /** Set while no CA is reachable. */
  #outage: SigningBackoff | undefined;
  readonly #loop: ReconcileLoop;
  readonly #warning: RateLimitedWarning;
  readonly #stopWatching: () => void;

  constructor(store: ObjectStore, clusterId: string, authorities: ExternalCas, clock: Clock, log: Logger) {
    this.#store = store;
    this.#clusterId = clusterId;
    this.#externalCas = authorities;
    this.#clock = clock;
    this.#log = log;
    this.#warning = new RateLimitedWarning(log, clock, "failed to get a certificate from an external CA; retrying");
    this.#loop = new ReconcileLoop({
      name: "certificate signing",
      clock,
      log,
      debounceMs: 0,
      work: () => this.#sign(),
    });
    this.#stopWatching = store.onCommit((changes) => {
      for (const { action, kind, object } of changes) {
        if (kind === "cluster") this.#onCluster();
        if (kind !== "node") continue;
        if (action === "remove") this.#refused.delete(object.id);
        else this.#onNode(object);
      }
    });
    for (const node of store.view.all("node")) this.#onNode(node);
  }

  close(): void {
    this.#stopWatching();
    this.#loop.close();
    this.#warning.close();
  }

  #onNode(node: Node): void {
    if (!needsSigning(node)) return;
    this.#unsigned.add(node.id);
    this.#loop.mark();
  }

  /** Resets all backoff, since the CAs or the root may have changed. */
  #onCluster(): void {
    this.#outage = undefined;
    this.#refused.clear();
    if (this.#unsigned.size > 0) this.#loop.mark();
  }

  async #sign(): Promise<void> {
    const cluster = this.#store.view.get("cluster", this.#clusterId);
    if (!cluster) return;
    const signer = signerOf(cluster);
    const concurrency = signer.addresses.length > 0 ? MAX_CONCURRENT : Number.POSITIVE_INFINITY;
    const now = this.#clock.steady();
    const due = [...this.#unsigned].filter((id) => !this.#refused.get(id)?.wait(now));
    /** A store error, as opposed to a CA error. */
    let failure: { readonly reason: unknown } | undefined;
    while (due.length > 0 && !this.#outage?.wait(this.#clock.steady())) {
      const some = due.splice(0, this.#outage ? 1 : Math.min(concurrency, due.length));
      for (const id of some) this.#unsigned.delete(id);
      const results = await Promise.allSettled(some.map((id) => this.#signOne(id, cluster, signer)));
      for (const [at, result] of results.entries()) {
        if (result.status === "fulfilled") continue;
        // Requeue at the back, so that a request that always fails does not starve the others.
        this.#unsigned.add(some[at] ?? "");
        if (!(result.reason instanceof NotSigned)) failure = result;
      }
    }
    if (failure) throw failure.reason;
    if (this.#unsigned.size > 0) this.#loop.markIn(this.#pause());
  }

  /** Milliseconds until the next pending request may be retried. */
  #pause(): number {
    const now = this.#clock.steady();
    const waits = [...this.#unsigned].map((id) => this.#refused.get(id)?.wait(now) ?? 0);
    return Math.max(this.#outage?.wait(now) ?? 0, Math.min(...waits));
  }

  async #signOne(id: string, cluster: Cluster, signer: Signer): Promise<void> {
    const node = this.#store.view.get("node", id);
    const csr = node?.certificate?.csr;
    if (!node || !csr || !needsSigning(node)) return;
    const ou = node.certificate?.role === NodeRole.MANAGER ? MANAGER_OU : WORKER_OU;
    const request = { csrPem: text(csr), cn: id, ou, o: cluster.id } as const;
    if (signer.addresses.length > 0) {
      let chain: string;
      try {
        chain = await this.#external(request, signer);
      } catch (error) {
        const state = node.certificate?.status?.state ?? PENDING;
        await this.#writeResult(id, csr, { state, err: messageOf(error) });
        throw error;
      }
      return this.#writeResult(id, csr, { state: ISSUED, err: "" }, chain);
    }
    let chain: string;
    try {
      if (signer.root.keyPem === "") throw new Error("no valid signer found");
      const expiryMs = durationMs(cluster.spec?.caConfig?.nodeCertExpiry, 0);
      const { crossing, root } = signer;
      const intermediatesPem = crossing?.intermediatesPem ?? "";
      chain = await signCsr({ ...request, root, now: this.#clock.now(), expiryMs, intermediatesPem });
    } catch (error) {
      this.#log.error("failed to sign a certificate", { node: id, error });
      return this.#writeResult(id, csr, { state: FAILED, err: messageOf(error) });
    }
    return this.#writeResult(id, csr, { state: ISSUED, err: "" }, chain);
  }

  async #external(
    request: { csrPem: string; cn: string; ou: typeof MANAGER_OU | typeof WORKER_OU; o: string },
    { addresses, crossing, root }: Signer,
  ): Promise<string> {
    try {
      const chain = await this.#externalCas.sign(addresses, { ...request, rootPem: root.certPem, crossing });
      this.#outage = undefined;
      this.#refused.delete(request.cn);
      return chain + (crossing?.intermediatesPem ?? "");
    } catch (error) {
      if (error instanceof Unreachable) {
        this.#outage ??= new SigningBackoff();
        if (!this.#outage.wait(this.#clock.steady())) this.#outage.failed(this.#clock.steady());
      } else {
        this.#outage = undefined;
        const backoff = this.#refused.get(request.cn) ?? new SigningBackoff();
        backoff.failed(this.#clock.steady());
        this.#refused.set(request.cn, backoff);
      }
      this.#warning.warn({ node: request.cn, error: messageOf(error) });
      throw error;
    }
  }

  /** Writes the result of a request, unless the node has sent a newer one. */
  async #writeResult(id: string, csr: Uint8Array, status: { state: IssuanceStatus_State; err: string }, chain = "") {
    await this.#store.update((tx) => {
      const current = tx.get("node", id);
      if (!current || Buffer.compare(current.certificate?.csr ?? new Uint8Array(), csr) !== 0) return;
      const before = current.certificate?.status;
      if (before?.state === status.state && before.err === status.err) return;
      const certificate = {
        ...(current.certificate ?? create(CertificateSchema)),
        certificate: new TextEncoder().encode(chain),
        status: create(IssuanceStatusSchema, status),
      };
      tx.update("node", { ...current, certificate });
    });
  }
}
