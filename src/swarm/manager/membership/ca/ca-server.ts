/**
 * The CA's gRPC services. They serve the root certificate, accept signing requests (authenticated by a join token or a
 * certificate of this swarm) and let the caller wait for the result. `signing.ts` does the signing.
 */
import { create } from "@bufbuild/protobuf";
import type { CA, NodeCA } from "#proto/docker/swarmkit/ca_pb.js";
import { NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability, NodeSpec_Membership } from "#proto/docker/swarmkit/specs_pb.js";
import {
  CertificateSchema,
  type IssuanceStatus,
  IssuanceStatus_State,
  NodeRole,
  NodeStatus_State,
} from "#proto/docker/swarmkit/types_pb.js";
import type { ReadmitRequest } from "#proto/skein/swarm/nodes_pb.js";
import type { Clock } from "../../../../base/time/clock.ts";
import { messageOf } from "../../../../base/errors.ts";
import { GrpcError, status } from "../../../../base/grpc/grpc.ts";
import type { CallContext, Handlers } from "../../../../base/grpc/grpc-server.ts";
import { swarmId } from "../../../../base/id.ts";
import type { Logger } from "../../../../base/log.ts";
import { WIREGUARD_PORT } from "../../../../base/net/port-probe.ts";
import { checkCsr, identityOf, MANAGER_OU, WORKER_OU } from "../../../ca/certificates.ts";
import { provesPossession } from "../../../ca/possession.ts";
import { isSameSecret } from "../../../../base/constant-time.ts";
import { isBehindNat, natNodeAddress, natObstacle } from "../../../status/nat.ts";
import type { ObjectStore } from "../../../store/store.ts";
import type { Authorizer } from "../../common/auth.ts";
import { RateLimitedWarning } from "../../common/unauthenticated-limits.ts";
import { nodeWriteBytes, WriteBudget } from "../../common/write-budget.ts";

const { ISSUED, FAILED, ROTATE, PENDING, RENEW } = IssuanceStatus_State;
const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes);

function isFinal(state: IssuanceStatus | undefined): boolean {
  return state !== undefined && [ISSUED, FAILED, ROTATE].includes(state.state);
}

/** A request with an RSA key of 8,192 bits has 3 KiB. */
const MAX_CSR_BYTES = 16 << 10;

const NEEDS_WIREGUARD = `this swarm encrypts its networks with WireGuard (UDP port ${WIREGUARD_PORT}), so Docker Engine cannot join it. Install the managers' version of Skein on this host, or run "skein swarm encryption none" on a manager and create ingress again`;

const NEEDS_NAT =
  "this swarm has nodes behind NAT, which this host's engine could not reach. Install the managers' version of Skein on this host";

async function requireCsr(csr: Uint8Array): Promise<void> {
  if (csr.length > MAX_CSR_BYTES)
    throw new GrpcError(status.INVALID_ARGUMENT, "the certificate signing request is too large");
  try {
    await checkCsr(text(csr));
  } catch (error) {
    throw new GrpcError(status.INVALID_ARGUMENT, messageOf(error));
  }
}

export class CaServer {
  readonly #store: ObjectStore;
  readonly #clusterId: string;
  readonly #authorizer: Authorizer;
  readonly #log: Logger;
  readonly #budget: WriteBudget;
  readonly #waiters = new Map<string, Set<() => void>>();
  readonly #refused: RateLimitedWarning;
  readonly #stopWatching: () => void;

  constructor(store: ObjectStore, clusterId: string, authorizer: Authorizer, clock: Clock, log: Logger) {
    this.#store = store;
    this.#clusterId = clusterId;
    this.#authorizer = authorizer;
    this.#log = log;
    this.#budget = new WriteBudget(clock);
    this.#refused = new RateLimitedWarning(log, clock, "rejected a join request: invalid join token");
    this.#stopWatching = store.onCommit((changes) => {
      for (const change of changes)
        if (change.kind === "node" && change.action !== "remove")
          for (const wake of this.#waiters.get(change.object.id) ?? []) wake();
    });
  }

  close(): void {
    this.#stopWatching();
    this.#refused.close();
    for (const set of this.#waiters.values()) for (const wake of set) wake();
  }

  /** Handlers of the `CA` service. */
  root(): Handlers<typeof CA> {
    return {
      getRootCACertificate: () => ({ certificate: this.#cluster()?.rootCa?.caCert ?? new Uint8Array() }),
      getUnlockKey: () => {
        const key = this.#cluster()?.unlockKeys.find(({ subsystem }) => subsystem === "manager");
        return { unlockKey: key?.key ?? new Uint8Array(), version: this.#cluster()?.meta?.version };
      },
    };
  }

  /** Handlers of the `NodeCA` service. */
  node(): Handlers<typeof NodeCA> {
    return {
      issueNodeCertificate: async (request, context) => {
        const { csr, token, availability, canProbeWireguard, hasProbedWireguard, supportsNat } = request;
        if (csr.length === 0) throw new GrpcError(status.INVALID_ARGUMENT, "InvalidArgument");
        const member = this.#member(context);
        const role = member === undefined ? this.#roleOf(token) : undefined;
        if (member === undefined && role === undefined) throw this.#badToken(context);
        if (!(availability in NodeSpec_Availability))
          throw new GrpcError(status.INVALID_ARGUMENT, "invalid availability");
        // Parse the CSR only after authentication.
        await requireCsr(csr);
        if (member !== undefined) return this.#renew(csr, member);
        const nodes = this.#store.view.all("node");
        if (!supportsNat && nodes.some(isBehindNat)) throw new GrpcError(status.INVALID_ARGUMENT, NEEDS_NAT);
        if (this.#cluster()?.wireguardByDefault && !hasProbedWireguard) {
          if (!canProbeWireguard) throw new GrpcError(status.INVALID_ARGUMENT, NEEDS_WIREGUARD);
          const obstacle = natObstacle(nodes, role === NodeRole.MANAGER);
          return { needsWireguardProbe: true, admitsNat: obstacle === "", natObstacle: obstacle };
        }
        return this.#enroll(csr, role ?? NodeRole.WORKER, availability);
      },
      nodeCertificateStatus: async ({ nodeId }, context) => {
        if (!nodeId) throw new GrpcError(status.INVALID_ARGUMENT, "InvalidArgument");
        for (;;) {
          const node = this.#store.view.get("node", nodeId);
          if (!node) throw new GrpcError(status.NOT_FOUND, "NotFound");
          const { certificate } = node;
          if (certificate?.status && isFinal(certificate.status)) return { status: certificate.status, certificate };
          await this.#change(nodeId, context.signal);
          context.signal.throwIfAborted();
        }
      },
    };
  }

  /**
   * Renews an expired node certificate. The token authorizes the request; a signature by the old key identifies the
   * node.
   */
  async readmit({ certificate, csr, signature, token }: ReadmitRequest, context: CallContext) {
    const role = this.#roleOf(token);
    if (role === undefined) throw this.#badToken(context);
    const refused = (why: string) => new GrpcError(status.INVALID_ARGUMENT, why);
    const rootPem = text(this.#cluster()?.rootCa?.caCert ?? new Uint8Array());
    const identity = provesPossession(text(certificate), rootPem, csr, signature)
      ? identityOf(text(certificate))
      : undefined;
    if (identity?.o !== this.#clusterId) throw refused("the request is not signed by a node of this swarm");
    await requireCsr(csr);
    const node = this.#store.view.get("node", identity.cn);
    if (!node) throw refused(`node ${identity.cn} was removed from swarm`);
    if (role !== NodeRole.MANAGER && [node.role, node.spec?.desiredRole].includes(NodeRole.MANAGER)) {
      throw refused(`node ${node.id} is a manager: readmitting it requires the manager token`);
    }
    this.#log.info("readmitting a node", { node: node.id, peer: context.peer });
    return { nodeId: (await this.#renew(csr, node.id)).nodeId };
  }

  /** Throws unless this is a current join token. */
  requireToken(token: string, context: CallContext): void {
    if (this.#roleOf(token) === undefined) throw this.#badToken(context);
  }

  #badToken({ peer }: CallContext): GrpcError {
    this.#refused.warn({ peer });
    return new GrpcError(status.INVALID_ARGUMENT, "A valid join token is necessary to join this cluster");
  }

  #cluster() {
    return this.#store.view.get("cluster", this.#clusterId);
  }

  #roleOf(token: string): NodeRole | undefined {
    const tokens = this.#cluster()?.rootCa?.joinTokens;
    if (!tokens) return undefined;
    if (isSameSecret(token, tokens.manager)) return NodeRole.MANAGER;
    return isSameSecret(token, tokens.worker) ? NodeRole.WORKER : undefined;
  }

  /** The id of the caller if it presented a certificate of this swarm. Throws if that certificate was revoked. */
  #member(context: CallContext): string | undefined {
    const caller = this.#authorizer.caller(context);
    if (!caller || caller.o !== this.#clusterId) return undefined;
    return this.#authorizer.require(context, [MANAGER_OU, WORKER_OU]).cn;
  }

  async #renew(csr: Uint8Array, cn: string) {
    return this.#store.update((tx) => {
      const node = tx.get("node", cn);
      if (!node) throw new GrpcError(status.NOT_FOUND, `node ${cn} not found when attempting to renew certificate`);
      const certificate = create(CertificateSchema, { csr, cn, role: node.role, status: { state: RENEW } });
      this.#budget.spend(cn, nodeWriteBytes({ ...node, certificate }));
      tx.update("node", { ...node, certificate });
      return { nodeId: cn, nodeMembership: node.spec?.membership ?? NodeSpec_Membership.ACCEPTED };
    });
  }

  /** The address of a node behind NAT follows from its ID, and must be no other node's. */
  #newNodeId(): string {
    const id = swarmId();
    const address = natNodeAddress(id, "0.0.0.0");
    return this.#store.view.all("node").some((node) => node.status?.addr === address) ? this.#newNodeId() : id;
  }

  async #enroll(csr: Uint8Array, role: NodeRole, availability: NodeSpec_Availability) {
    const id = this.#newNodeId();
    const membership = NodeSpec_Membership.ACCEPTED;
    const node = create(NodeSchema, {
      id,
      role,
      spec: { annotations: {}, desiredRole: role, membership, availability },
      status: { state: NodeStatus_State.UNKNOWN },
      certificate: { csr, cn: id, role, status: { state: PENDING } },
      VXLANUDPPort: this.#cluster()?.VXLANUDPPort ?? 0,
    });
    const nodeId = await this.#store.update((tx) => {
      // A host repeats a request whose response was late. A second node would stay in the list without a host.
      const earlier = tx
        .all("node")
        .find(
          ({ certificate, description }) =>
            !description && certificate?.role === role && Buffer.compare(certificate.csr, csr) === 0,
        );
      if (!earlier) tx.create("node", node);
      else if (earlier.certificate?.status?.state === FAILED) {
        tx.update("node", {
          ...earlier,
          certificate: create(CertificateSchema, { csr, cn: earlier.id, role, status: { state: PENDING } }),
        });
      }
      return earlier?.id ?? id;
    });
    this.#log.info("node is joining", { node: nodeId, role: role === NodeRole.MANAGER ? "manager" : "worker" });
    return { nodeId, nodeMembership: membership };
  }

  #change(nodeId: string, signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      const set = this.#waiters.get(nodeId) ?? new Set();
      this.#waiters.set(nodeId, set);
      const wake = () => {
        set.delete(wake);
        if (set.size === 0) this.#waiters.delete(nodeId);
        signal.removeEventListener("abort", wake);
        resolve();
      };
      set.add(wake);
      signal.addEventListener("abort", wake, { once: true });
    });
  }
}
