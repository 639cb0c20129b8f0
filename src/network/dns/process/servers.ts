/** The DNS servers of all sandboxes, in the resolver process. */
import { existsSync, fstatSync, readFileSync } from "node:fs";
import { errnoOf, messageOf } from "../../../base/errors.ts";
import type { Logger } from "../../../base/log.ts";
import * as libc from "../../../kernel/libc.ts";
import { adoptNetNs } from "../../../kernel/netns.ts";
import type { NetNs } from "../../../kernel/types.ts";
import type { ResolverPorts } from "../../state.ts";
import { nameView } from "../records.ts";
import { closeSockets, noStats, startResolver, sumResolverStats } from "../resolver/resolver.ts";
import type { Resolver, ResolverSockets, ResolverStats } from "../resolver/types.ts";
import type { NameFilter } from "./name-filter.ts";
import type { ResolverUpdate, SandboxConfig } from "./protocol.ts";
import { RecordReplica } from "./replica.ts";

interface Served {
  config: SandboxConfig;
  readonly sockets: ResolverSockets;
  readonly ns: NetNs;
  readonly resolver: Resolver;
}

export class Servers {
  replica = new RecordReplica();
  readonly #filter: NameFilter;
  readonly #log: Logger;
  readonly #served = new Map<string, Served>();
  /** The counters of closed servers. */
  #before = noStats;
  #isDraining = false;

  constructor(filter: NameFilter, log: Logger) {
    this.#filter = filter;
    this.#log = log;
  }

  get isDraining(): boolean {
    return this.#isDraining;
  }

  all(): Pick<Served, "config" | "sockets">[] {
    return [...this.#served.values()];
  }

  stats(): ResolverStats {
    return this.#served.values().reduce((sum, { resolver }) => sumResolverStats(sum, resolver.stats()), this.#before);
  }

  /**
   * Applies an update from the daemon. Takes ownership of `descriptors`. No query is read before it returns, so none
   * sees half of an update.
   */
  apply(update: ResolverUpdate, descriptors: readonly number[], isSnapshot: boolean): void {
    if (isSnapshot) this.replica = new RecordReplica();
    this.replica.apply(update);
    if (update.confirmed) this.#filter.confirmed = new Set(update.confirmed);
    const opened = new Set(update.opened.map(({ id }) => id));
    const closed = isSnapshot ? [...this.#served.keys()].filter((id) => !opened.has(id)) : update.closed;
    for (const id of closed) this.#close(id);
    for (const config of update.changed) this.#configure(config);
    for (const [index, config] of update.opened.entries()) {
      const [udp = -1, tcp = -1, namespace = -1] = descriptors.slice(3 * index, 3 * index + 3);
      const running = this.#served.get(config.id);
      if (running && fstatSync(running.sockets.udp).ino !== fstatSync(udp).ino) this.#close(config.id);
      if (this.#served.has(config.id) || this.#isDraining) {
        for (const fd of [udp, tcp, namespace]) libc.close(fd);
        this.#configure(config);
      } else this.#open(config, { udp, tcp, ports: config.ports }, adoptNetNs(namespace));
    }
  }

  #open(config: SandboxConfig, sockets: ResolverSockets, ns: NetNs): void {
    const resolver = startResolver({
      ns,
      sockets,
      view: nameView(
        () => served.config,
        (id) => this.replica.recordsOf(id),
        (stack) => this.replica.entriesOf(stack),
      ),
      upstreams: config.upstreams,
      intercept: (query, upstream) => {
        const { id, rules } = served.config;
        return rules ? this.#filter.forward(id, rules, query, upstream) : upstream();
      },
      log: this.#log.with({ sandbox: config.id.slice(0, 12) }),
      ...(config.ndots > 0 && { ndots: config.ndots }),
    });
    const served: Served = { config, sockets, ns, resolver };
    this.#served.set(config.id, served);
  }

  #configure(config: SandboxConfig): void {
    const served = this.#served.get(config.id);
    if (!served) return;
    served.config = config;
    served.resolver.setUpstreams(config.upstreams);
  }

  #close(id: string): void {
    const served = this.#served.get(id);
    if (!served) return;
    this.#served.delete(id);
    this.#before = { ...sumResolverStats(this.#before, served.resolver.stats()), pending: 0 };
    served.resolver[Symbol.dispose]();
    closeSockets(served.sockets);
    served.ns[Symbol.dispose]();
  }

  /** Stops reading new queries and connections, and resolves when those in progress have finished. */
  async drain(): Promise<void> {
    this.#isDraining = true;
    await Promise.all(this.#served.values().map(({ resolver }) => resolver.drain()));
  }

  /** Stops serving abandoned sandboxes (see `isAbandoned`). Call this only while no daemon is connected. */
  closeAbandoned(): void {
    for (const [id, { config }] of this.#served) {
      try {
        if (isAbandoned(config)) this.#close(id);
      } catch (error) {
        this.#log.debug("failed to read the state of a sandbox", { sandbox: id, error: messageOf(error) });
      }
    }
  }
}

/**
 * Whether a daemon of a version without a resolver process has removed the sandbox, or serves it itself. Such a daemon
 * finds the stored ports taken, and stores others. A missing state file counts only if the namespace is gone too,
 * because the data root may be in the middle of a restore.
 */
function isAbandoned({ ports, pin, stateFile }: SandboxConfig): boolean {
  try {
    const stored = (JSON.parse(readFileSync(stateFile, "utf8")) as { resolver?: ResolverPorts }).resolver;
    return stored !== undefined && (stored.udp !== ports.udp || stored.tcp !== ports.tcp);
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return !existsSync(pin);
    throw error;
  }
}
