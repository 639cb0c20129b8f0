/**
 * Keeps this host's membership running: starts the member from what is on disk, and restarts it when its manager fails,
 * its address changes or its certificate expires. The user's commands are in `node.ts`.
 */
import { Emitter, Mutex } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import type { HostPort } from "../../base/net/host-port.ts";
import { Backoff } from "../../base/time/backoff.ts";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { validityOf } from "../ca/certificates.ts";
import { forgetDataKeys, forgetUnlockKey, heldUnlockKey } from "../ca/files.ts";
import type { Manager } from "../manager/types.ts";
import type { LocalNode } from "../types.ts";
import { parseHostPort } from "./addresses.ts";
import { findDuplicateManager, reportDuplicate } from "./duplicate.ts";
import { withoutJoin } from "./enrol.ts";
import type { NodeIdentity } from "./identity.ts";
import { fetchCertificate } from "./lost-certificate.ts";
import { SwarmMember } from "./member.ts";
import * as messages from "./messages.ts";
import { type HostAddresses, OwnAddress } from "./own-address.ts";
import {
  type ManagerParts,
  type ManagerStart,
  loadAndSignOwnCertificate,
  startOwnManager,
  stopLeftoverEtcd,
} from "./own-manager.ts";
import { inactive, localNode, type Phase } from "./phase.ts";
import { followRole } from "./rejoin.ts";
import { clearState, type StoredNode, writeState } from "./state-file.ts";

/** The timeout for removing the tasks of a leaving node. */
export const LEAVE_MS = 30_000;
/** How often the clock is checked while the certificate appears to be expired. */
const CLOCK_POLL_INTERVAL_MS = 2_000;
/**
 * A member checks this often that its host still has its address, and a manager that its certificate has not expired.
 */
const CHECK_MS = 3_000;
const SELF_RENEWAL_RETRY_MS = 30_000;
/** The backoff between attempts to start the member. */
const restoreBackoff = { firstMs: 200, maxMs: 30_000 };

export interface MembershipOptions extends ManagerParts {
  readonly random: () => number;
  readonly sourceAddressTo: (remote: HostPort) => Promise<string>;
  readonly hostAddresses?: HostAddresses;
}

export class Membership {
  #options: MembershipOptions;
  readonly address: OwnAddress;
  /** The host's source address towards the node's lost address, at the last check. */
  #route = "";
  phase: Phase = inactive;
  state: StoredNode | undefined;
  /** The certificate had expired at the last `resume`. */
  expired = false;
  /** Stops the current phase's periodic work. */
  #stopWatching: () => void = () => {};
  #changes = new Emitter<LocalNode>();
  /** Every change of the phase must hold this mutex. */
  readonly mutex = new Mutex();

  constructor(options: MembershipOptions) {
    this.#options = options;
    this.address = new OwnAddress({ host: options.hostAddresses, log: options.log });
  }

  local(): LocalNode {
    const { warning } = this.address;
    const isDisconnected = this.phase.kind === "member" && !this.phase.member.agent.connected;
    return {
      ...localNode(this.phase, this.state, this.#options.clock.now()),
      ...(warning !== undefined && { warning }),
      ...((this.needsRepair() || isDisconnected) && { mayRejoin: true }),
    };
  }

  onChange(listener: (local: LocalNode) => void): () => void {
    return this.#changes.on(listener);
  }

  /** Whether the node is in a state that needs an operator's action. */
  needsRepair(): boolean {
    const phase = this.phase;
    if (phase.kind === "locked") return false;
    const expired = phase.kind === "member" ? phase.member.identity.expired(this.#options.clock.now()) : this.expired;
    return expired || this.state?.duplicate !== undefined || this.address.gone.length > 0;
  }

  /** Resumes the membership that is stored on disk. No member may be running when it is called. */
  async resume(identity: NodeIdentity, state: StoredNode): Promise<void> {
    const { clock, log } = this.#options;
    this.#stopWatching();
    if (state.duplicate !== undefined) return this.#stayOut(identity, state, state.duplicate);
    if (!identity.hasKeyFor(identity.certPem)) return this.#recoverCertificate(identity, state);
    let failure: unknown;
    if (identity.expired(clock.now()) && state.manager) {
      await this.#renewOwnCertificate(identity, state).catch((error) => {
        failure = error;
      });
    }
    this.expired = identity.expired(clock.now());
    if (!this.expired) return this.#startWithRetries(identity, this.state ?? state);
    const { message } = failure ? messages.selfRenewalFailed(messageOf(failure)) : messages.certificatesExpired();
    log.error(message);
    this.set({ kind: "inactive", error: message });
    this.#watchClock(identity, failure ? clock.steady() + SELF_RENEWAL_RETRY_MS : Number.POSITIVE_INFINITY);
  }

  /** See `lost-certificate.ts`. */
  async #recoverCertificate(identity: NodeIdentity, state: StoredNode): Promise<void> {
    const { clock, log } = this.#options;
    try {
      const certPem = await fetchCertificate(identity, state.remotes);
      const own = certPem ? undefined : await loadAndSignOwnCertificate(this.#options);
      if (certPem) identity.extendCertificate(certPem);
      else if (own) identity.replaceCertificate(own);
      else throw new Error("no reachable manager has it");
    } catch (error) {
      const phase: Phase = { kind: "inactive", error: messages.certificateLost(messageOf(error)) };
      log.error(phase.error);
      this.set(phase);
      this.#stopWatching = clock.after(SELF_RENEWAL_RETRY_MS, () => void this.#restart(phase, identity));
      return;
    }
    log.warn("recovered this node's certificate after an interrupted renewal");
    await this.resume(identity, state);
  }

  async #renewOwnCertificate(identity: NodeIdentity, state: StoredNode): Promise<void> {
    const { clock, log } = this.#options;
    const certPem = (await loadAndSignOwnCertificate(this.#options))?.certPem;
    if (certPem === undefined) return;
    const { notAfter } = validityOf(certPem);
    this.persist({ ...state, selfSigned: { at: clock.now(), notAfter } });
    identity.extendCertificate(certPem);
    log.warn("this manager's certificate had expired; it signed a new one with the swarm's root key", {
      until: new Date(notAfter).toISOString(),
    });
  }

  /**
   * Resumes the membership when the certificate stops appearing expired, or at the monotonic time `retryAt`. A host
   * without a real-time clock may boot with a wrong date that is corrected later.
   */
  #watchClock(identity: NodeIdentity, retryAt: number): void {
    const { clock } = this.#options;
    const phase = this.phase;
    this.#stopWatching = clock.every(CLOCK_POLL_INTERVAL_MS, () => {
      if (identity.expired(clock.now()) && clock.steady() < retryAt) return;
      this.#stopWatching();
      void this.#restart(phase, identity);
    });
  }

  /** Stops the member, or the attempts to start one. Its tasks keep running. */
  async stop(): Promise<void> {
    const phase = this.phase;
    if (phase.kind === "pending") {
      phase.abort.abort(new Error("the node is stopping"));
      await phase.done.catch(() => {});
    }
    this.#stopWatching();
    if (this.phase.kind === "member") await this.phase.member.close();
  }

  /** Stops and resumes the member, unless the phase has changed by the time the mutex is acquired. */
  #restart(phase: Phase, identity: NodeIdentity): Promise<void> {
    return this.mutex
      .run(async () => {
        if (this.phase !== phase || !this.state) return;
        await this.stop();
        await this.resume(identity, this.state);
      })
      .catch((error) => this.#options.log.error("failed to restart this node", { error }));
  }

  /** Restarts the member when it cannot continue with its address or certificate. */
  #watchMember(phase: Phase & { kind: "member" }): void {
    const { clock, hostAddresses, log } = this.#options;
    const { identity } = phase.member;
    this.#stopWatching();
    if (!hostAddresses) return;
    let busy = false;
    const check = async () => {
      const moved = await this.mutex.run(async () => this.phase === phase && (await this.followAddress(identity)));
      if (moved || (phase.member.manager && identity.expired(clock.now()))) await this.#restart(phase, identity);
    };
    this.#stopWatching = clock.every(CHECK_MS, () => {
      if (busy) return;
      busy = true;
      void check()
        .catch((error) => log.warn("failed to check this node's address", { error }))
        .finally(() => {
          busy = false;
        });
    });
  }

  /** Adapts the state to the host's current addresses. Returns true if a running member must restart as a result. */
  async followAddress({ nodeId }: NodeIdentity): Promise<boolean> {
    const before = this.state;
    if (!before) return false;
    const next = await this.address.follow(before, nodeId);
    const { manager, remotes } = this.state ?? before;
    if (next !== before) this.persist({ ...next, manager, remotes });
    // A cloned manager that started before its network was up could not search for the original host. It therefore
    // restarts, and searches again, when a route to its lost address appears.
    const lost = parseHostPort(next.advertiseAddr);
    const isGone = manager && this.address.gone.includes(lost.host);
    const route = isGone ? await this.#options.sourceAddressTo(lost).catch(() => "") : "";
    const isReachable = route !== "" && route !== this.#route;
    this.#route = route;
    return next.advertiseAddr !== before.advertiseAddr || isReachable;
  }

  /**
   * Keeps this host out of the swarm because another host has its node identity. The refusal is stored, so that this
   * host cannot take over the identity while the other host reboots. Its tasks are removed and its volumes remain. It
   * sends nothing in the node's name except reports of the conflict.
   */
  async #stayOut(identity: NodeIdentity, state: StoredNode, reason: string, member?: SwarmMember): Promise<void> {
    const { clock, executor, log } = this.#options;
    const { message } = messages.duplicateNode(reason);
    log.error(message);
    this.#stopWatching();
    this.persist({ ...state, duplicate: reason });
    if (member) {
      await limited(clock, LEAVE_MS, member.agent.removeTasks(), () => log.warn("timed out removing tasks"));
      await member.close();
    }
    await executor.left?.().catch((error) => log.error("failed to remove the tasks of a duplicate node", { error }));
    this.address.reset();
    this.set({ kind: "inactive", error: message });
    this.#stopWatching = reportDuplicate(identity, state, clock, log);
  }

  set(phase: Phase): void {
    this.phase = phase;
    this.#changes.emit(this.local());
  }

  /**
   * Starts the member after a daemon restart or a manager failure. Errors may be transient (a port in use, no quorum),
   * so the first attempt is awaited and retries continue in the background.
   */
  async #startWithRetries(identity: NodeIdentity, state: StoredNode): Promise<void> {
    const { clock, log } = this.#options;
    const abort = new AbortController();
    const phase: Phase & { kind: "pending" } = { kind: "pending", abort, error: "", done: Promise.resolve() };
    this.state = state;
    const once = async () => {
      try {
        await this.#finishInterrupted(identity);
        await this.followAddress(identity);
        const current = this.state ?? state;
        const isForeign = (addr: string) => this.address.isForeign(addr);
        const duplicate = current.manager ? await findDuplicateManager(identity, current, isForeign) : undefined;
        if (duplicate !== undefined) await this.#stayOut(identity, current, duplicate);
        else await this.startMember(identity, current, { restored: true, signal: abort.signal });
        return true;
      } catch (error) {
        log.error("failed to resume swarm membership; retrying", { error });
        phase.error = messageOf(error);
        if (!abort.signal.aborted) this.set(phase);
        return false;
      }
    };
    if (await once()) return;
    const again = async () => {
      const backoff = new Backoff(clock, restoreBackoff);
      do {
        await backoff.wait(abort.signal);
      } while (!(await once()));
    };
    phase.done = again();
    phase.done.catch(() => {});
  }

  /**
   * Completes a join or a demotion that a crash interrupted. Writing the certificate commits either of them, so only
   * the later steps can be missing. `SwarmMember` completes an interrupted promotion.
   */
  async #finishInterrupted(identity: NodeIdentity): Promise<void> {
    if (this.state?.join) this.persist(withoutJoin(this.state));
    if (identity.isManager) return;
    const { stateDir } = this.#options;
    if (this.state?.manager) {
      await stopLeftoverEtcd(this.#options);
      this.persist(followRole(stateDir, this.state, identity));
    }
    // The node may have been demoted before its manager had started.
    if (heldUnlockKey(stateDir)) forgetDataKeys(stateDir);
  }

  /** Restarts the member from the state on disk after its manager has failed. */
  #onManagerFailed(member: SwarmMember, error: unknown): Promise<void> {
    this.#options.log.error("the manager on this node failed", { error });
    return this.mutex.run(async () => {
      if (this.phase.kind !== "member" || this.phase.member !== member || !this.state) return;
      await this.stop();
      await this.resume(member.identity, this.state);
    });
  }

  async startMember(
    identity: NodeIdentity,
    state: StoredNode,
    how: { restored: boolean } & Omit<ManagerStart, "remotes">,
  ): Promise<SwarmMember> {
    const { clock, executor, log, random, stateDir } = this.#options;
    this.state = state;
    const remotes = () => state.remotes.map(({ addr }) => addr);
    const manager = state.manager ? await this.#startManager(state, { ...how, remotes }) : undefined;
    if (how.signal?.aborted) {
      await manager?.close();
      throw how.signal.reason;
    }
    const member = new SwarmMember({
      stateDir,
      identity,
      remotes: state.remotes,
      addr: state.advertiseAddr,
      hostAddresses: this.#options.hostAddresses,
      selfSigned: state.selfSigned,
      behindNat: state.behindNat,
      unreached: state.unreached,
      onReached: () => this.state && this.persist({ ...this.state, unreached: false }),
      manager,
      startManager: (start) => this.#startManager(this.state ?? state, start),
      onRole: (current) => this.#onRole(member, current),
      executor,
      clock,
      log: log.with({ node: identity.nodeId }),
      random,
      onChange: () => this.#onMemberChange(member),
    });
    const phase: Phase & { kind: "member" } = { kind: "member", member, settled: how.restored };
    this.set(phase);
    try {
      await member.start();
    } catch (error) {
      await member.close();
      throw error;
    }
    void member.agent.registered.then(() => {
      phase.settled = true;
      if (this.phase === phase) this.#changes.emit(this.local());
    });
    void member.agent.refused.then((reason) =>
      this.mutex.run(async () => {
        if (this.phase === phase && this.state) await this.#stayOut(identity, this.state, reason, member);
      }),
    );
    this.#watchManager(member, manager);
    this.#watchMember(phase);
    return member;
  }

  #watchManager(member: SwarmMember, manager: Manager | undefined): void {
    manager?.failed.catch((error) => this.#onManagerFailed(member, error));
    manager?.onChange(() => {
      if (this.phase.kind === "member" && this.phase.member === member) this.#changes.emit(this.local());
    });
  }

  /** Persists a promotion or demotion. */
  #onRole(member: SwarmMember, manager: Manager | undefined): void {
    if (this.phase.kind !== "member" || this.phase.member !== member || !this.state) return;
    this.persist({ ...this.state, manager: manager !== undefined });
    this.#watchManager(member, manager);
    this.#changes.emit(this.local());
  }

  #startManager(state: StoredNode, how: ManagerStart): Promise<Manager> {
    return startOwnManager(this.#options, state, how);
  }

  #onMemberChange(member: SwarmMember): void {
    if (this.phase.kind !== "member" || this.phase.member !== member || !this.state) return;
    this.persist({ ...this.state, remotes: member.remotes.peers() });
    this.#changes.emit(this.local());
  }

  /** Persists the state. A full disk must not close the session, so a failed write is retried with the next change. */
  persist(state: StoredNode): void {
    this.state = state;
    try {
      writeState(this.#options.stateDir, state);
    } catch (error) {
      this.#options.log.warn("failed to persist the swarm membership state", { error });
    }
  }

  /** Stops the member and deletes its state. `docker info` then shows the warning. */
  async abandon(warning?: string): Promise<void> {
    const phase = this.phase;
    if (phase.kind === "member") await phase.member.close();
    const { executor, log, stateDir } = this.#options;
    this.#stopWatching();
    try {
      await stopLeftoverEtcd(this.#options);
      clearState(stateDir);
    } catch (error) {
      log.error("left the swarm, but failed to remove some state files; they are ignored", { error });
    }
    forgetUnlockKey(stateDir);
    this.state = undefined;
    this.expired = false;
    this.address.reset();
    await executor
      .left?.()
      .catch((error) => log.error("left the swarm, but failed to remove some networks or containers", { error }));
    this.set({ kind: "inactive", error: "", warning });
  }
}

/** Waits up to `ms` for `promise`, and calls `onTimeout` if it has not settled. */
export async function limited(
  clock: Clock,
  ms: number,
  promise: Promise<unknown>,
  onTimeout: () => void,
): Promise<void> {
  const done = new AbortController();
  const timer = sleep(clock, ms, done.signal).then(onTimeout);
  timer.catch(() => {});
  await Promise.race([promise, timer]).finally(() => done.abort());
}
