/**
 * Whether another manager's etcd works. Its health check for the service "Store" fails with FAILED_PRECONDITION and the
 * cause when its etcd has a fault, and with UNAVAILABLE when its etcd knows no leader.
 */
import { Health } from "#proto/docker/swarmkit/health_pb.js";
import { type Channel, grpcCodeOf, grpcMessageOf, status } from "../../../../base/grpc/grpc.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { responsiveLimit } from "../../../../base/time/responsive-time.ts";
import type { ProbeLink } from "./probes.ts";

export const STORE_SERVICE = "Store";
/** This check fails with FAILED_PRECONDITION from the moment that a restart of etcd is planned until it is over. */
export const STORE_RESTART_SERVICE = "StoreRestart";
const PROBE_MS = 2_000;
const POLL_MS = 3_000;

/** Creates a probe of another manager. `service` is one of the above, or "" to check only its port. */
export function healthProbe(channel: Channel, service: string, clock: Clock): ProbeLink {
  const health = channel.client(Health);
  const ask = async () => {
    using limit = responsiveLimit(clock, PROBE_MS);
    return await health.check({ service }, { signal: limit.signal });
  };
  return { check: ask, close: () => channel.close() };
}

export type Probe = (addr: string, service: string) => ProbeLink;

/** Runs one check, and closes the connection. */
export async function probeOnce(link: ProbeLink): Promise<void> {
  try {
    await link.check();
  } finally {
    link.close();
  }
}

/** Whether the manager says that its etcd is restarting. One that does not respond says no such thing. */
export const isStoreRestarting = (probe: Probe, addr: string): Promise<boolean> =>
  probeOnce(probe(addr, STORE_RESTART_SERVICE)).then(
    () => false,
    (error) => grpcCodeOf(error) === status.FAILED_PRECONDITION,
  );

export interface PeerFaultsOptions {
  /** The managers that are unreachable, or all others while there is no leader. */
  readonly suspects: () => { readonly name: string; readonly addr: string }[];
  readonly probe: (addr: string) => ProbeLink;
  readonly clock: Clock;
}

/**
 * The other managers' faults, for `docker info`. They are polled and not stored, because they matter most without a
 * quorum.
 */
export class PeerFaults {
  readonly #options: PeerFaultsOptions;
  readonly close: () => void;
  #faults = new Map<string, string | undefined>();

  constructor(options: PeerFaultsOptions) {
    this.#options = options;
    this.close = options.clock.every(POLL_MS, () => this.#poll());
  }

  get messages(): string[] {
    return this.#options.suspects().flatMap(({ addr, name }) => {
      const fault = this.#faults.get(addr);
      return fault === undefined ? [] : [`manager ${name} (${addr}) is unreachable: ${fault}`];
    });
  }

  #poll(): void {
    const { probe, suspects } = this.#options;
    const faults = new Map(suspects().map(({ addr }) => [addr, this.#faults.get(addr)]));
    this.#faults = faults;
    for (const addr of faults.keys()) {
      const check = async () => await probeOnce(probe(addr));
      check().then(
        () => faults.set(addr, undefined),
        (error) =>
          faults.set(addr, grpcCodeOf(error) === status.FAILED_PRECONDITION ? grpcMessageOf(error) : undefined),
      );
    }
  }
}
