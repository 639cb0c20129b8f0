/** Announces the local node and its network memberships. */
import { sample } from "../memberlist/shuffle.ts";
import type { NetworkDbCore } from "./core.ts";
import { encodeDb, type NetworkMessage, type NodeMessage } from "./messages.ts";

const REANNOUNCE_DELAY_MS = 1_500;

export class Announcer {
  readonly #core: NetworkDbCore;

  constructor(core: NetworkDbCore) {
    this.#core = core;
  }

  self(type: NodeMessage["type"]): void {
    const { networkClock, options } = this.#core;
    this.#announce({ kind: "node", type, ltime: networkClock.increment(), node: options.name });
  }

  network(type: NetworkMessage["type"], networkId: string, ltime: bigint): void {
    this.#announce({ kind: "network", type, ltime, node: this.#core.options.name, networkId });
  }

  /**
   * Repeats all announcements for peers that may have dropped our networks and entries, after they have learned that we
   * are alive. A Docker node would otherwise wait for its next push/pull and bulk sync, 30 seconds each.
   */
  reannounce(): void {
    const { later, networkClock, peers, own, plan } = this.#core;
    later.run("announce", REANNOUNCE_DELAY_MS, () => {
      const ltime = networkClock.increment();
      peers.renew(ltime);
      for (const networkId of own.keys()) {
        this.network("join", networkId, ltime);
        for (const peer of peers.others(networkId)) plan.soon(peer, networkId);
      }
    });
  }

  /**
   * Gossips a local event and also sends it directly to a limited number of peers, because gossip latency causes most
   * races.
   */
  #announce(event: NodeMessage | NetworkMessage): void {
    const { options, list } = this.#core;
    const { name, random, eagerNodes } = options;
    const key = event.kind === "node" ? `node/${event.node}` : `net/${event.node}/${event.networkId}`;
    const message = encodeDb(event);
    this.#core.broadcast(key, message);
    const others = list?.members().filter((member) => member.name !== name) ?? [];
    for (const member of sample(others, random, eagerNodes)) list?.sendPacket(member, message);
  }
}
