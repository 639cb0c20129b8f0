/** Tracks whether the managers reach a running member at its advertised address. */
import type { Logger } from "../../base/log.ts";
import { hostOfAddress } from "../../base/net/host-port.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { Agent } from "../agent/agent.ts";
import type { Remotes } from "../agent/remotes.ts";
import type { Manager } from "../manager/types.ts";
import type { UnreachableAddress } from "../types.ts";
import { testAddress } from "./address-test.ts";
import type { NodeIdentity } from "./identity.ts";
import type { HostAddresses } from "./own-address.ts";

const RETEST_MS = 30_000;
/** Tasks may be waiting for an unreached node. */
const FIRST_RETEST_MS = 5_000;

interface Member {
  readonly agent: Agent;
  readonly identity: NodeIdentity;
  readonly manager: Manager | undefined;
  readonly remotes: Remotes;
}

interface Options {
  /** The advertised "host:port". */
  readonly addr: string;
  readonly hostAddresses: HostAddresses | undefined;
  /** See `StoredNode`. */
  readonly behindNat?: boolean | undefined;
  readonly unreached?: boolean | undefined;
  /** Called when a manager reaches an unreached node. */
  onReached(): void;
  readonly clock: Clock;
  readonly log: Logger;
}

export class Reachability {
  readonly #member: Member;
  readonly #options: Options;
  readonly #closing: AbortSignal;
  #cancel = () => {};
  problem: UnreachableAddress | undefined;
  /** Once this is false, no later problem sets it. */
  isUnreached: boolean;

  constructor(member: Member, options: Options, closing: AbortSignal) {
    this.#member = member;
    this.#options = options;
    this.#closing = closing;
    this.isUnreached = options.unreached ?? false;
    closing.addEventListener("abort", () => this.#cancel());
  }

  /**
   * Tests the address and updates `problem`. The test is repeated later if it fails or the manager does not respond, so
   * that the problem clears once the network is repaired.
   */
  async test(): Promise<void> {
    const { addr, behindNat, clock, hostAddresses, log } = this.#options;
    const { agent, identity, manager: own, remotes } = this.#member;
    const otherManager = remotes.peers().find((peer) => peer.nodeId !== identity.nodeId && peer.addr !== addr);
    const manager = own ? otherManager?.addr : agent.managerAddr;
    const local = hostAddresses?.lastBound();
    const host = hostOfAddress(addr);
    if (this.#closing.aborted || behindNat) return;
    let hasResponded = true;
    const onNoResponse = () => {
      hasResponded = false;
    };
    // The only manager has no other to test it.
    let isUntestable = own !== undefined && !otherManager;
    const onUntestable = () => {
      isUntestable = true;
    };
    const result =
      manager && local
        ? await testAddress(
            identity,
            { manager, host, local, isFirst: this.isUnreached, onNoResponse, onUntestable },
            log,
          )
        : undefined;
    const problem = result && !result.reachesHost ? { seen: result.seen, reachesSeen: result.reachesSeen } : undefined;
    if (problem && !this.problem)
      log.error("a manager cannot reach this node at its advertised address; see docker info", {
        address: host,
        ...problem,
      });
    this.problem = problem;
    this.#cancel();
    if (this.#closing.aborted) return;
    if (this.isUnreached && (result?.reachesHost || isUntestable)) {
      this.isUnreached = false;
      this.#options.onReached();
      agent.restartSession();
    }
    if (problem || !hasResponded || this.isUnreached)
      this.#cancel = clock.after(this.isUnreached ? FIRST_RETEST_MS : RETEST_MS, () => void this.test());
  }
}
