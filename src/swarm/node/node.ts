/** This host's swarm membership (inactive, joining or member) and the commands that change it. Start reading here. */
import { existsSync } from "node:fs";
import type { Socket } from "node:net";
import { join } from "node:path";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { messageOf, SkeinError, unavailable } from "../../base/errors.ts";
import { IMAGES_ALPN, type TransferAlpn, VOLUMES_ALPN } from "../ca/transport.ts";
import type { Logger } from "../../base/log.ts";
import { type HostPort, hostOfAddress } from "../../base/net/host-port.ts";
import { type Clock, systemClock } from "../../base/time/clock.ts";
import { invalidUnlockKey, parseUnlockKey } from "../ca/encryption-at-rest.ts";
import { forgetUnlockKey, Locked, unlockKeys } from "../ca/files.ts";
import { parseToken } from "../ca/token.ts";
import { readSuccessor, supersededData } from "../manager/membership/split-brain/superseded.ts";
import { hasManagerData } from "../manager/types.ts";
import { hasEtcdData } from "../store/etcd/supervisor.ts";
import type { ControlApi, Executor, InitRequest, JoinRequest, LocalNode, SwarmNode } from "../types.ts";
import { provenMove, withReachableAddress } from "./address-test.ts";
import { sourceAddressTo } from "./addresses.ts";
import { type EnrolOptions, enrol, retryJoin, withdrawNode } from "./enrol.ts";
import { NodeIdentity } from "./identity.ts";
import { LEAVE_MS, limited, Membership, type MembershipOptions } from "./membership.ts";
import type { SwarmMember } from "./member.ts";
import * as messages from "./messages.ts";
import type { HostAddresses } from "./own-address.ts";
import { type ManagerFactory, managerCounts, ownManagers, stopLeftoverEtcd } from "./own-manager.ts";
import { inactive, type Phase } from "./phase.ts";
import { followRole, namesNewManager, readmit, stateOfRejoin } from "./rejoin.ts";
import { checkNewCluster, stateOfInit, stateOfJoin } from "./requests.ts";
import { beginState, clearState, isDisposable, readState, type StoredNode, writeState } from "./state-file.ts";

/** How long `init` and `join` wait for the first registration. */
const REGISTRATION_MS = 20_000;
/** How long they then wait for this host's networks. */
const NETWORKS_MS = 10_000;
/** How long a leaving manager waits for the others to remove its etcd member. */
const RESIGN_MS = 6_000;
/** The timeout of best-effort notifications to the managers when leaving. */
const GOODBYE_MS = 1_000;
/** The longer timeout for a leaving worker that has a session, since its manager is reachable and at worst slow. */
const CONNECTED_GOODBYE_MS = 10_000;

export interface SwarmNodeOptions {
  /** Holds all membership state. It is deleted on leaving. */
  readonly stateDir: string;
  readonly executor: Executor;
  readonly log: Logger;
  readonly clock?: Clock;
  /** Uniform in [0,1). */
  readonly random?: () => number;
  /** Creates the manager. The default is `ownManagers`. */
  readonly managers?: ManagerFactory;
  /** Returns the source address for reaching a remote host. Defaults to the kernel's route. */
  readonly sourceAddressTo?: (remote: HostPort) => Promise<string>;
  /** Reads the host's addresses. Without this option, the node's addresses never change. */
  readonly hostAddresses?: HostAddresses;
}

export function createSwarmNode(options: SwarmNodeOptions): SwarmNode {
  return new HostNode(options);
}

class HostNode implements SwarmNode {
  readonly #options: MembershipOptions;
  readonly #membership: Membership;

  constructor(options: SwarmNodeOptions) {
    this.#options = { clock: systemClock, random: Math.random, sourceAddressTo, managers: ownManagers, ...options };
    this.#membership = new Membership(this.#options);
  }

  local(): LocalNode {
    return this.#membership.local();
  }

  onChange(listener: (local: LocalNode) => void): () => void {
    return this.#membership.onChange(listener);
  }

  restore(): Promise<void> {
    const membership = this.#membership;
    return membership.mutex.run(async () => {
      const { log, stateDir } = this.#options;
      try {
        const state = readState(stateDir);
        if (!state) {
          await stopLeftoverEtcd(this.#options);
          if (!this.#hasOrphanedData()) return await this.#options.executor.left?.();
          // Throws if the keys are locked.
          NodeIdentity.read(stateDir);
          throw unavailable(messages.stateLost(stateDir));
        }
        membership.state = state;
        const identity = NodeIdentity.read(stateDir);
        if (identity) await membership.resume(identity, state);
        else if (state.join) this.#startJoin(state, true);
        else membership.set({ kind: "inactive", error: "the node's certificate is missing" });
      } catch (error) {
        if (error instanceof Locked) {
          log.warn("this manager is locked; waiting for the unlock key");
          membership.set({ kind: "locked" });
          return;
        }
        log.error("failed to restore swarm membership", { error });
        membership.set({ kind: "inactive", error: messageOf(error) });
      }
    });
  }

  init(request: InitRequest): Promise<string> {
    const membership = this.#membership;
    return membership.mutex.run(async () => {
      const { clock, managers, stateDir } = this.#options;
      const old = membership.phase.kind === "member" ? membership.phase.member : undefined;
      const before = membership.state;
      const forced = request.forceNewCluster && (old ? old.manager !== undefined : this.#canForceStopped());
      if (this.#hasMembership() && !forced) throw this.#alreadyInSwarm();
      checkNewCluster(request.spec);
      const obstacle = !forced && request.wireguardByDefault && this.#options.executor.wireguardObstacle?.();
      if (obstacle) throw messages.cannotEncrypt(obstacle);
      const selfSigned = forced ? membership.state?.selfSigned : undefined;
      const state = { ...stateOfInit(request), ...(selfSigned && { selfSigned }) };
      if (forced) await membership.stop();
      else clearState(stateDir);
      membership.address.reset();
      let member: SwarmMember | undefined;
      try {
        if (!forced) beginState(stateDir);
        const keys = forced ? undefined : await managers.bootstrapCluster(stateDir, clock, request.spec);
        const identity = NodeIdentity.read(stateDir);
        if (!identity) throw new SkeinError("internal", "the new swarm's certificates are missing");
        if (forced) writeState(stateDir, state);
        member = await membership.startMember(identity, state, { restored: false, init: { ...request, keys } });
        // A new swarm can be resumed only once its store has the first objects.
        if (!forced) writeState(stateDir, membership.state ?? state);
        const { agent } = member;
        await limited(clock, REGISTRATION_MS, agent.registered, () => {
          throw new SkeinError("internal", "Timeout was reached before the new swarm's first node was ready", {
            cause: agent.lastError,
          });
        });
        await this.#awaitNetworks();
        return member.identity.nodeId;
      } catch (error) {
        // A failed init leaves nothing behind, but a failed --force-new-cluster must not delete the existing data.
        if (!forced) await membership.abandon();
        else if (!member) await this.#resumeAfterFailure(before ?? state);
        throw error;
      }
    });
  }

  /** Whether `--force-new-cluster` can start from the data of a manager that is not running. */
  #canForceStopped(): boolean {
    const membership = this.#membership;
    const { stateDir } = this.#options;
    if (membership.state) return membership.state.manager && !membership.expired && membership.needsRepair();
    if (membership.phase.kind === "locked" || !this.#hasOrphanedData()) return false;
    return existsSync(join(stateDir, "etcd", "data")) && NodeIdentity.read(stateDir)?.isManager === true;
  }

  /** Starts the member again after a failed `--force-new-cluster` has stopped it. */
  async #resumeAfterFailure(state: StoredNode): Promise<void> {
    const identity = NodeIdentity.read(this.#options.stateDir);
    this.#membership.persist(state);
    if (identity) await this.#membership.resume(identity, state);
  }

  async join(request: JoinRequest): Promise<void> {
    const { joined } = await this.#membership.mutex.run(async () => {
      if (this.#hasMembership()) return this.#rejoin(request);
      parseToken(request.joinToken);
      const { hostAddresses, sourceAddressTo } = this.#options;
      const state = { ...(await stateOfJoin(request, sourceAddressTo)), ...(hostAddresses && { unreached: true }) };
      clearState(this.#options.stateDir);
      // Wrap the promise in an object, so that the mutex is not held during the join.
      return { joined: this.#startJoin(state, false) };
    });
    await limited(this.#options.clock, REGISTRATION_MS, joined, () => {
      throw messages.joinTimeout();
    });
    await this.#awaitNetworks();
    // Docker's clients show no warning for a join.
    const warning = await joined;
    if (warning) throw warning;
  }

  /**
   * Handles `swarm join` on a node that is already in the swarm (see `rejoin.ts`). Nothing changes until the given
   * manager has proved that it belongs to this swarm.
   */
  async #rejoin(request: JoinRequest): Promise<{ joined: Promise<void> }> {
    const membership = this.#membership;
    const { clock, log, stateDir } = this.#options;
    const member = membership.phase.kind === "member" ? membership.phase.member : undefined;
    const isLost = () =>
      member &&
      membership.state &&
      !member.manager &&
      !member.agent.connected &&
      namesNewManager(request, member.identity, membership.state);
    const isBroken = membership.needsRepair() || isLost();
    const moved = isBroken || !member ? undefined : await this.#provenMove(member, request).catch(() => undefined);
    const identity = isBroken || moved ? (member?.identity ?? NodeIdentity.read(stateDir)) : undefined;
    if (!identity || !membership.state) throw this.#alreadyInSwarm();
    const requested = moved ?? (await stateOfJoin(request, this.#options.sourceAddressTo));
    const timeout = new AbortController();
    const cancel = clock.after(REGISTRATION_MS, () => timeout.abort(unavailable("timed out waiting for the managers")));
    const manager = { addr: requested.join?.remoteAddrs[0] ?? "", token: request.joinToken };
    await readmit(identity, manager, { clock, log, signal: timeout.signal }).finally(cancel);
    await membership.stop();
    await membership.followAddress(identity);
    const state = followRole(stateDir, stateOfRejoin(membership.state, requested, membership.address.gone), identity);
    membership.persist(state);
    await membership.resume(identity, state);
    const phase = membership.phase;
    if (phase.kind !== "member") throw unavailable(this.local().error);
    const { refused, registered } = phase.member.agent;
    return {
      joined: Promise.race([registered, refused.then((reason) => Promise.reject(messages.duplicateNode(reason)))]),
    };
  }

  async #provenMove({ identity }: SwarmMember, request: JoinRequest): Promise<StoredNode | undefined> {
    const { state } = this.#membership;
    if (!state || !request.advertiseAddr) return undefined;
    return await provenMove(identity, state, await stateOfJoin(request, this.#options.sourceAddressTo), this.#options);
  }

  isStoreRestarting(): boolean {
    const { phase } = this.#membership;
    return phase.kind === "member" && phase.member.manager?.isStoreRestarting?.() === true;
  }

  async testAddress(): Promise<void> {
    const { phase } = this.#membership;
    if (phase.kind === "member") await phase.member.reachability.test();
  }

  /**
   * Waits for ingress and docker_gwbridge, so that a script's next command finds them. The node is a member either way.
   */
  async #awaitNetworks(): Promise<void> {
    if (this.#membership.phase.kind !== "member") return;
    const { clock, log } = this.#options;
    await limited(clock, NETWORKS_MS, this.#membership.phase.member.agent.hostConfigured(), () =>
      log.warn("joined the swarm, but its networks are still being created"),
    );
  }

  leave(force: boolean): Promise<void> {
    const membership = this.#membership;
    return membership.mutex.run(async () => {
      const { clock, log } = this.#options;
      const phase = membership.phase;
      if (!this.#hasMembership() && !membership.state) throw messages.notInSwarm();
      const kept = supersededData(this.#options.stateDir);
      const isWorker = phase.kind === "member" && !phase.member.manager;
      if (!force && isWorker && kept.length > 0) throw messages.leavingSuperseded(kept);
      if (phase.kind === "locked" && !force) throw messages.leavingLocked();
      // A broken manager's copy of the swarm's state may be the only one.
      if (membership.state?.manager && !force && membership.needsRepair()) throw messages.leavingManager(undefined);
      // A host that has manager data needs --force too. A running manager is refused further below. A demoted manager
      // may leave, because it is already deleting its data, unless it has stepped down for a successor.
      const isDemoted = isWorker && !phase.member.identity.isManager && !readSuccessor(this.#options.stateDir);
      const isRunning = phase.kind === "member" && (phase.member.manager || isDemoted);
      if (!force && !isRunning && hasManagerData(this.#options.stateDir)) throw messages.leavingManager(undefined);
      if (phase.kind === "pending") {
        phase.abort.abort(new Error("the node is leaving the swarm"));
        await phase.done.catch(() => {});
        await withdrawNode(this.#options.stateDir, membership.state, log);
      }
      if (phase.kind === "member") {
        const { agent, manager } = phase.member;
        const goodbyeMs = agent.connected && !manager ? CONNECTED_GOODBYE_MS : GOODBYE_MS;
        if (manager && !force) throw messages.leavingManager(manager.refusal() ? undefined : managerCounts(manager));
        await limited(clock, GOODBYE_MS, phase.member.agent.detachNetworks(), () =>
          log.warn("timed out releasing container addresses; they are freed when this node is removed"),
        );
        // Leave the etcd cluster, so that the others' quorum no longer depends on this manager.
        await manager
          ?.resign(RESIGN_MS)
          .catch((error) => log.warn("failed to leave the etcd cluster; leaving the swarm anyway", { error }));
        await limited(clock, LEAVE_MS, phase.member.agent.removeTasks(), () => log.warn("timed out removing tasks"));
        await phase.member
          .notifyLeaving(goodbyeMs, { permanent: true })
          .catch((error) => log.debug("failed to notify the managers of leaving", { error }));
      }
      await membership.abandon();
    });
  }

  async powerOff(): Promise<void> {
    // Skip the mutex: a manager that waits for a quorum may hold it forever, and has no tasks to stop.
    if (this.#membership.phase.kind !== "member") return;
    const { member } = this.#membership.phase;
    await member.agent.stopTasks();
    await member
      .notifyLeaving(GOODBYE_MS, { permanent: false })
      .catch((error) => this.#options.log.debug("failed to notify the managers of the shutdown", { error }));
  }

  unlock(key: string): Promise<void> {
    const membership = this.#membership;
    return membership.mutex.run(async () => {
      if (membership.phase.kind === "inactive") throw messages.notInSwarm();
      const { stateDir } = this.#options;
      if (membership.phase.kind !== "locked") throw messages.notLocked();
      if (!unlockKeys(stateDir, parseUnlockKey(key))) throw invalidUnlockKey();
      const identity = NodeIdentity.read(stateDir);
      if (!identity) throw new SkeinError("internal", "the node's certificate is missing");
      if (!membership.state) return membership.set({ kind: "inactive", error: messages.stateLost(stateDir) });
      await membership.resume(identity, membership.state);
      const { error, state } = this.local();
      if (state === "error") throw unavailable(error);
    });
  }

  control(): ControlApi {
    const membership = this.#membership;
    if (membership.phase.kind === "locked") throw messages.locked();
    if (membership.phase.kind !== "member") {
      if (membership.phase.kind === "inactive" && membership.needsRepair()) throw unavailable(membership.phase.error);
      throw membership.state?.manager ? messages.managerNotReady() : messages.notManager();
    }
    const { agent, identity, manager } = membership.phase.member;
    if (!manager) throw identity.isManager ? messages.managerNotReady() : messages.notManagerButWorker();
    const refusal = manager.refusal();
    if (refusal) throw agent.isRemoved ? unavailable(messages.REMOVED) : refusal;
    return manager.control;
  }

  async attachNetwork(request: {
    target: string;
    addresses: string[];
    containerId: string;
    signal?: AbortSignal;
  }): Promise<{ attachmentId: string; task: Task }> {
    return this.#agent("invalid cluster node while attaching to network").attachNetwork(request);
  }

  async detachNetwork(attachmentId: string): Promise<void> {
    // A node that has left has no addresses to release.
    if (this.#membership.phase.kind === "member") await this.#membership.phase.member.agent.detachNetwork(attachmentId);
  }

  dialImages(managerId: string): Promise<Socket> {
    return this.#dial(managerId, IMAGES_ALPN);
  }

  dialVolumes(managerId: string): Promise<Socket> {
    return this.#dial(managerId, VOLUMES_ALPN);
  }

  async #dial(managerId: string, alpn: TransferAlpn): Promise<Socket> {
    const { phase } = this.#membership;
    if (phase.kind !== "member") throw unavailable("this node is not in a swarm");
    const { identity, manager, remotes } = phase.member;
    const addr =
      manager?.nodeId === managerId
        ? manager.localAddr
        : remotes.peers().find(({ nodeId }) => nodeId === managerId)?.addr;
    if (addr === undefined) throw unavailable(`the address of manager ${managerId} is unknown`);
    return await identity.dialTransfer(addr, alpn);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const phase = this.#membership.phase;
    if (phase.kind === "pending") {
      phase.abort.abort(new Error("the daemon is stopping"));
      await phase.done.catch(() => {});
    }
    await this.#membership.mutex.run(async () => {
      await this.#membership.stop();
      this.#membership.phase = inactive;
      forgetUnlockKey(this.#options.stateDir);
    });
  }

  /** Whether the host has membership state, even if it cannot be restored: that state may be the only copy. */
  #hasMembership(): boolean {
    const { phase } = this.#membership;
    return phase.kind !== "inactive" || phase.error !== "" || this.#hasOrphanedData();
  }

  /** Whether there is a manager's data without a usable `state.json`. */
  #hasOrphanedData(): boolean {
    const { stateDir } = this.#options;
    return !this.#membership.state && hasManagerData(stateDir) && !isDisposable(stateDir);
  }

  #alreadyInSwarm(): SkeinError {
    const orphaned = this.#hasOrphanedData() ? messages.stateLost(this.#options.stateDir) : "";
    return messages.alreadyInSwarm(this.local().error || orphaned);
  }

  #agent(otherwise: string) {
    if (this.#membership.phase.kind !== "member") throw unavailable(otherwise);
    return this.#membership.phase.member.agent;
  }

  /**
   * Joins in the background, and resolves with a warning for the user, if any. As in dockerd, a failure while the user is still
   * waiting undoes the join; later failures are retried. So is that of a manager with an etcd member, which the others'
   * quorum may already need.
   */
  #startJoin(state: StoredNode, retryFromStart: boolean): Promise<SkeinError | undefined> {
    const { clock, log, random, stateDir } = this.#options;
    const abort = new AbortController();
    const phase: Phase & { kind: "pending" } = { kind: "pending", abort, error: "", done: Promise.resolve() };
    this.#membership.state = state;
    const began = clock.steady();
    const isAwaited = () => !retryFromStart && clock.steady() - began < REGISTRATION_MS;
    const options: EnrolOptions = {
      executor: this.#options.executor,
      hostAddresses: this.#options.hostAddresses,
      clock,
      log,
      random,
      signal: abort.signal,
      giveUp: () => isAwaited() && !hasEtcdData(stateDir),
      onFailure: (error) => {
        phase.error = messageOf(error);
        this.#membership.set(phase);
      },
    };
    let warning: SkeinError | undefined;
    const join = async () => {
      const enrolled = await enrol(stateDir, state, options);
      this.#membership.state = enrolled.state;
      const { state: tested, problem } = await withReachableAddress(enrolled, this.#options);
      warning = problem && messages.joinedUnreached(hostOfAddress(tested.advertiseAddr), problem);
      this.#membership.persist(tested);
      const how = { restored: false, signal: abort.signal, onJoinRefusal: options.onFailure };
      return retryJoin(() => this.#membership.startMember(enrolled.identity, tested, how), options);
    };
    const done = join().then(
      (member) => member.agent.registered,
      async (error) => {
        if (!abort.signal.aborted) {
          log.warn("failed to join the swarm", { error });
          await withdrawNode(stateDir, this.#membership.state, log);
          await this.#membership.abandon(isAwaited() ? undefined : messages.joinFailed(messageOf(error)));
        }
        throw error;
      },
    );
    phase.done = done.then(() => {});
    phase.done.catch(() => {});
    this.#membership.set(phase);
    const joined = done.then(() => warning);
    joined.catch(() => {});
    return joined;
  }
}
