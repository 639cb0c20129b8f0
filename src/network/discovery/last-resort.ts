/**
 * Keeps the endpoints of an unresponsive node in use when there is no alternative. Endpoints of a suspected or dead
 * node are removed from DNS and the load balancers. If nothing replaces them, that would turn a stalled daemon into an
 * outage, so they stay in use as long as their host's kernel responds. A container's own names stay as long as the
 * route to it, so that they resolve as soon as a lost link returns.
 */

import { memoizeLast } from "../../base/collections/memo.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { Participant } from "./records.ts";

const PROBE_INTERVAL_MS = 1_000;

export interface LastResortOptions {
  readonly clock: Clock;
  readonly probe: (address: string) => Promise<boolean>;
  /** Called when a host of this network stops responding, or responds again. */
  readonly changed: (networkId: string) => void;
}

/**
 * The keys by which clients reach a task, other than its own names. The managers may have reassigned a port or VIP to
 * another service.
 */
function serviceKeys({ service }: Participant): string[] {
  if (!service) return [];
  const ports = service.ingressPorts.map(({ protocol, publishedPort }) => `${protocol}/${publishedPort}`);
  return [service.id, service.name, service.vip, ...ports].filter(Boolean);
}

const namesOnly = memoizeLast(
  (participant: Participant, ...aliases: string[]): Participant => ({ ...participant, service: undefined, aliases }),
);

interface Doubts {
  readonly hosts: ReadonlySet<string>;
  /**
   * The doubtful endpoints whose service has had a healthy backend. They stay out of the service even if that backend
   * goes away, because the managers may have replaced them.
   */
  readonly displaced: ReadonlySet<string>;
}

export class LastResort {
  readonly #options: LastResortOptions;
  readonly #networks = new Map<string, Doubts>();
  /** The hosts that are being probed. A host counts as responding until a probe fails. */
  readonly #hosts = new Map<string, { responds: boolean; cancel?: () => void }>();

  constructor(options: LastResortOptions) {
    this.#options = options;
  }

  /**
   * Returns the `doubtful` participants (those of suspected or dead nodes) that stay in use. One whose service has had
   * a `healthy` backend, or whose host does not respond, leaves the service. It keeps only the names that no healthy
   * participant has.
   */
  select(networkId: string, doubtful: readonly Participant[], healthy: () => readonly Participant[]): Participant[] {
    if (doubtful.length === 0) {
      this.forget(networkId);
      return [];
    }
    const others = healthy();
    const serving = others.filter(({ draining }) => !draining);
    const served = new Set(serving.flatMap(serviceKeys));
    const names = new Set(serving.flatMap(({ aliases }) => aliases));
    const addresses = new Set(others.map(({ address }) => address));
    const before = this.#networks.get(networkId)?.displaced;
    const isDisplaced = (participant: Participant) =>
      before?.has(participant.endpointId) || serviceKeys(participant).some((key) => served.has(key));
    const displaced = new Set(doubtful.filter(isDisplaced).map(({ endpointId }) => endpointId));
    this.#networks.set(networkId, { hosts: new Set(doubtful.map(({ hostAddress }) => hostAddress)), displaced });
    this.#followHosts();
    return doubtful
      .filter(({ address }) => !addresses.has(address))
      .map((participant) =>
        participant.service &&
        !displaced.has(participant.endpointId) &&
        this.#hosts.get(participant.hostAddress)?.responds
          ? participant
          : namesOnly(participant, ...participant.aliases.filter((alias) => !names.has(alias))),
      );
  }

  forget(networkId: string): void {
    if (this.#networks.delete(networkId)) this.#followHosts();
  }

  clear(): void {
    this.#networks.clear();
    this.#followHosts();
  }

  #followHosts(): void {
    const wanted = new Set([...this.#networks.values()].flatMap(({ hosts }) => [...hosts]));
    for (const [address, { cancel }] of this.#hosts) {
      if (wanted.has(address)) continue;
      cancel?.();
      this.#hosts.delete(address);
    }
    for (const address of wanted) {
      if (this.#hosts.has(address)) continue;
      this.#hosts.set(address, { responds: true });
      void this.#probe(address);
    }
  }

  async #probe(address: string): Promise<void> {
    const { clock, probe, changed } = this.#options;
    const host = this.#hosts.get(address);
    const responds = await probe(address);
    if (!host || this.#hosts.get(address) !== host) return;
    host.cancel = clock.after(PROBE_INTERVAL_MS, () => void this.#probe(address));
    if (host.responds === responds) return;
    host.responds = responds;
    for (const [networkId, { hosts }] of this.#networks) if (hosts.has(address)) changed(networkId);
  }
}
