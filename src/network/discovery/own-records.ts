/**
 * Announces this node's endpoints in the order that Docker nodes expect: join the network, publish the location (peer
 * record), and publish the names (endpoint record) only once the container is active. Teardown is in reverse. A
 * draining task's record is updated as disabled, which removes its names and stops new connections. A peer record is
 * never updated, because Docker nodes treat an update in `overlay_peer_table` as a delete.
 */
import { plainIp } from "../../base/net/address.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { Workload } from "../../base/policy/identity.ts";
import type { Gossip } from "../../gossip/types.ts";
import { hasKernelFeature } from "../../kernel/feature.ts";
import { ingressVethMac } from "../plan/ingress-veth.ts";
import type { Activity, EndpointState } from "../state.ts";
import { encodeEntryNode, MESH_TABLE } from "./mesh-record.ts";
import { CLOSED_TABLE, encodeEndpoint, encodePeer, ENDPOINT_TABLE, PEER_TABLE, STARTING_TABLE } from "./records.ts";

export interface OwnRecordsOptions {
  /**
   * Returns the gossip instance, or undefined while it is not running. Records are then published when the network is
   * joined.
   */
  readonly gossip: () => Gossip | undefined;
  /** This host's data path address. */
  readonly vtep: () => string | undefined;
  /** Whether this node takes part in a network's gossip. */
  readonly isJoined: (networkId: string) => boolean;
  readonly log: Logger;
}

export class OwnRecords {
  readonly #options: OwnRecordsOptions;
  /** The announced records, as "table endpoint". */
  readonly #announced = new Set<string>();

  constructor(options: OwnRecordsOptions) {
    this.#options = options;
  }

  /** Announces an endpoint's location. */
  peer(endpoint: EndpointState, workload?: Workload): void {
    const vtep = this.#options.vtep();
    if (vtep) this.#create(PEER_TABLE, endpoint, encodePeer(endpoint, vtep, workload));
  }

  /**
   * Announces whether network policy restricts the endpoint's callers (closes it). If so, every host on its network
   * guards its bridge ports against forged source addresses.
   */
  closed(endpoint: EndpointState, isClosed: boolean): void {
    if (isClosed) this.#create(CLOSED_TABLE, endpoint, Uint8Array.of(1));
    else if (this.#has(CLOSED_TABLE, endpoint)) this.#delete(CLOSED_TABLE, endpoint);
  }

  /** Announces this endpoint of `ingress_sbox` as the node's entry into the routing mesh. */
  entryNode(endpoint: EndpointState): void {
    const { ipv4, mac } = endpoint;
    const entry = { address: plainIp(ipv4), mac, returns: hasKernelFeature("nftEgress"), leg: ingressVethMac(mac) };
    this.#create(MESH_TABLE, endpoint, encodeEntryNode(entry));
  }

  /**
   * Announces the names of a task that is not healthy yet. The record stays once it is, because gossip could deliver its
   * deletion before the record that overrides it.
   */
  starting(endpoint: EndpointState): void {
    if (this.#options.isJoined(endpoint.networkId))
      this.#create(STARTING_TABLE, endpoint, encodeEndpoint(endpoint, false));
  }

  /** Announces, disables or withdraws an endpoint's names and service. */
  activity(endpoint: EndpointState, activity: Activity): void {
    const { id, networkId } = endpoint;
    const gossip = this.#options.gossip();
    if (endpoint.role !== "user" || !gossip || !this.#options.isJoined(networkId)) return;
    if (activity !== "active" && this.#has(STARTING_TABLE, endpoint)) this.#delete(STARTING_TABLE, endpoint);
    const known = this.#has(ENDPOINT_TABLE, endpoint);
    if (activity === "inactive") {
      if (known) this.#delete(ENDPOINT_TABLE, endpoint);
      return;
    }
    const bytes = encodeEndpoint(endpoint, activity === "draining");
    if (!known) this.#create(ENDPOINT_TABLE, endpoint, bytes);
    else {
      this.#attempt("update", ENDPOINT_TABLE, endpoint, () => gossip.updateEntry(ENDPOINT_TABLE, networkId, id, bytes));
    }
  }

  /** Withdraws all records of an endpoint. */
  withdraw(endpoint: EndpointState): void {
    for (const table of [STARTING_TABLE, ENDPOINT_TABLE, PEER_TABLE, MESH_TABLE, CLOSED_TABLE]) {
      if (this.#has(table, endpoint)) this.#delete(table, endpoint);
    }
  }

  /** Call when gossip stopped, which discards all announcements. */
  clear(): void {
    this.#announced.clear();
  }

  #has(table: string, endpoint: EndpointState): boolean {
    return this.#announced.has(`${table} ${endpoint.id}`);
  }

  #create(table: string, endpoint: EndpointState, bytes: Uint8Array): void {
    const gossip = this.#options.gossip();
    if (!gossip || this.#has(table, endpoint)) return;
    this.#attempt("create", table, endpoint, () => {
      gossip.createEntry(table, endpoint.networkId, endpoint.id, bytes);
      this.#announced.add(`${table} ${endpoint.id}`);
    });
  }

  #delete(table: string, endpoint: EndpointState): void {
    this.#announced.delete(`${table} ${endpoint.id}`);
    const gossip = this.#options.gossip();
    this.#attempt("delete", table, endpoint, () => gossip?.deleteEntry(table, endpoint.networkId, endpoint.id));
  }

  /** Logs a failure instead of throwing: a container without its record is better than no container. */
  #attempt(what: string, table: string, endpoint: EndpointState, fn: () => void): void {
    try {
      fn();
    } catch (error) {
      this.#options.log.warn(`failed to ${what} a gossip record`, {
        table,
        endpoint: endpoint.id,
        error: messageOf(error),
      });
    }
  }
}
