/** A follower's connection to the leader. */
import { type Channel, GrpcError, status } from "../../../../base/grpc/grpc.ts";
import type { Reader } from "../../../store/memory.ts";
import type { LeaderState } from "./leader-watch.ts";

const CONNECT_MS = 500;

/** The leader's "ip:port"; undefined if this manager is the leader or there is none. */
export function leaderAddr({ leader, self }: LeaderState, view: Reader): string | undefined {
  if (leader === 0n || leader === self) return undefined;
  return view.all("node").find(({ managerStatus }) => managerStatus?.raftId === leader)?.managerStatus?.addr;
}

interface Link {
  readonly channel: Channel;
  /** Aborted when that manager loses leadership or the connection is replaced. */
  readonly gone: AbortSignal;
}

export class LeaderLink {
  readonly #addr: () => string | undefined;
  readonly #connect: (addr: string) => Channel;
  #current: { readonly addr: string; readonly link: Link; readonly over: AbortController } | undefined;

  constructor(addr: () => string | undefined, connect: (addr: string) => Channel) {
    this.#addr = addr;
    this.#connect = connect;
  }

  /** A connection to the leader, which may be unreachable. Undefined if this manager is the leader or there is none. */
  get(): Link | undefined {
    const addr = this.#addr();
    if (addr === undefined) return undefined;
    if (this.#current?.addr === addr) return this.#current.link;
    this.forget("another manager leads");
    const over = new AbortController();
    const link = { channel: this.#connect(addr), gone: over.signal };
    this.#current = { addr, link, over };
    return link;
  }

  /**
   * Like `get`, but only if the leader is reachable. An unreachable one is replaced soon, so callers wait instead of
   * failing.
   */
  async reachable(): Promise<Link | undefined> {
    const link = this.get();
    return link && (await link.channel.ready(CONNECT_MS)) && !link.gone.aborted ? link : undefined;
  }

  /** Call when the leader may have changed. Aborts the calls to the previous one. */
  follow(): void {
    if (this.#current && this.#addr() !== this.#current.addr) this.forget("another manager leads");
  }

  forget(why: string): void {
    const last = this.#current;
    this.#current = undefined;
    last?.over.abort(new GrpcError(status.UNAVAILABLE, why));
    last?.link.channel.close();
  }
}
