/** Computes the updates that bring one resolver process to the desired state. Pure; it compares by object identity. */
import { changesBetween } from "../../../base/collections/list.ts";
import type { StackTable } from "../../../base/net/stack-names.ts";
import type { DnsParticipant } from "../records.ts";
import type { ResolverSockets } from "../resolver/types.ts";
import type { NetworkChange, ResolverUpdate, SandboxConfig } from "./protocol.ts";

export interface ServedSandbox {
  readonly config: SandboxConfig;
  readonly sockets: ResolverSockets;
  readonly namespace: number;
}

export interface ServedNetwork {
  readonly name: string;
  readonly participants: readonly DnsParticipant[];
}

export interface DesiredDns {
  readonly sandboxes: ReadonlyMap<string, ServedSandbox>;
  readonly networks: ReadonlyMap<string, ServedNetwork>;
  readonly stacks: StackTable;
  readonly servicePorts: NonNullable<ResolverUpdate["servicePorts"]>;
  readonly confirmed: readonly string[];
}

const keys = new WeakMap<DnsParticipant, number>();
let lastKey = 0;

function keyOf(participant: DnsParticipant): number {
  const key = keys.get(participant) ?? ++lastKey;
  keys.set(participant, key);
  return key;
}

function onlyDns(participant: DnsParticipant): DnsParticipant {
  const { endpointId, name, aliases, address, address6, vip6, service, draining, owner, local } = participant;
  return {
    endpointId,
    name,
    aliases,
    address,
    address6,
    draining,
    owner,
    local,
    ...(vip6 !== undefined && { vip6 }),
    ...(participant.starting && { starting: true }),
    service: service && { id: service.id, name: service.name, vip: service.vip, aliases: service.aliases },
  };
}

function changedStacks(before: StackTable | undefined, after: StackTable): NonNullable<ResolverUpdate["stacks"]> {
  if (before === after) return [];
  const names = [...new Set([...(before?.keys() ?? []), ...after.keys()])];
  return names.filter((name) => before?.get(name) !== after.get(name)).map((name) => [name, after.get(name) ?? []]);
}

export class UpdateFeed {
  #sent: DesiredDns | undefined;

  /**
   * Returns the next update and the descriptors to send with it, or undefined if nothing changed since the previous
   * call.
   */
  next(desired: DesiredDns): { update: ResolverUpdate; descriptors: number[] } | undefined {
    const sent = this.#sent;
    this.#sent = { ...desired, sandboxes: new Map(desired.sandboxes), networks: new Map(desired.networks) };
    const networks: NetworkChange[] = [];
    for (const [id, { name, participants }] of desired.networks) {
      const before = sent?.networks.get(id);
      const { gone, came } = changesBetween(before?.participants ?? [], participants);
      if (before && gone.length + came.length === 0) continue;
      networks.push({
        id,
        name,
        gone: gone.map(keyOf),
        came: came.map((participant) => [keyOf(participant), onlyDns(participant)]),
      });
    }
    const opened: SandboxConfig[] = [];
    const changed: SandboxConfig[] = [];
    const descriptors: number[] = [];
    for (const [id, { config, sockets, namespace }] of desired.sandboxes) {
      const before = sent?.sandboxes.get(id);
      if (before?.sockets !== sockets) {
        opened.push(config);
        descriptors.push(sockets.udp, sockets.tcp, namespace);
      } else if (before.config !== config) changed.push(config);
    }
    const lists = {
      networks,
      opened,
      changed,
      removedNetworks: [...(sent?.networks.keys() ?? [])].filter((id) => !desired.networks.has(id)),
      closed: [...(sent?.sandboxes.keys() ?? [])].filter((id) => !desired.sandboxes.has(id)),
    };
    const stacks = changedStacks(sent?.stacks, desired.stacks);
    const replaced = {
      ...(stacks.length > 0 && { stacks }),
      ...(sent?.servicePorts !== desired.servicePorts && { servicePorts: desired.servicePorts }),
      ...(sent?.confirmed !== desired.confirmed && { confirmed: desired.confirmed }),
    };
    const isEmpty = Object.keys(replaced).length === 0 && Object.values(lists).every(({ length }) => length === 0);
    return isEmpty ? undefined : { update: { kind: "update", ...lists, ...replaced }, descriptors };
  }
}
