/**
 * Rotates the root CA of a running swarm; `desired-root-ca.ts` starts the rotation. The new root, cross-signed by the
 * old one, signs all new certificates, and every node is instructed to renew. Once all nodes report a certificate from
 * the new root, it replaces the old one and the join tokens are regenerated. A node that is down blocks the rotation
 * until it returns or is removed.
 *
 * After a rotation, the managers restart their etcd in turn to load the new root. The next rotation renews no certificate
 * before that is over: an etcd that is two roots behind has to restart at once, and several would lose the quorum.
 */

import { createHash } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import {
  IssuanceStatus_State,
  IssuanceStatusSchema,
  JoinTokensSchema,
  type RootCA,
} from "#proto/docker/swarmkit/types_pb.js";
import type { Clock } from "../../../../base/time/clock.ts";
import type { Logger } from "../../../../base/log.ts";
import { isIssuedBy, issuerOf } from "../../../ca/certificates.ts";
import { createToken } from "../../../ca/token.ts";
import type { ObjectStore } from "../../../store/store.ts";
import { isStoreRestarting, type Probe } from "../leadership/store-health.ts";
import { ReconcileLoop } from "../../common/loop.ts";

const RESTART_POLL_MS = 500;

const text = (bytes: Uint8Array | undefined) => new TextDecoder().decode(bytes);

/** The root CA after the rotation, with new join tokens. */
function finished(rootCa: RootCA): RootCA {
  const caCert = rootCa.rootRotation?.caCert ?? rootCa.caCert;
  return {
    ...rootCa,
    caCert,
    caKey: rootCa.rootRotation?.caKey ?? rootCa.caKey,
    caCertHash: `sha256:${createHash("sha256").update(caCert).digest("hex")}`,
    joinTokens: create(JoinTokensSchema, { worker: createToken(caCert), manager: createToken(caCert) }),
    rootRotation: undefined,
  };
}

/** Whether the node reports a certificate from this issuer. */
function usesIssuer(node: Node, issuer: { subject: Uint8Array; publicKey: Uint8Array }): boolean {
  const info = node.description?.tlsInfo;
  return (
    info !== undefined &&
    Buffer.compare(info.certIssuerSubject, issuer.subject) === 0 &&
    Buffer.compare(info.certIssuerPublicKey, issuer.publicKey) === 0
  );
}

export class RootRotator {
  readonly #store: ObjectStore;
  readonly #clusterId: string;
  readonly #probe: Probe;
  readonly #log: Logger;
  readonly #loop: ReconcileLoop;
  readonly #stopWatching: () => void;

  constructor(store: ObjectStore, clusterId: string, probe: Probe, clock: Clock, log: Logger) {
    this.#store = store;
    this.#clusterId = clusterId;
    this.#probe = probe;
    this.#log = log;
    this.#loop = new ReconcileLoop({ name: "root rotation", clock, log, debounceMs: 100, work: () => this.#tick() });
    this.#stopWatching = store.onCommit((changes) => {
      if (
        changes.some(({ kind }) => kind === "cluster") ||
        (this.#rotation() && changes.some(({ kind }) => kind === "node"))
      ) {
        this.#loop.mark();
      }
    });
    this.#loop.mark();
  }

  close(): void {
    this.#stopWatching();
    this.#loop.close();
  }

  #rotation() {
    return this.#store.view.get("cluster", this.#clusterId)?.rootCa?.rootRotation;
  }

  async #isAnyStoreRestarting(): Promise<boolean> {
    const addrs = this.#store.view.all("node").flatMap(({ managerStatus }) => managerStatus?.addr || []);
    return (await Promise.all(addrs.map((addr) => isStoreRestarting(this.#probe, addr)))).includes(true);
  }

  async #tick(): Promise<void> {
    const rotation = this.#rotation();
    if (!rotation) return;
    const rootPem = text(rotation.caCert);
    const issuer = issuerOf(rootPem);
    const behind = this.#store.view.all("node").filter((node) => !usesIssuer(node, issuer));
    if (behind.length === 0) {
      await this.#store.update((tx) => {
        const cluster = tx.get("cluster", this.#clusterId);
        if (!cluster?.rootCa?.rootRotation) return;
        tx.update("cluster", { ...cluster, rootCa: finished(cluster.rootCa) });
      });
      this.#log.info("the root CA was rotated");
      return;
    }
    // A node that already has its new certificate only needs to report it.
    const toRenew = behind.filter(({ certificate }) => {
      const chain = text(certificate?.certificate);
      return (
        certificate?.status?.state === IssuanceStatus_State.ISSUED && (chain === "" || !isIssuedBy(chain, rootPem))
      );
    });
    if (toRenew.length > 0 && (await this.#isAnyStoreRestarting())) return this.#loop.markIn(RESTART_POLL_MS);
    await this.#store.batch(toRenew, (tx, { id }) => {
      const node = tx.get("node", id);
      if (node?.certificate?.status?.state !== IssuanceStatus_State.ISSUED) return;
      const status = create(IssuanceStatusSchema, { state: IssuanceStatus_State.ROTATE });
      tx.update("node", { ...node, certificate: { ...node.certificate, status } });
    });
  }
}
