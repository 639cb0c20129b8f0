/**
 * Health probes of the other managers. Each connection is reused until a probe fails, since a TLS handshake costs more
 * than a probe.
 */

/** Two probes in a row must fail before a manager counts as unreachable. */
const FAILURES = 2;

export interface ProbeLink {
  /** Throws if the manager is not serving. */
  check(): Promise<unknown>;
  close(): void;
}

interface Probed {
  readonly addr: string;
  link: ProbeLink | undefined;
  failures: number;
}

export class Probes {
  readonly #connect: (addr: string) => ProbeLink;
  readonly #probed = new Map<string, Probed>();

  constructor(connect: (addr: string) => ProbeLink) {
    this.#connect = connect;
  }

  isReachable(nodeId: string): boolean {
    return (this.#probed.get(nodeId)?.failures ?? 0) < FAILURES;
  }

  /** Probes these managers (addresses by node id) and drops all others. */
  async round(managers: ReadonlyMap<string, string>): Promise<void> {
    for (const [nodeId, { addr, link }] of this.#probed) {
      if (managers.get(nodeId) === addr) continue;
      link?.close();
      this.#probed.delete(nodeId);
    }
    await Promise.all([...managers].map(([nodeId, addr]) => this.#probe(nodeId, addr)));
  }

  async #probe(nodeId: string, addr: string): Promise<void> {
    const probed = this.#probed.get(nodeId) ?? { addr, link: undefined, failures: 0 };
    this.#probed.set(nodeId, probed);
    try {
      probed.link ??= this.#connect(addr);
      await probed.link.check();
      probed.failures = 0;
    } catch {
      probed.failures++;
      // Drop the connection, so that the next probe dials without backoff and with the current certificates.
      probed.link?.close();
      probed.link = undefined;
    }
  }

  close(): void {
    for (const { link } of this.#probed.values()) link?.close();
    this.#probed.clear();
  }
}
