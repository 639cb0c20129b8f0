/**
 * Distributes the hosts' WireGuard public keys (`--opt encrypted=wireguard`). Each node reports its key in its
 * description over mutual TLS, and the managers send all keys to all nodes. A removed node drops out of the list.
 */
import { isDeepStrictEqual } from "node:util";
import { create } from "@bufbuild/protobuf";
import { type WireguardHosts, WireguardHostsSchema } from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { Network, Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { parseIp } from "../../../base/net/address.ts";
import { formatHostPort } from "../../../base/net/host-port.ts";
import type { Reader } from "../../store/memory.ts";
import type { StoreChange } from "../../store/store.ts";
import { encryptionOf } from "./encryption.ts";

/** The plugin whose name holds a node's public key and endpoint: "KEY@192.0.2.1:51872". */
const PLUGIN_TYPE = "WireGuard";
const KEY_BYTES = 32;

interface AdvertisedKey {
  readonly publicKey: string;
  readonly address: string;
  readonly port: number;
}

export const wireguardPlugin = ({ publicKey, address, port }: AdvertisedKey): { type: string; name: string } => ({
  type: PLUGIN_TYPE,
  name: `${publicKey}@${formatHostPort({ host: address, port })}`,
});

export function keyOf(node: Node | undefined): AdvertisedKey | undefined {
  const previous = node?.description?.engine?.plugins.find(({ type }) => type === PLUGIN_TYPE)?.name ?? "";
  const [, publicKey = "", bracketed, plain, port] =
    /^([\w+/]{43}=)@(?:\[([^\]]+)\]|([\d.]+)):(\d{1,5})$/.exec(previous) ?? [];
  const address = bracketed ?? plain ?? "";
  const fits = Buffer.from(publicKey, "base64").length === KEY_BYTES && parseIp(address) && Number(port) < 65536;
  return fits ? { publicKey, address, port: Number(port) } : undefined;
}

const isWireguard = (network: Network | undefined): boolean => encryptionOf(network?.spec) === "wireguard";

/** Whether this change may alter the result of `wireguardHosts`. `previous` is its last result. */
export function concernsWireguard(change: StoreChange, previous: WireguardHosts): boolean {
  if (change.kind === "network") return isWireguard(change.object);
  if (change.kind !== "node") return false;
  const { action, object, old } = change;
  const isOtherKey = action !== "update" || !isDeepStrictEqual(keyOf(old), keyOf(object));
  if (isOtherKey) return true;
  return (
    previous.hosts.length > 0 &&
    (old?.status?.state !== object.status?.state || old?.status?.addr !== object.status?.addr)
  );
}

/**
 * All hosts' keys, if any network needs them. A host that rejoined may appear twice, and no node may take over
 * another's key or address, so nodes that are up take precedence, then the oldest.
 */
export function wireguardHosts(store: Reader): WireguardHosts {
  const needed = store.all("network").some(isWireguard);
  if (!needed) return create(WireguardHostsSchema);
  const isUp = ({ status }: Node) => status?.state === NodeStatus_State.READY;
  const since = ({ meta }: Node) => Number(meta?.createdAt?.seconds ?? 0);
  const taken = new Set<string>();
  const hosts = store
    .all("node")
    .flatMap((node) => {
      const key = keyOf(node);
      return key ? [{ node, key }] : [];
    })
    .sort((a, b) => Number(isUp(b.node)) - Number(isUp(a.node)) || since(a.node) - since(b.node))
    .flatMap(({ node, key: { publicKey, address, port } }) => {
      if (taken.has(publicKey) || taken.has(address)) return [];
      taken.add(publicKey).add(address);
      return { nodeId: node.id, publicKey, address, port, seen: node.status?.addr ?? "" };
    })
    .sort((a, b) => (a.nodeId < b.nodeId ? -1 : 1));
  return create(WireguardHostsSchema, { hosts });
}
