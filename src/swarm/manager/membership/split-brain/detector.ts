/**
 * Detects a split brain: a second swarm with this swarm's identity, as after `--force-new-cluster` while other managers
 * still run. A manager exchanges reports with the members that are missing from its quorum, and with those that its own
 * `--force-new-cluster` has removed ("forced out"). `verdict.ts` decides what to do.
 */
import { NodeRole, RaftMemberStatus_Reachability } from "#proto/docker/swarmkit/types_pb.js";
import { Mutex } from "../../../../base/async.ts";
import type { Logger } from "../../../../base/log.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import type { Reader } from "../../../store/memory.ts";
import type { ForkRecord } from "./fork-record.ts";
import { splitWarning } from "./messages.ts";
import { summarizeState } from "./summary.ts";
import type { Successor } from "./superseded.ts";
import { judgeSplit, type SplitEvidence, type SplitReport, type StateSummary } from "./verdict.ts";

const POLL_MS = 3_000;
/**
 * Managers that were forced out are polled rarely. They are usually lost permanently, and any that returns
 * contacts this manager by itself.
 */
const FORCED_OUT_POLL_MS = 30_000;
/** A warning ends when no report has confirmed it for this long. */
const WARNING_TTL_MS = 30_000;
const COPY_RETRY_MS = 60_000;

type Peer = { readonly nodeId: string; readonly addr: string };
type Store = { readonly revision: bigint; readonly view: Reader };
type PeerReport = Peer & { readonly report: SplitReport; readonly isAtKnownAddress: boolean };

export interface SplitDetectorOptions {
  readonly forks: Pick<ForkRecord, "forkOf" | "removed">;
  /** The other managers. `suspect` is set for those that are unreachable, and for all while there is no leader. */
  readonly members: () => readonly (Peer & { readonly suspect: boolean })[];
  /** Undefined until the store is open, which needs a quorum. */
  readonly store: () => Store | undefined;
  /** Reads this manager's data without a quorum. Expensive. */
  readonly readCopy: () => Promise<Store>;
  readonly hasLeader: () => boolean;
  /** Waits until the local store has every committed change. Returns false if no quorum responds in time. */
  readonly confirmQuorum: () => Promise<boolean>;
  /** Rejects unless the host at the address has that node's manager certificate. */
  readonly exchange: (peer: Peer, report: SplitReport) => Promise<SplitReport>;
  readonly stepDown: (successor: Successor) => void;
  readonly clock: Clock;
  readonly log: Logger;
}

export class SplitDetector {
  readonly #options: SplitDetectorOptions;
  readonly #rounds = new Mutex();
  readonly #stopPolling: () => void;
  /** The reports that other managers have sent to this one since the last round. */
  readonly #received = new Map<string, PeerReport>();
  readonly #warnings = new Map<string, { readonly text: string; readonly at: number }>();
  #forcedOutPolledAt = Number.NEGATIVE_INFINITY;
  #copy: { readonly state: StateSummary | undefined; readonly at: number } | undefined;
  #isOver = false;

  constructor(options: SplitDetectorOptions) {
    this.#options = options;
    let isBusy = false;
    this.#stopPolling = options.clock.every(POLL_MS, () => {
      if (isBusy) return;
      isBusy = true;
      void this.#run([]).finally(() => {
        isBusy = false;
      });
    });
  }

  get warnings(): string[] {
    return [...this.#warnings.values()].map(({ text }) => text);
  }

  /** Responds with this manager's report. The caller's report is not acted on here, but checked in the next round. */
  async respond(caller: Peer, report: SplitReport): Promise<SplitReport> {
    if (report.fork || report.warns) this.#received.set(caller.nodeId, { ...caller, report, isAtKnownAddress: false });
    return this.#reportFor(caller.nodeId, await this.#options.confirmQuorum());
  }

  /**
   * Whether these managers, which report that this node is a worker, belong to its own swarm and not to a second one.
   */
  async isOwnSwarm(managers: readonly Peer[]): Promise<boolean> {
    const heard = await this.#run(managers);
    const isAmong = ({ addr }: Peer) => managers.some((manager) => manager.addr === addr);
    const isConfirmed = heard.some((peer) => peer.isAtKnownAddress && peer.report.hasQuorum && isAmong(peer));
    const isDisputed = heard.some((peer) => isAmong(peer) && (peer.report.fork || this.#warnings.has(peer.nodeId)));
    return isConfirmed && !isDisputed;
  }

  async close(): Promise<void> {
    this.#isOver = true;
    this.#stopPolling();
    await this.#rounds.run(() => {});
  }

  #reportFor(nodeId: string, hasQuorum: boolean): SplitReport {
    const { forks, members } = this.#options;
    const listsPeer = members().some((member) => member.nodeId === nodeId);
    return { hasQuorum, listsPeer, fork: forks.forkOf(nodeId), warns: this.#warnings.has(nodeId) };
  }

  #run(extra: readonly Peer[]): Promise<PeerReport[]> {
    return this.#rounds
      .run(() => (this.#isOver ? [] : this.#round(extra)))
      .catch((error) => {
        this.#options.log.warn("failed to check for a second swarm; retrying", { error });
        return [];
      });
  }

  async #round(extra: readonly Peer[]): Promise<PeerReport[]> {
    const { clock, confirmQuorum, forks, members, stepDown } = this.#options;
    const now = clock.steady();
    for (const [nodeId, { at }] of this.#warnings) if (now - at > WARNING_TTL_MS) this.#warnings.delete(nodeId);
    const received = new Map(this.#received);
    this.#received.clear();
    const isDue = now - this.#forcedOutPolledAt >= FORCED_OUT_POLL_MS;
    if (isDue) this.#forcedOutPolledAt = now;
    const asked = [
      ...members().filter(({ nodeId, suspect }) => suspect || received.has(nodeId)),
      ...forks.removed.filter(({ nodeId }) => isDue || this.#warnings.has(nodeId)),
      ...extra,
    ];
    const responses = await this.#ask(asked);
    // Prefer the response from a node's known address to a call in its name, which may have come from a clone.
    const calls = [...received.values()].filter(
      ({ nodeId }) => !responses.some((response) => response.nodeId === nodeId),
    );
    const heard = [...responses, ...calls];
    if (heard.length === 0) return heard;
    const isForked = heard.some(({ report }) => report.fork);
    const rest = isForked
      ? await this.#ask(members().filter(({ addr }) => !asked.some((peer) => peer.addr === addr)))
      : [];
    const needsState = responses.some(({ nodeId, report }) => report.fork && this.#roleOf(nodeId) === "member");
    const copy = needsState ? await this.#stateOfCopy() : undefined;
    const hasQuorum = await confirmQuorum();
    if (this.#isOver) return [];
    const store = this.#options.store();
    const hasLeader = this.#options.hasLeader();
    const isListedByQuorum =
      hasLeader || [...responses, ...rest].some(({ report }) => report.hasQuorum && report.listsPeer);
    const state = needsState && store ? summarizeState(store) : copy;
    for (const peer of heard) {
      const { addr, nodeId, report } = peer;
      const { REACHABLE } = RaftMemberStatus_Reachability;
      const verdict = judgeSplit({
        report,
        hasQuorum,
        isListedByQuorum,
        state,
        peer: this.#roleOf(nodeId),
        isAtKnownAddress: peer.isAtKnownAddress && members().some((to) => to.nodeId === nodeId && to.addr === addr),
        takesPart: hasLeader && store?.view.get("node", nodeId)?.managerStatus?.reachability === REACHABLE,
      });
      if (verdict === "stepDown") {
        stepDown({ nodeId, addr });
        this.#isOver = true;
        this.#warnings.clear();
        break;
      }
      const name = store?.view.get("node", nodeId)?.description?.hostname || nodeId;
      if (verdict !== "none") this.#warn(nodeId, splitWarning(verdict, name, addr));
      // Clear the warning only on evidence. Without any, a quorum may only have been slow, so the warning is left to
      // expire.
      else if (report.listsPeer || forks.forkOf(nodeId)) this.#warnings.delete(nodeId);
    }
    return heard;
  }

  #roleOf(nodeId: string): SplitEvidence["peer"] {
    const { forks, members, store } = this.#options;
    if (forks.forkOf(nodeId)) return "forcedOut";
    const isDemoted = store()?.view.get("node", nodeId)?.spec?.desiredRole === NodeRole.WORKER;
    return !isDemoted && members().some((member) => member.nodeId === nodeId) ? "member" : "other";
  }

  #warn(nodeId: string, text: string): void {
    const { clock, log } = this.#options;
    if (!this.#warnings.has(nodeId)) log.error(text);
    this.#warnings.set(nodeId, { text, at: clock.steady() });
  }

  /** Exchanges reports with the peers, and returns the responses of those that are reachable. */
  async #ask(peers: readonly Peer[]): Promise<PeerReport[]> {
    if (peers.length === 0) return [];
    const { confirmQuorum, exchange, log } = this.#options;
    const hasQuorum = await confirmQuorum();
    const distinct = new Map(peers.map(({ addr, nodeId }) => [`${nodeId} ${addr}`, { addr, nodeId }]));
    const responses = [...distinct.values()].map(async (peer) => {
      const report = await exchange(peer, this.#reportFor(peer.nodeId, hasQuorum)).catch((error) => {
        log.debug("failed to exchange reports with a manager", { ...peer, error });
        return undefined;
      });
      return report ? [{ ...peer, report, isAtKnownAddress: true }] : [];
    });
    return (await Promise.all(responses)).flat();
  }

  /**
   * Summarizes a copy of the store while it cannot be opened. The result is cached: nothing changes without a quorum.
   */
  async #stateOfCopy(): Promise<StateSummary | undefined> {
    const { clock, log, readCopy, store } = this.#options;
    if (store()) return undefined;
    if (this.#copy && (this.#copy.state || clock.steady() - this.#copy.at < COPY_RETRY_MS)) return this.#copy.state;
    const state = await readCopy().then(summarizeState, (error) => {
      log.warn("failed to read a copy of this manager's store; retrying", { error });
      return undefined;
    });
    this.#copy = { state, at: clock.steady() };
    return state;
  }
}
