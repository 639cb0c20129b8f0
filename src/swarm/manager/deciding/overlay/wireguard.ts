/**
 * Distributes the hosts' WireGuard public keys (`--opt encrypted=wireguard`). Each node reports its key in its
 * description over mutual TLS, and the managers send all keys to all nodes. A removed node drops out of the list.
 */
import { isDeepStrictEqual } from "node:util";
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { type WireguardHosts, WireguardHostsSchema } from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { Network, Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { canonicalIp, parseIp } from "../../../../base/net/address.ts";
import { formatHostPort } from "../../../../base/net/host-port.ts";
import { isBehindNat } from "../../../status/nat.ts";
import type { Reader } from "../../../store/memory.ts";
import type { StoreChange } from "../../../store/store.ts";
import { requiredEncryptionOf } from "./encryption.ts";
import { timestampMs } from "../../common/defaults.ts";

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

export function advertisedKeyOf(node: Node | undefined): AdvertisedKey | undefined {
  const previous = node?.description?.engine?.plugins.find(({ type }) => type === PLUGIN_TYPE)?.name ?? "";
  const [, publicKey = "", bracketed, plain, port] =
    /^([\w+/]{43}=)@(?:\[([^\]]+)\]|([\d.]+)):(\d{1,5})$/.exec(previous) ?? [];
  const address = bracketed ?? plain ?? "";
  const fits = Buffer.from(publicKey, "base64").length === KEY_BYTES && parseIp(address) && Number(port) < 65536;
  return fits ? { publicKey, address, port: Number(port) } : undefined;
}

const isWireguard = (network: Network | undefined): boolean => requiredEncryptionOf(network?.spec) === "wireguard";

/** Whether this change may alter the result of `wireguardHosts`. `previous` is its last result. */
export function concernsWireguard(change: StoreChange, previous: WireguardHosts): boolean {
  if (change.kind === "network") return isWireguard(change.object);
  if (change.kind !== "node") return false;
  const { action, object, old } = change;
  const isOtherKey = action !== "update" || !isDeepStrictEqual(advertisedKeyOf(old), advertisedKeyOf(object));
  if (isOtherKey) return true;
  return (
    previous.hosts.length > 0 &&
    (old?.status?.state !== object.status?.state || old?.status?.addr !== object.status?.addr)
  );
}

/** Records when a node began to advertise its key and its address, which decides between nodes that claim the same. */
export function withWireguardTimes(before: Node, after: Node, wall: number): Node {
  const old = advertisedKeyOf(before);
  const key = advertisedKeyOf(after);
  return {
    ...after,
    ...(key && key.publicKey !== old?.publicKey && { wireguardKeySince: timestampFromMs(wall) }),
    ...(key && key.address !== old?.address && { wireguardAddressSince: timestampFromMs(wall) }),
  };
}

interface KeyClaim extends AdvertisedKey {
  readonly node: Node;
}

/** Keeps one claim for each value: that of a node that is not down, and then the one with the lowest rank. */
function bestClaims(claims: KeyClaim[], value: (claim: KeyClaim) => string, rank: (claim: KeyClaim) => number) {
  const isDown = ({ node }: KeyClaim) => node.status?.state === NodeStatus_State.DOWN;
  const sorted = claims.toSorted((a, b) => Number(isDown(a)) - Number(isDown(b)) || rank(a) - rank(b));
  return [...Map.groupBy(sorted, value).values()].flatMap((rivals) => rivals.slice(0, 1));
}

/**
 * All hosts' keys, if a network or a node behind NAT needs them. A host that rejoined may appear twice, and no node may take over
 * another's key or address. So the earlier claim wins, but an address belongs to the node that connects from it.
 */
export function wireguardHosts(store: Reader): WireguardHosts {
  const needed = store.all("network").some(isWireguard) || store.all("node").some(isBehindNat);
  if (!needed) return create(WireguardHostsSchema);
  const claims = store.all("node").flatMap((node) => {
    const key = advertisedKeyOf(node);
    return key ? { node, ...key } : [];
  });
  const withOwnKey = bestClaims(
    claims,
    // Several spellings decode to the same key.
    ({ publicKey }) => Buffer.from(publicKey, "base64").toString("hex"),
    ({ node }) => timestampMs(node.wireguardKeySince ?? node.meta?.createdAt),
  );
  const hosts = bestClaims(
    withOwnKey,
    ({ address }) => canonicalIp(address) ?? address,
    ({ node, address }) =>
      address === node.status?.addr ? -1 : timestampMs(node.wireguardAddressSince ?? node.meta?.createdAt),
  )
    .map(({ node, ...key }) => ({ nodeId: node.id, ...key, seen: node.status?.addr ?? "" }))
    .sort((a, b) => (a.nodeId < b.nodeId ? -1 : 1));
  return create(WireguardHostsSchema, { hosts });
}
