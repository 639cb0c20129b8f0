/** etcd's membership API, with members named by swarm node id. */
import type { Member } from "#proto/etcd/rpc_pb.js";
import type { EtcdClient } from "../../../store/etcd/client.ts";
import { nodeOfPeerUrl, peerUrl } from "../../../store/etcd/tunnel.ts";
import type { EtcdMember } from "./plan.ts";

const CALL_MS = 5_000;

function view({ ID, isLearner, name, peerURLs }: Member): EtcdMember {
  return { id: ID, nodeId: name || (nodeOfPeerUrl(peerURLs[0] ?? "") ?? ""), learner: isLearner };
}

export class Members {
  readonly #client: () => EtcdClient;
  readonly #beforeAdd: () => Promise<void> | undefined;

  constructor(client: () => EtcdClient, beforeAdd: () => Promise<void> | undefined = () => undefined) {
    this.#beforeAdd = beforeAdd;
    this.#client = client;
  }

  async list(): Promise<EtcdMember[]> {
    return (await this.#client().cluster.memberList({}, { timeoutMs: CALL_MS })).members.map(view);
  }

  /**
   * Adds a node's member as a learner. A learner that has never started is reused. Any other member of the node has
   * lost its log, and must not return under its old id.
   */
  async add(nodeId: string): Promise<EtcdMember[]> {
    await this.#beforeAdd();
    const { members } = await this.#client().cluster.memberList({}, { timeoutMs: CALL_MS });
    const same = members.find((member) => view(member).nodeId === nodeId);
    // A member publishes its name when it starts.
    if (same?.isLearner && same.name === "") return members.map(view);
    if (same) await this.remove(same.ID);
    const request = { peerURLs: [peerUrl(nodeId)], isLearner: true };
    return (await this.#client().cluster.memberAdd(request, { timeoutMs: CALL_MS })).members.map(view);
  }

  async remove(id: bigint): Promise<void> {
    await this.#client().cluster.memberRemove({ ID: id }, { timeoutMs: CALL_MS });
  }

  /** Fails while the member has not caught up. */
  async promote(id: bigint): Promise<void> {
    await this.#client().cluster.memberPromote({ ID: id }, { timeoutMs: CALL_MS });
  }

  async moveLead(to: bigint): Promise<void> {
    await this.#client().maintenance.moveLeader({ targetID: to }, { timeoutMs: CALL_MS });
  }
}
