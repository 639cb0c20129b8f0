/**
 * The WireGuard hosts that all sessions receive. While the swarm has a node behind NAT, the list also names the
 * managers, which forward for it, and the endpoint from which the leader gets its packets.
 */
import { create, equals } from "@bufbuild/protobuf";
import { type WireguardHosts, WireguardHostsSchema } from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import type { Clock } from "../../../../base/time/clock.ts";
import { gossipAddressOf, isBehindNat, lanAddressOf } from "../../../status/nat.ts";
import type { Reader } from "../../../store/memory.ts";
import type { StoreChange } from "../../../store/store.ts";
import type { Executor } from "../../../types.ts";
import { concernsWireguard, wireguardHosts } from "../../deciding/overlay/wireguard.ts";

/** How often the endpoints are read. The kernel reports no change of them. */
const ENDPOINT_POLL_MS = 2_000;

type NatEndpoints = ReturnType<NonNullable<Executor["natEndpoints"]>>;

function listOf(view: Reader, endpoints: () => NatEndpoints): WireguardHosts {
  const list = wireguardHosts(view);
  if (!view.all("node").some(isBehindNat)) return list;
  const seenAt = endpoints();
  const hosts = list.hosts.map((host) => {
    const node = view.get("node", host.nodeId);
    const lanAddress = node && lanAddressOf(node);
    const { address: seen = "", port: seenPort = 0 } = seenAt.get(host.publicKey) ?? {};
    if (lanAddress) return { ...host, lanAddress, seen, seenPort };
    return { ...host, gossipAddress: (node && gossipAddressOf(node)) ?? "", isManager: Boolean(node?.managerStatus) };
  });
  return create(WireguardHostsSchema, { hosts });
}

const natFactsOf = (node: Node | undefined): string =>
  node ? [lanAddressOf(node), gossipAddressOf(node), Boolean(node.managerStatus)].join() : "";

const concernsNat = (change: StoreChange): boolean =>
  change.kind === "node" && natFactsOf(change.old) !== natFactsOf(change.object);

export interface WireguardListOptions {
  readonly view: Reader;
  readonly clock: Clock;
  readonly natEndpoints?: Executor["natEndpoints"] | undefined;
  readonly onChange: () => void;
}

export class WireguardList {
  readonly #options: WireguardListOptions;
  #list: WireguardHosts | undefined;
  #cancelPoll: (() => void) | undefined;

  constructor(options: WireguardListOptions) {
    this.#options = options;
  }

  /** It stays the same object until it changes. */
  get current(): WireguardHosts {
    this.#list ??= this.#read();
    return this.#list;
  }

  follow(changes: readonly StoreChange[]): void {
    const list = this.#list;
    if (list && changes.some((change) => concernsWireguard(change, list) || concernsNat(change))) this.#refresh();
  }

  close(): void {
    this.#cancelPoll?.();
  }

  #refresh(): void {
    const list = this.#read();
    if (this.#list && equals(WireguardHostsSchema, this.#list, list)) return;
    this.#list = list;
    this.#options.onChange();
  }

  #read(): WireguardHosts {
    const { view, clock, natEndpoints } = this.#options;
    const list = listOf(view, natEndpoints ?? (() => new Map()));
    this.#cancelPoll?.();
    const hasNat = list.hosts.some(({ lanAddress }) => lanAddress !== "");
    this.#cancelPoll = hasNat ? clock.after(ENDPOINT_POLL_MS, () => this.#refresh()) : undefined;
    return list;
  }
}
