/**
 * SWIM's state machine. It is pure: it takes messages and the time, and returns actions. It tracks each member's state
 * and incarnation and the active suspicions, and neither sends packets nor owns timers.
 */
import { addressText } from "./address.ts";
import type { Alive, Dead, Suspect } from "./messages.ts";
import type { NodeLiveness, PushNode } from "./pushpull.ts";
import { Suspicion, suspicionTimeout } from "./suspicion.ts";

/** A member's state. Records are immutable and replaced on change. */
export interface KnownMember {
  readonly name: string;
  readonly address: string;
  readonly addr: Uint8Array;
  readonly port: number;
  readonly meta: Uint8Array;
  /**
   * The lowest, highest and current version of memberlist's protocol, followed by the same three for the delegate's.
   */
  readonly vsn: Uint8Array;
  readonly incarnation: number;
  readonly state: NodeLiveness;
  /** Time of the last change of `state`, in the clock's milliseconds. */
  readonly changedAt: number;
}

export type MemberChange = "join" | "alive" | "suspect" | "failed" | "left";

export type Action =
  /** Gossip this message. It replaces any queued broadcast about the same node. */
  | { readonly kind: "broadcast"; readonly message: Alive | Suspect | Dead }
  | { readonly kind: "changed"; readonly change: MemberChange; readonly member: KnownMember }
  /**
   * The local node refuted an accusation, which worsens its health score. `dead` means that peers had already declared
   * it dead.
   */
  | { readonly kind: "accused"; readonly dead: boolean }
  | { readonly kind: "ignored"; readonly reason: "badVersion" | "badIncarnation" | "badAddress" | "conflict" | "full" };

export interface StateOptions {
  readonly name: string;
  readonly suspicionMult: number;
  readonly suspicionMaxMult: number;
  readonly suspicionUnitMs: number;
  readonly maxMembers: number;
}

/** The initiator of a push/pull: its address and the nodes that it knows. */
export interface PushPullCaller {
  readonly address: string;
  readonly nodes: readonly PushNode[];
}

/** A legitimate incarnation grows by one per refutation. Larger jumps than this are rejected. */
const MAX_INCARNATION_JUMP = 1 << 24;

export class MemberState {
  readonly #options: StateOptions;
  readonly #members = new Map<string, KnownMember>();
  readonly #suspicions = new Map<string, Suspicion>();
  #leaving = false;

  constructor(options: StateOptions) {
    this.#options = options;
  }

  get size(): number {
    return this.#members.size;
  }

  get(name: string): KnownMember | undefined {
    return this.#members.get(name);
  }

  all(): KnownMember[] {
    return [...this.#members.values()];
  }

  /**
   * Returns the members for a push/pull response. It omits live members at the caller's own address that the caller
   * does not know: the caller restarted and replaced them. If Docker's networkdb learns of its previous instance, it
   * considers itself gone, and its engine waits for itself for 30 seconds.
   */
  known(caller: PushPullCaller): KnownMember[] {
    const names = new Set(caller.nodes.map((node) => node.name));
    const own = caller.nodes.filter((node) => node.state === "alive" && addressText(node.addr) === caller.address);
    const ports = new Set(own.map((node) => node.port));
    const former = ({ name, state, address, port }: KnownMember) =>
      state === "alive" && address === caller.address && ports.has(port) && !names.has(name);
    return this.all().filter((member) => !former(member));
  }

  /** Adds the local node as alive. */
  start(self: Omit<Alive, "kind" | "node" | "incarnation">, now: number): Action[] {
    const message: Alive = { kind: "alive", node: this.#options.name, incarnation: 1, ...self };
    const member = memberOf(message, "alive", now);
    if (!member) throw new RangeError("gossip: bad advertise address");
    this.#members.set(member.name, member);
    return [{ kind: "broadcast", message }];
  }

  alive(message: Alive, now: number): Action[] {
    const { name } = this.#options;
    const known = this.#members.get(message.node);
    if (this.#leaving && message.node === name) return [];
    if (!validVersion(message.vsn)) return [{ kind: "ignored", reason: "badVersion" }];
    if (this.#absurd(message.incarnation, known)) return [{ kind: "ignored", reason: "badIncarnation" }];
    const next = memberOf(message, "alive", now);
    if (!next) return [{ kind: "ignored", reason: "badAddress" }];
    if (known && known.name !== name && moved(known, next) && known.state !== "left") {
      return [{ kind: "ignored", reason: "conflict" }];
    }
    if (message.node === name) return this.#aliveSelf(message, now);
    if (!known && this.#members.size >= this.#options.maxMembers) return [{ kind: "ignored", reason: "full" }];
    // A node that left and returns at another address may start with any incarnation.
    const reclaimed = known?.state === "left" && moved(known, next);
    if (message.incarnation <= (known?.incarnation ?? 0) && !reclaimed) return [];
    this.#suspicions.delete(message.node);
    const member = known?.state === "alive" ? { ...next, changedAt: known.changedAt } : next;
    this.#members.set(member.name, member);
    const actions: Action[] = [{ kind: "broadcast", message }];
    if (!known || known.state === "dead" || known.state === "left") {
      actions.push({ kind: "changed", change: "join", member });
    } else if (known.state === "suspect") {
      actions.push({ kind: "changed", change: "alive", member });
    }
    return actions;
  }

  suspect(message: Suspect, now: number): Action[] {
    const known = this.#members.get(message.node);
    if (!known || message.incarnation < known.incarnation) return [];
    if (this.#absurd(message.incarnation, known)) return [{ kind: "ignored", reason: "badIncarnation" }];
    const running = this.#suspicions.get(message.node);
    if (running) return running.confirm(message.from) ? [{ kind: "broadcast", message }] : [];
    if (known.state !== "alive") return [];
    if (message.node === this.#options.name) return this.#refute(message.incarnation);
    const member: KnownMember = { ...known, incarnation: message.incarnation, state: "suspect", changedAt: now };
    this.#members.set(member.name, member);
    this.#suspicions.set(member.name, this.#newSuspicion(message.from, now));
    return [
      { kind: "broadcast", message },
      { kind: "changed", change: "suspect", member },
    ];
  }

  dead(message: Dead, now: number): Action[] {
    const known = this.#members.get(message.node);
    if (!known || message.incarnation < known.incarnation) return [];
    if (this.#absurd(message.incarnation, known)) return [{ kind: "ignored", reason: "badIncarnation" }];
    if (known.state === "dead" || known.state === "left") return [];
    if (message.node === this.#options.name && !this.#leaving) {
      return this.#refute(message.incarnation, true);
    }
    this.#suspicions.delete(message.node);
    const state = message.node === message.from ? "left" : "dead";
    const member: KnownMember = { ...known, incarnation: message.incarnation, state, changedAt: now };
    this.#members.set(member.name, member);
    return [
      { kind: "broadcast", message },
      { kind: "changed", change: state === "left" ? "left" : "failed", member },
    ];
  }

  /** Merges a peer's member list. Nodes that it considers dead are only suspected here, so that they can refute. */
  merge(nodes: readonly PushNode[], now: number): Action[] {
    return nodes.flatMap((node) => this.#mergeOne(node, now));
  }

  /** Handles a probe of this node that timed out. */
  probeFailed(target: KnownMember, now: number): Action[] {
    const from = this.#options.name;
    return this.suspect({ kind: "suspect", node: target.name, incarnation: target.incarnation, from }, now);
  }

  /** Announces our own departure. */
  leave(now: number): Action[] {
    this.#leaving = true;
    const self = this.#members.get(this.#options.name);
    if (!self) return [];
    return this.dead({ kind: "dead", node: self.name, incarnation: self.incarnation, from: self.name }, now);
  }

  /** Declares suspects dead whose suspicion timeout has expired. */
  tick(now: number): Action[] {
    const actions: Action[] = [];
    for (const [name, suspicion] of [...this.#suspicions]) {
      const member = this.#members.get(name);
      if (suspicion.deadline > now || !member) continue;
      const { incarnation } = member;
      actions.push(...this.dead({ kind: "dead", node: name, incarnation, from: this.#options.name }, now));
    }
    return actions;
  }

  /** Returns when `tick` must next run, or undefined. */
  nextDeadline(): number | undefined {
    let next: number | undefined;
    for (const { deadline } of this.#suspicions.values()) {
      if (next === undefined || deadline < next) next = deadline;
    }
    return next;
  }

  /** Reaps members that have been dead or left for longer than `ageMs`. */
  forget(ageMs: number, now: number): void {
    for (const member of this.all()) {
      const gone = member.state === "dead" || member.state === "left";
      if (gone && now - member.changedAt > ageMs && member.name !== this.#options.name) {
        this.#members.delete(member.name);
      }
    }
  }

  #mergeOne(node: PushNode, now: number): Action[] {
    const { name, incarnation } = node;
    switch (node.state) {
      case "alive":
        return this.alive({ kind: "alive", node: name, ...node }, now);
      case "left":
        return this.dead({ kind: "dead", node: name, incarnation, from: name }, now);
      case "dead":
        if (name === this.#options.name && !this.#leaving) return this.#takenForDead(incarnation);
        return this.suspect({ kind: "suspect", node: name, incarnation, from: this.#options.name }, now);
      case "suspect":
        return this.suspect({ kind: "suspect", node: name, incarnation, from: this.#options.name }, now);
    }
  }

  /** Handles an alive message about the local node, and refutes it unless it is older or matches the node's state. */
  #aliveSelf(message: Alive, now: number): Action[] {
    const self = this.#members.get(this.#options.name);
    if (!self || message.incarnation < self.incarnation) return [];
    const other = memberOf(message, "alive", now);
    const same =
      message.incarnation === self.incarnation &&
      other !== undefined &&
      !moved(self, other) &&
      Buffer.compare(message.meta, self.meta) === 0 &&
      Buffer.compare(message.vsn, self.vsn) === 0;
    return same ? [] : this.#refute(message.incarnation);
  }

  /** A peer declared the local node dead. Even if our incarnation disproves that, the peer has dropped our state. */
  #takenForDead(accused: number): Action[] {
    const self = this.#members.get(this.#options.name);
    if (self && accused < self.incarnation) return [{ kind: "accused", dead: true }];
    return this.#absurd(accused, self) ? [{ kind: "ignored", reason: "badIncarnation" }] : this.#refute(accused, true);
  }

  /** Announces that the local node is alive, with an incarnation above that of the accusation. */
  #refute(accused: number, dead = false): Action[] {
    const self = this.#members.get(this.#options.name);
    if (!self) return [];
    const member: KnownMember = { ...self, incarnation: Math.max(self.incarnation, accused) + 1 };
    this.#members.set(member.name, member);
    return [
      { kind: "accused", dead },
      { kind: "broadcast", message: aliveOf(member) },
    ];
  }

  #newSuspicion(from: string, now: number): Suspicion {
    const { suspicionMult, suspicionMaxMult, suspicionUnitMs } = this.#options;
    const nodes = this.#members.size;
    const wanted = nodes - 2 < suspicionMult - 2 ? 0 : suspicionMult - 2;
    const min = suspicionTimeout(suspicionMult, nodes, suspicionUnitMs);
    return new Suspicion(from, wanted, min, suspicionMaxMult * min, now);
  }

  /** Whether an incarnation is implausibly high. Accepting it could leave no higher number with which to refute it. */
  #absurd(incarnation: number, known: KnownMember | undefined): boolean {
    return incarnation > (known?.incarnation ?? 0x7fffffff - MAX_INCARNATION_JUMP) + MAX_INCARNATION_JUMP;
  }
}

/** Returns true for alive and suspect members. */
export function isLiveMember(member: KnownMember): boolean {
  return member.state === "alive" || member.state === "suspect";
}

/** A member as an alive message. */
function aliveOf(member: KnownMember): Alive {
  const { name: node, incarnation, addr, port, meta, vsn } = member;
  return { kind: "alive", node, incarnation, addr, port, meta, vsn };
}

function memberOf(message: Alive, state: NodeLiveness, now: number): KnownMember | undefined {
  const address = addressText(message.addr);
  if (address === undefined || message.port === 0 || message.node === "") return undefined;
  // Copy the bytes: a view would retain the whole packet or push/pull buffer.
  return {
    name: message.node,
    address,
    addr: Uint8Array.from(message.addr),
    port: message.port,
    meta: Uint8Array.from(message.meta),
    vsn: Uint8Array.from(message.vsn),
    incarnation: message.incarnation,
    state,
    changedAt: now,
  };
}

function moved(a: KnownMember, b: KnownMember): boolean {
  return a.address !== b.address || a.port !== b.port;
}

/** The minimum and maximum protocol versions must be present and ordered. */
function validVersion(vsn: Uint8Array): boolean {
  const [min, max] = vsn;
  return min !== undefined && max !== undefined && min > 0 && max > 0 && min <= max;
}
