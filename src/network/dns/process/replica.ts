/** The resolver process's copy of the DNS records, built from the daemon's updates. Pure. */
import type { StackEntry } from "../../../base/net/stack-names.ts";
import { type DnsParticipant, DnsRecords, type ServicePort } from "../records.ts";
import type { ResolverHello, ResolverUpdate } from "./protocol.ts";

export class RecordReplica {
  readonly #networks = new Map<string, { participants: Map<number, DnsParticipant>; records: DnsRecords }>();
  readonly #stacks = new Map<string, readonly StackEntry[]>();
  #servicePorts = new Map<string, readonly ServicePort[]>();

  apply(update: ResolverUpdate): void {
    if (update.servicePorts) this.#servicePorts = new Map(update.servicePorts);
    for (const [name, entries] of update.stacks ?? []) {
      if (entries.length > 0) this.#stacks.set(name, entries);
      else this.#stacks.delete(name);
    }
    for (const id of update.removedNetworks) this.#networks.delete(id);
    for (const { id, name, gone, came } of update.networks) {
      const network = this.#networks.get(id) ?? {
        participants: new Map<number, DnsParticipant>(),
        records: new DnsRecords({ name, ingress: false }, (service) => this.#servicePorts.get(service) ?? []),
      };
      this.#networks.set(id, network);
      for (const key of gone) network.participants.delete(key);
      for (const [key, participant] of came) network.participants.set(key, participant);
      network.records.follow([...network.participants.values()]);
    }
  }

  readonly recordsOf = (networkId: string): DnsRecords | undefined => this.#networks.get(networkId)?.records;

  readonly entriesOf = (stack: string): readonly StackEntry[] | undefined => this.#stacks.get(stack);

  remote(): ResolverHello["remote"] {
    return [...this.#networks].map(([id, { participants }]) => [
      id,
      [...participants.values()].filter(({ local }) => !local),
    ]);
  }
}
