/** The IDs and addresses of the swarm's managers. They are available even before the store is open. */
import { RaftMemberStatus_Reachability } from "#proto/docker/swarmkit/types_pb.js";
import type { Reader } from "../../store/memory.ts";
import { AddressBook } from "../membership/leadership/address-book.ts";
import type { OpenStore } from "../membership/store/store-member.ts";

interface Peer {
  readonly nodeId: string;
  readonly name: string;
  readonly addr: string;
  /** Whether that manager may be faulty: it is marked as unreachable, or the swarm has no leader. */
  readonly suspect: boolean;
}

export class ManagerPeers {
  readonly #addressBook: AddressBook;
  readonly #nodeId: string;
  readonly #opened: () => OpenStore | undefined;

  constructor(stateDir: string, nodeId: string, opened: () => OpenStore | undefined) {
    this.#addressBook = new AddressBook(stateDir);
    this.#nodeId = nodeId;
    this.#opened = opened;
  }

  /** The node ids of all managers, including this one. */
  get nodes(): string[] {
    return this.#addressBook.nodes;
  }

  get alone(): boolean {
    return this.nodes.length < 2;
  }

  /** This manager's index among all managers, used to stagger disruptive work. */
  get staggerIndex(): number {
    return Math.max(0, this.nodes.toSorted().indexOf(this.#nodeId));
  }

  addrOf(nodeId: string): string | undefined {
    return this.#addressBook.addrOf(nodeId);
  }

  others(): Peer[] {
    const opened = this.#opened();
    const leaderless = !opened || opened.leaderWatch.leaderlessMs > 0;
    return this.nodes.flatMap((id) => {
      const node = opened?.store.view.get("node", id);
      const addr = this.addrOf(id);
      if (id === this.#nodeId || !addr) return [];
      const unreachable = node?.managerStatus?.reachability === RaftMemberStatus_Reachability.UNREACHABLE;
      return { nodeId: id, name: node?.description?.hostname || id, addr, suspect: leaderless || unreachable };
    });
  }

  /** Takes the managers from the response to a join. */
  onJoined(members: readonly Pick<Peer, "nodeId" | "addr">[]): void {
    this.#addressBook.set(Object.fromEntries(members.map(({ addr, nodeId }) => [nodeId, addr])));
  }

  /** Takes the managers from the store. Returns true if they may have changed. */
  follow(view: Reader): boolean {
    return this.#addressBook.follow(view);
  }
}
