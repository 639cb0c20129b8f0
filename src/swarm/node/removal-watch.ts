/**
 * Asks the known managers whether this node was removed, while it has no session. After a CA rotation they refuse its
 * connections without a reason. A manager with a quorum asks while others are unreachable, and only warns.
 */
import { randomBytes } from "node:crypto";
import { Nodes } from "#proto/skein/swarm/nodes_pb.js";
import type { Logger } from "../../base/log.ts";
import { type Clock, sleep } from "../../base/time/clock.ts";
import type { Agent } from "../agent/agent.ts";
import type { Remotes } from "../agent/remotes.ts";
import { isRemovalProof, removalProof } from "../ca/removal-proof.ts";
import { unverifiedConnection } from "../ca/transport.ts";
import type { Manager } from "../manager/types.ts";
import type { NodeIdentity } from "./identity.ts";
import * as messages from "./messages.ts";
import { managerCounts } from "./own-manager.ts";

const POLL_MS = 15_000;
const CALL_MS = 6_000;
const NONCE_BYTES = 16;

interface Member {
  readonly agent: Pick<Agent, "connected" | "checkRemoval">;
  readonly identity: Pick<NodeIdentity, "nodeId" | "removalKey">;
  readonly manager: Manager | undefined;
  readonly remotes: Pick<Remotes, "peers">;
}

/** Whether the server at `addr` proves that it has removed this node. Never rejects. */
export async function provesRemoval(identity: Member["identity"], addr: string, signal: AbortSignal): Promise<boolean> {
  const channel = unverifiedConnection(addr);
  try {
    const key = identity.removalKey();
    const nonce = randomBytes(NONCE_BYTES);
    const request = { nodeId: identity.nodeId, nonce, proof: removalProof(key, "node", nonce) };
    const { proof } = await channel.client(Nodes).checkRemoval(request, { timeoutMs: CALL_MS, signal });
    return isRemovalProof(proof, key, "manager", nonce);
  } catch {
    return false;
  } finally {
    channel.close();
  }
}

export class RemovalWatch {
  readonly #member: Member;
  warning: string | undefined;

  constructor(member: Member) {
    this.#member = member;
  }

  /** Rejects when it is aborted. */
  async run({ clock, log }: { readonly clock: Clock; readonly log: Logger }, signal: AbortSignal): Promise<never> {
    for (;;) {
      await sleep(clock, POLL_MS, signal);
      const { agent, manager } = this.#member;
      const hasQuorum = manager?.serves() === true;
      const isInDoubt = hasQuorum ? Boolean(managerCounts(manager)?.unreachable) : !agent.connected;
      const remover = isInDoubt ? await this.#findRemover(signal) : undefined;
      const warning = remover && hasQuorum ? messages.removedElsewhere(remover) : undefined;
      if (warning && !this.warning) log.error(warning);
      this.warning = warning;
      if (remover && !hasQuorum) agent.checkRemoval();
    }
  }

  async #findRemover(signal: AbortSignal): Promise<string | undefined> {
    const { identity, remotes } = this.#member;
    const others = remotes.peers().filter(({ nodeId }) => nodeId !== identity.nodeId);
    const proofs = await Promise.all(others.map(({ addr }) => provesRemoval(identity, addr, signal)));
    return others[proofs.indexOf(true)]?.addr;
  }
}
