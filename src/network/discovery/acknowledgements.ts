/**
 * Confirms that other nodes have applied an endpoint change. Every load balancer and DNS server should know a task
 * before its first request, and should stop using it before it is stopped. Gossip alone gives no such confirmation.
 *
 * A request names an endpoint and the expected state ("serving" or "withdrawn"). A node responds as soon as its kernel
 * tables reflect that state. Requests and responses are single packets, retried until the response or the timeout.
 * Docker nodes do not support this protocol and get a fixed delay instead.
 */
import * as z from "zod";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { Histogram } from "../../base/collections/histogram.ts";
import type { Logger } from "../../base/log.ts";
import type { Gossip } from "../../gossip/types.ts";

export type BackendState = "serving" | "withdrawn";

const message = z.union([
  z.object({
    ask: z.object({
      id: z.number(),
      network: z.string(),
      endpoint: z.string(),
      wanted: z.enum(["serving", "withdrawn"]),
    }),
  }),
  z.object({ yes: z.number() }),
]);
type AckRequest = Extract<z.infer<typeof message>, { ask: unknown }>["ask"];

/** The longest wait for a node. Gossip will soon suspect one that is unresponsive for longer. */
const TIMEOUT_MS = 2_000;
/** The empirical time that Docker nodes need to receive and apply a change. */
const dockerMs = { serving: 500, withdrawn: 1_000 } as const;
const RETRY_INTERVAL_MS = 100;
/** The limit on incoming requests that wait for the tables to change. */
const MAX_WAITING = 1_000;

export interface AcknowledgementsOptions {
  readonly clock: Clock;
  readonly log: Logger;
  readonly gossip: () => Gossip | undefined;
  /** Whether the node with this gossip name is a Skein node. */
  readonly isOurs: (peer: string) => boolean;
  /** Returns the state of a remote endpoint in the local kernel tables, or undefined before their first load. */
  readonly standing: (networkId: string, endpointId: string) => BackendState | undefined;
}

export class Acknowledgements {
  readonly #options: AcknowledgementsOptions;
  readonly #suspects = new Set<string>();
  readonly #asked = new Map<number, { silent: Set<string>; change: PromiseWithResolvers<void> }>();
  readonly #waiting = new Map<string, { ask: AckRequest; peer: string; until: number }>();
  #gossip: Gossip | undefined;
  #id = 0;
  /** Metrics: `took` is the time until other nodes confirmed a change, and `late` counts the nodes that timed out. */
  readonly took = new Histogram();
  late = 0;

  constructor(options: AcknowledgementsOptions) {
    this.#options = options;
  }

  /** Subscribes to the current gossip instance. Call whenever gossip may have started or stopped. */
  attach(): void {
    const gossip = this.#options.gossip();
    if (gossip === this.#gossip) return;
    this.#gossip = gossip;
    this.#suspects.clear();
    this.#waiting.clear();
    gossip?.onMessage((payload, peer) => this.#heard(payload, peer));
    gossip?.onNode(({ kind, name }) => {
      if (kind === "suspect") this.#suspects.add(name);
      else this.#suspects.delete(name);
    });
  }

  /** Call after a network's tables were loaded. Responds to the requests that waited for that. */
  applied(networkId: string): void {
    this.attach();
    for (const [key, { ask, peer, until }] of this.#waiting) {
      if (until < this.#options.clock.steady()) this.#waiting.delete(key);
      else if (ask.network === networkId && this.#answer(ask, peer)) this.#waiting.delete(key);
    }
  }

  /**
   * Resolves when every node on the network has applied this endpoint's state, or on timeout. Returns the names of the
   * Skein nodes that did not respond. Suspected nodes are not awaited. `isGone` reports that the endpoint was removed
   * and will never be confirmed as serving.
   */
  async acknowledged(
    networkId: string,
    endpointId: string,
    wanted: BackendState,
    signal?: AbortSignal,
    isGone: () => boolean = () => false,
  ): Promise<string[]> {
    this.attach();
    const { clock, isOurs } = this.#options;
    const gossip = this.#gossip;
    if (!gossip) return [];
    const others = () =>
      gossip
        .peers(networkId)
        .map(({ name }) => name)
        .filter((name) => name !== gossip.name && !this.#suspects.has(name));
    const began = clock.steady();
    const present = others();
    const strangersUntil = present.every(isOurs) ? began : began + dockerMs[wanted];
    const id = ++this.#id;
    const question = { silent: new Set(present.filter(isOurs)), change: Promise.withResolvers<void>() };
    this.#asked.set(id, question);
    try {
      while (!isGone()) {
        const now = clock.steady();
        const here = new Set(others());
        for (const name of question.silent) if (!here.has(name)) question.silent.delete(name);
        const until = question.silent.size > 0 ? began + TIMEOUT_MS : strangersUntil;
        if (until <= now) {
          if (present.length > 0) this.took.add((now - began) / 1000);
          this.late += question.silent.size;
          return [...question.silent];
        }
        for (const name of question.silent)
          this.#send(name, { ask: { id, network: networkId, endpoint: endpointId, wanted } });
        const woken = new AbortController();
        const pause = sleep(
          clock,
          Math.min(RETRY_INTERVAL_MS, until - now),
          signal ? AbortSignal.any([signal, woken.signal]) : woken.signal,
        );
        await Promise.race([pause.catch(() => {}), question.change.promise]);
        woken.abort();
        signal?.throwIfAborted();
        question.change = Promise.withResolvers();
      }
      return [];
    } finally {
      this.#asked.delete(id);
    }
  }

  #heard(payload: Uint8Array, peer: string): void {
    let parsed: z.infer<typeof message>;
    try {
      parsed = message.parse(JSON.parse(Buffer.from(payload).toString("utf8")));
    } catch (error) {
      this.#options.log.debug("failed to decode an acknowledgement message", { peer, error });
      return;
    }
    if ("yes" in parsed) {
      const question = this.#asked.get(parsed.yes);
      if (!question?.silent.delete(peer)) return;
      if (question.silent.size === 0) question.change.resolve();
      return;
    }
    const { ask } = parsed;
    const key = `${peer} ${ask.id}`;
    if (this.#answer(ask, peer)) this.#waiting.delete(key);
    else if (this.#waiting.size < MAX_WAITING) {
      this.#waiting.set(key, { ask, peer, until: this.#options.clock.steady() + TIMEOUT_MS });
    }
  }

  #answer(ask: AckRequest, peer: string): boolean {
    if (this.#options.standing(ask.network, ask.endpoint) !== ask.wanted) return false;
    this.#send(peer, { yes: ask.id });
    return true;
  }

  #send(peer: string, body: z.infer<typeof message>): void {
    this.#gossip?.send(peer, Buffer.from(JSON.stringify(body)));
  }
}
