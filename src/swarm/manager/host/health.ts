/**
 * Determines whether a manager can serve requests, and if not, the reason to report to its node, users and other
 * managers.
 */
import { type SkeinError, unavailable } from "../../../base/errors.ts";
import { GrpcError, status } from "../../../base/grpc/grpc.ts";
import type { Clock } from "../../../base/time/clock.ts";
import { STORE_UNUSABLE } from "../../node/messages.ts";
import { noLeader, noLeaderNow } from "../membership/leadership/errors.ts";
import { PeerFaults, STORE_SERVICE } from "../membership/leadership/store-health.ts";
import type { ManagerState } from "./manager-state.ts";
import type { ManagerPeers } from "./peers.ts";
import type { StoreReplica } from "./replica.ts";
import type { ManagerTransport } from "./transport.ts";

/** After this long without a leader, users are told that the quorum is lost. It is longer than an election. */
const QUORUM_TIMEOUT_MS = 7_000;
/** After this long without a leader, this node's agent tries the other managers. */
const SERVES_MS = 4_000;

interface Dependencies {
  readonly state: Pick<ManagerState, "fault" | "isOutdated" | "isRemoved" | "successor">;
  readonly replica: Pick<StoreReplica, "opened" | "member" | "fault" | "awaitsRebuild" | "isCatchingUp">;
  readonly peers: Pick<ManagerPeers, "others">;
  readonly transport: Pick<ManagerTransport, "probe">;
  readonly splitWarnings: () => string[];
}

export class ManagerHealth {
  readonly #dependencies: Dependencies;
  readonly #peerFaults: PeerFaults;

  constructor(clock: Clock, dependencies: Dependencies) {
    this.#dependencies = dependencies;
    this.#peerFaults = new PeerFaults({
      suspects: () => dependencies.peers.others().filter(({ suspect }) => suspect),
      probe: (addr) => dependencies.transport.probe(addr, STORE_SERVICE),
      clock,
    });
  }

  get peerFaults(): string[] {
    return this.#peerFaults.messages;
  }

  serves(): boolean {
    const { replica, state } = this.#dependencies;
    if (!replica.opened || state.isRemoved || state.isOutdated || this.needsRestart()) return false;
    return replica.opened.leaderWatch.leaderlessMs < SERVES_MS;
  }

  needsRestart(): boolean {
    const { replica, state } = this.#dependencies;
    return replica.awaitsRebuild || (state.successor !== undefined && replica.member !== undefined);
  }

  trouble(): SkeinError | undefined {
    const { state } = this.#dependencies;
    const fault = this.#fault;
    if (fault === undefined) return undefined;
    return unavailable(state.isOutdated ? fault : `${STORE_UNUSABLE}: ${fault}`);
  }

  refusal(): SkeinError | undefined {
    const { replica, splitWarnings, state } = this.#dependencies;
    const leaderless = !replica.opened || replica.opened.leaderWatch.leaderlessMs > QUORUM_TIMEOUT_MS;
    if (!leaderless && !state.isOutdated && !this.needsRestart()) return undefined;
    return this.trouble() ?? noLeader([...splitWarnings(), ...this.peerFaults]);
  }

  /**
   * Serves the other managers' health check (`leadership/store-health.ts`). Throws if this etcd member is not working.
   */
  async checkStore(): Promise<void> {
    const { replica } = this.#dependencies;
    const fault = this.#fault;
    if (fault !== undefined) throw new GrpcError(status.FAILED_PRECONDITION, fault);
    // A new member gets no vote before it has caught up, so the quorum does not depend on it yet.
    if (replica.isCatchingUp) return;
    if (!(await replica.member?.hasLeader())) throw noLeaderNow();
  }

  close(): void {
    this.#peerFaults.close();
  }

  get #fault(): string | undefined {
    return this.#dependencies.state.fault ?? this.#dependencies.replica.fault;
  }
}
