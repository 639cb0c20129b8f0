/** Responds to probes: direct pings of this node, and indirect ping requests from nodes that got no ack themselves. */
import { addressText } from "./address.ts";
import { encodeMessage, type IndirectPing, type Ping } from "./messages.ts";
import type { Outbox } from "./outbox.ts";
import type { Prober } from "./probe.ts";
import type { KnownMember } from "./state.ts";
import type { MemberlistOptions } from "./types.ts";

export class Responder {
  readonly #options: Pick<MemberlistOptions, "clock" | "config" | "counters" | "name">;
  readonly #outbox: Outbox;
  readonly #prober: Pick<Prober, "expect">;
  readonly #self: () => KnownMember;

  constructor(
    options: Pick<MemberlistOptions, "clock" | "config" | "counters" | "name">,
    outbox: Outbox,
    prober: Pick<Prober, "expect">,
    self: () => KnownMember,
  ) {
    this.#options = options;
    this.#outbox = outbox;
    this.#prober = prober;
    this.#self = self;
  }

  /** Acks a ping from this address and piggybacks gossip on the ack. */
  ping(ping: Ping, address: string, port: number): void {
    if (!this.isForUs(ping)) return;
    const to = replyTo(ping, address, port);
    this.#outbox.sendAlong(to.address, to.port, encodeMessage({ kind: "ack", seqNo: ping.seqNo, payload: null }));
  }

  /** Returns whether a ping names this node or no node. */
  isForUs(ping: Ping): boolean {
    if (ping.node === "" || ping.node === this.#options.name) return true;
    // A peer is still probing the previous node at this address.
    this.#options.counters.add("ignored.pingForOther");
    return false;
  }

  /** Pings a node on behalf of a peer. Sends an ack if it responds, or a nack on timeout if the peer supports nacks. */
  indirectPing(request: IndirectPing, address: string, port: number): void {
    const requester = replyTo(request, address, port);
    const { clock, config } = this.#options;
    const target = addressText(request.target);
    if (target === undefined) throw new RangeError("indirect ping: bad target");
    const answer = (kind: "ack" | "nack") => {
      const message =
        kind === "ack" ? ({ kind, seqNo: request.seqNo, payload: null } as const) : { kind, seqNo: request.seqNo };
      this.#outbox.sendTo(requester.address, requester.port, [encodeMessage(message)]);
    };
    const cancelNack = request.nack ? clock.after(config.probeTimeoutMs, () => answer("nack")) : () => {};
    const seqNo = this.#prober.expect(config.probeTimeoutMs, () => {
      cancelNack();
      answer("ack");
    });
    const { addr: sourceAddr, port: sourcePort, name: sourceNode } = this.#self();
    const ping: Ping = { kind: "ping", seqNo, node: request.node, sourceAddr, sourcePort, sourceNode };
    this.#outbox.sendTo(target, request.port, [encodeMessage(ping)]);
  }
}

/** Replies go to the source address in the message, or else to the packet's sender. */
function replyTo(message: Ping | IndirectPing, address: string, port: number): { address: string; port: number } {
  const named = message.sourceAddr && addressText(message.sourceAddr);
  return named && message.sourcePort ? { address: named, port: message.sourcePort } : { address, port };
}
