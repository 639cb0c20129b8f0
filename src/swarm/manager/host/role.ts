/**
 * A manager as the leader or a follower: it runs the leader services or keeps a link to the leader, until it stops or
 * resigns.
 */
import { Managers } from "#proto/skein/swarm/managers_pb.js";
import { unavailable } from "../../../base/errors.ts";
import { type LeaderServices, startLeaderServices } from "./leader-services.ts";
import { LeaderLink, leaderAddr } from "../membership/leadership/leader-link.ts";
import { LeaderPoll } from "../membership/leadership/leader-poll.ts";
import { Leadership } from "../membership/leadership/leadership.ts";
import { type LeaveOptions, leaveManagers } from "../membership/leadership/leave.ts";
import { Members } from "../membership/leadership/members.ts";
import type { ManagerState } from "./manager-state.ts";
import type { ManagerOptions } from "../types.ts";
import type { FirstTerm } from "./first-term.ts";
import type { ManagerKeys } from "./keys.ts";
import type { ManagerPeers } from "./peers.ts";
import type { StoreReplica } from "./replica.ts";
import type { ManagerTransport } from "./transport.ts";

type Options = Pick<ManagerOptions, "isSilent" | "probePorts" | "natEndpoints" | "probeGossipPort" | "clock" | "log">;

interface Dependencies {
  readonly nodeId: string;
  readonly clusterId: string;
  readonly state: Pick<ManagerState, "changes" | "isRemoved" | "successor">;
  readonly transport: Pick<ManagerTransport, "advertisedAddr" | "authority" | "credentials" | "connect" | "probe">;
  readonly replica: Pick<StoreReplica, "opened" | "client" | "member">;
  readonly peers: Pick<ManagerPeers, "alone">;
  readonly keys: Pick<ManagerKeys, "dataKeys" | "createRotation">;
  readonly firstTerm: FirstTerm;
  readonly closing: AbortSignal;
}

export class ManagerRole {
  readonly leadership: Leadership<LeaderServices>;
  readonly link: LeaderLink;
  readonly leaderPoll: LeaderPoll;
  readonly #options: Options;
  readonly #dependencies: Dependencies;
  readonly #members: Members;

  constructor(options: Options, dependencies: Dependencies) {
    const { clock, log } = options;
    const { closing, firstTerm, nodeId, peers, replica, state, transport } = dependencies;
    this.#options = options;
    this.#dependencies = dependencies;
    this.#members = new Members(
      () => replica.client,
      () => replica.member?.prepareForPeers(),
    );
    this.leaderPoll = new LeaderPoll(clock, closing);
    this.link = new LeaderLink(
      () => replica.opened && leaderAddr(replica.opened.leaderWatch.current, replica.opened.store.view),
      transport.connect,
    );
    this.leadership = new Leadership({
      nodeId,
      members: this.#members,
      closing,
      clock,
      log,
      addr: () => transport.advertisedAddr,
      prepare: (store) => firstTerm.prepare(store),
      begin: () => this.#startLeaderServices(),
      alone: () => peers.alone,
      onChange: () => state.changes.emit(),
    });
  }

  get isLeader(): boolean {
    return this.leadership.leaderServices !== undefined;
  }

  onLeaderChange(): void {
    const { firstTerm, replica, state } = this.#dependencies;
    const { leader = 0n, self } = replica.opened?.leaderWatch.current ?? {};
    // Another manager leads, so its data replaces the restored copy. Becoming the leader later is an ordinary change.
    if (leader !== 0n && leader !== self) firstTerm.forgetRestore();
    state.changes.emit();
    this.link.follow();
    if (!state.successor) this.leadership.follow();
  }

  async resign(timeoutMs: number): Promise<void> {
    const { closing: signal, replica, state } = this.#dependencies;
    const list = await this.#members.list();
    if (list.filter(({ learner }) => !learner).length < 2) return;
    const leader = () => (replica.opened?.leaderWatch.leading ? undefined : this.link.get());
    const resignation: LeaveOptions = {
      clock: this.#options.clock,
      handOver: () => this.leadership.transfer(),
      requestRemoval: (timeoutMs) => leader()?.channel.client(Managers).leave({}, { signal, timeoutMs }),
      isRemoved: () => state.isRemoved,
      pause: () => this.leaderPoll.next(),
    };
    await leaveManagers(resignation, timeoutMs);
  }

  /** Transfers leadership and stops the leader services. Call this while etcd and the port are still open. */
  async close(): Promise<void> {
    if (this.isLeader) await this.leadership.transfer().catch(() => {});
    this.leadership.end();
    this.link.forget("the manager is stopping");
  }

  #startLeaderServices(): LeaderServices {
    const { clock, isSilent, probePorts, natEndpoints, probeGossipPort, log } = this.#options;
    const { clusterId, firstTerm, keys, nodeId, replica, transport } = this.#dependencies;
    const { authority } = transport;
    const { opened } = replica;
    if (!authority || !opened) throw unavailable("the manager's port is not open");
    firstTerm.onBegun();
    return startLeaderServices({
      store: opened.store,
      nodeId,
      clusterId,
      addr: transport.advertisedAddr,
      authority,
      members: this.#members,
      dataKeys: keys.dataKeys,
      freshKeys: () => keys.createRotation(opened, this.#members),
      credentials: () => transport.credentials,
      probe: (addr, service) => transport.probe(addr, service),
      confirmLead: () => this.leadership.confirm(),
      isSilent,
      probePorts,
      natEndpoints,
      probeGossipPort,
      clock,
      log,
    });
  }
}
