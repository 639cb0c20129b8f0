/**
 * Reconciles etcd's members and the nodes' roles with their desired roles, and records each manager's leadership and
 * reachability in its node object. Runs on the leader only.
 */
import { create } from "@bufbuild/protobuf";
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { ManagerStatusSchema, NodeRole, RaftMemberStatus_Reachability } from "#proto/docker/swarmkit/types_pb.js";
import type { Clock } from "../../../../base/time/clock.ts";
import { GrpcError, grpcMessageOf, status } from "../../../../base/grpc/grpc.ts";
import type { Logger } from "../../../../base/log.ts";
import type { Reader } from "../../../store/memory.ts";
import type { ObjectStore } from "../../../store/store.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import { untilNotManager } from "./demotion.ts";
import type { Members } from "./members.ts";
import { type EtcdMember, type MembershipStep, planMembership, reachabilityOf, removable } from "./plan.ts";
import { type ProbeLink, Probes } from "./probes.ts";
import { probeOnce, STORE_SERVICE } from "./store-health.ts";
import { schemaObstacle } from "../../../specs/schema-version.ts";

const TICK_MS = 1_000;
/** The tick interval of a single manager. It has no peers to probe, and a join triggers a tick anyway. */
const ALONE_MS = 30_000;
/** The interval while a membership change is in progress. */
const BUSY_MS = 100;
/**
 * etcd allows one learner, so one that has not been promoted after this long is removed when another manager joins. It
 * then joins again. Each removal doubles the time, so that slow learners do not displace each other forever.
 */
const learnerTimeoutMs = { first: 20_000, max: 640_000 };

export interface MembershipReconcilerOptions {
  readonly store: ObjectStore;
  readonly members: Members;
  readonly nodeId: string;
  /** This manager's advertised address. */
  readonly addr: string;
  /** See `healthProbe`. */
  readonly probe: (addr: string, service: string) => ProbeLink;
  readonly clock: Clock;
  readonly log: Logger;
}

function checkSchema(nodeId: string, known: number, view: Reader): void {
  const obstacle = schemaObstacle(known, view);
  if (!obstacle) return;
  throw new GrpcError(
    status.FAILED_PRECONDITION,
    `node ${nodeId} cannot be a manager until it is upgraded: ${obstacle}`,
  );
}

export class MembershipReconciler {
  readonly #options: MembershipReconcilerOptions;
  readonly #loop: ReconcileLoop;
  readonly #probes: Probes;
  readonly #learners = new Map<bigint, number>();
  readonly #stopWatching: () => void;
  #learnerTimeoutMs = learnerTimeoutMs.first;
  #probing: Promise<void> | undefined;
  #closed = false;

  constructor(options: MembershipReconcilerOptions) {
    this.#options = options;
    const { clock, log, store } = options;
    this.#probes = new Probes((addr) => options.probe(addr, STORE_SERVICE));
    this.#loop = new ReconcileLoop({
      name: "manager membership reconciliation",
      clock,
      log,
      debounceMs: 0,
      work: () => this.#tick(),
    });
    this.#stopWatching = store.onCommit((changes) => {
      const concerns = changes.some(
        (change) =>
          change.kind === "node" &&
          (change.action !== "update" || change.old?.spec?.desiredRole !== change.object.spec?.desiredRole),
      );
      if (concerns) this.#loop.mark();
    });
    this.#loop.mark();
  }

  close(): void {
    this.#closed = true;
    this.#stopWatching();
    this.#loop.close();
    this.#probes.close();
  }

  /** Adds the caller as a learner. It is promoted to a voting member once it has caught up. */
  async join(nodeId: string, addr: string, schemaVersion: number): Promise<EtcdMember[]> {
    const { clock, log, members, probe, store } = this.#options;
    const node = store.view.get("node", nodeId);
    if (node?.spec?.desiredRole !== NodeRole.MANAGER) {
      throw new GrpcError(status.FAILED_PRECONDITION, `node ${nodeId} has not been promoted to manager`);
    }
    checkSchema(nodeId, schemaVersion, store.view);
    try {
      await probeOnce(probe(addr, ""));
    } catch (error) {
      const reason = grpcMessageOf(error);
      throw new GrpcError(
        status.FAILED_PRECONDITION,
        `could not connect to prospective new cluster member using its advertised address: ${reason}`,
      );
    }
    for (const [id, since] of this.#learners) {
      if (clock.steady() - since <= this.#learnerTimeoutMs) continue;
      await members.remove(id);
      this.#learners.delete(id);
      this.#learnerTimeoutMs = Math.min(2 * this.#learnerTimeoutMs, learnerTimeoutMs.max);
    }
    const list = await members.add(nodeId);
    const own = list.find((member) => member.nodeId === nodeId);
    await store.update((tx) => {
      const current = tx.get("node", nodeId);
      if (!current) throw new GrpcError(status.NOT_FOUND, `node ${nodeId} not found`);
      // A migration may have begun since the first check.
      checkSchema(nodeId, schemaVersion, tx);
      const reachability = RaftMemberStatus_Reachability.UNKNOWN;
      const managerStatus = create(ManagerStatusSchema, { raftId: own?.id ?? 0n, addr, reachability });
      tx.update("node", { ...current, managerStatus });
    });
    log.info("manager is joining", { node: nodeId, addr });
    this.#loop.mark();
    return list;
  }

  /** Whether the node should be a manager, but has no member. */
  async isMissing(nodeId: string): Promise<boolean> {
    const { members, store } = this.#options;
    const hasMember = (await members.list()).some((member) => member.nodeId === nodeId);
    return !hasMember && store.view.get("node", nodeId)?.spec?.desiredRole === NodeRole.MANAGER;
  }

  /** The managers, other than `except`, whose etcd works right now. The periodic probes can be seconds behind. */
  async checkManagers(except: string): Promise<Set<string>> {
    const { nodeId: self, probe, store } = this.#options;
    const working = new Set([self]);
    const checks = store.view.all("node").map(async ({ id, managerStatus }) => {
      if (id === self || id === except || !managerStatus?.addr) return;
      await probeOnce(probe(managerStatus.addr, STORE_SERVICE));
      working.add(id);
    });
    await Promise.allSettled(checks);
    working.delete(except);
    return working;
  }

  /** Demotes a manager. Resolves when its member has been removed. */
  async leave(nodeId: string, signal: AbortSignal): Promise<void> {
    const { store } = this.#options;
    await store.update((tx) => {
      const node = tx.get("node", nodeId);
      if (node?.spec) tx.update("node", { ...node, spec: { ...node.spec, desiredRole: NodeRole.WORKER } });
    });
    await untilNotManager(store, nodeId, signal);
  }

  async #tick(): Promise<void> {
    const { members, nodeId: self, store } = this.#options;
    this.#probing ??= this.#probe().finally(() => {
      this.#probing = undefined;
    });
    const list = await members.list();
    this.#countLearners(list);
    const reachable = (nodeId: string) => this.#probes.isReachable(nodeId);
    const steps = planMembership({ nodes: store.view.all("node"), members: list, self, reachable });
    let busy = false;
    for (const step of steps) {
      if (this.#closed) return;
      busy = (await this.#do(step)) || busy;
    }
    await this.#writeStatuses(list, reachable);
    const isAlone = list.length === 1 && steps.length === 0;
    this.#loop.markIn(busy ? BUSY_MS : isAlone ? ALONE_MS : TICK_MS);
  }

  /** Returns true if another step is expected soon. */
  async #do(step: MembershipStep): Promise<boolean> {
    const { log, members } = this.#options;
    switch (step.kind) {
      case "promoteMember":
        try {
          await members.promote(step.member.id);
          this.#learners.delete(step.member.id);
          this.#learnerTimeoutMs = learnerTimeoutMs.first;
          log.info("promoted an etcd learner to a voting member", { node: step.member.nodeId });
        } catch (error) {
          log.debug("etcd learner has not caught up yet", { node: step.member.nodeId, error });
        }
        return true;
      case "removeMember":
        if (!(await this.#isStillRemovable(step.member))) return this.#do({ kind: "wait", nodeId: step.member.nodeId });
        log.info("removing a manager's etcd member", { node: step.member.nodeId });
        await members.remove(step.member.id);
        return true;
      case "moveLead":
        log.info("transferring leadership", { to: step.to.nodeId });
        await members.moveLead(step.to.id);
        return true;
      case "makeManager":
        await this.#setRole(step.nodeId, NodeRole.MANAGER);
        return false;
      case "makeWorker":
        await this.#setRole(step.nodeId, NodeRole.WORKER);
        return false;
      case "wait":
        log.warn("cannot remove a manager yet: too few of the others are reachable", { node: step.nodeId });
        return false;
    }
  }

  async #isStillRemovable(member: EtcdMember): Promise<boolean> {
    const { members, nodeId: self } = this.#options;
    const working = await this.checkManagers(member.nodeId);
    const state = { nodes: [], members: await members.list(), self, reachable: (id: string) => working.has(id) };
    return !this.#closed && removable(member, state);
  }

  async #setRole(nodeId: string, role: NodeRole): Promise<void> {
    await this.#options.store.update((tx) => {
      const node = tx.get("node", nodeId);
      if (!node) return;
      const next: Node = { ...node, role, wasManager: role === NodeRole.WORKER };
      if (role === NodeRole.WORKER) delete next.managerStatus;
      tx.update("node", next);
    });
  }

  async #writeStatuses(list: readonly EtcdMember[], reachable: (nodeId: string) => boolean): Promise<void> {
    const { addr, nodeId: self, store } = this.#options;
    const changed = new Map<string, NonNullable<Node["managerStatus"]>>();
    for (const member of list) {
      const { id: raftId, nodeId } = member;
      const last = store.view.get("node", nodeId)?.managerStatus;
      const leader = nodeId === self;
      if (!last && !leader) continue;
      const next = create(ManagerStatusSchema, {
        raftId,
        leader,
        addr: leader ? addr : (last?.addr ?? ""),
        reachability: reachabilityOf(member, leader || reachable(nodeId)),
      });
      const same =
        last?.raftId === raftId &&
        last.leader === leader &&
        last.addr === next.addr &&
        last.reachability === next.reachability;
      if (!same) changed.set(nodeId, next);
    }
    if (changed.size === 0) return;
    await store.update((tx) => {
      for (const [nodeId, managerStatus] of changed) {
        const node = tx.get("node", nodeId);
        if (node) tx.update("node", { ...node, managerStatus });
      }
    });
  }

  #countLearners(list: readonly EtcdMember[]): void {
    const now = this.#options.clock.steady();
    const learners = new Set(list.filter(({ learner }) => learner).map(({ id }) => id));
    for (const id of this.#learners.keys()) if (!learners.has(id)) this.#learners.delete(id);
    for (const id of learners) if (!this.#learners.has(id)) this.#learners.set(id, now);
  }

  #probe(): Promise<void> {
    const { nodeId: self, store } = this.#options;
    const others = store.view.all("node").filter(({ id, managerStatus }) => id !== self && managerStatus?.addr);
    return this.#probes.round(new Map(others.map(({ id, managerStatus }) => [id, managerStatus?.addr ?? ""])));
  }
}
