/**
 * Which nodes can be on an encrypted overlay network. Nodes of ours tell what their kernel can do. Docker's do not: they are
 * taken to have ESP, but for those that would join the network and reach nobody: on Windows, and before a release that encrypts
 * on another data path port than the usual one (moby 45635).
 */
import type { Network, Node } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../store/memory.ts";
import { driverName } from "../allocator/drivers.ts";
import { isSkeinNode } from "../control/roles.ts";
import { releaseOf, shown } from "./overlay-support.ts";

/** The plugins by which an engine of ours tells how it can encrypt. */
const PLUGIN_TYPE = "Encryption";

export type RequiredEncryption = "esp" | "wireguard";
export const words: Readonly<Record<RequiredEncryption, string>> = { esp: "ESP with AES-GCM", wireguard: "WireGuard" };

/** How a network is encrypted; undefined for those that are not. By presence of the option, as with Docker. */
export function encryptionOf(spec: Network["spec"]): RequiredEncryption | undefined {
  const options = spec?.driverConfig?.options ?? {};
  if (driverName(spec) !== "overlay" || !Object.hasOwn(options, "encrypted")) return undefined;
  return options.encrypted?.toLowerCase() === "wireguard" ? "wireguard" : "esp";
}

export function canEncrypt(node: Node, how: RequiredEncryption): boolean {
  if (node.description?.platform?.os.toLowerCase() === "windows") return false;
  if (!isSkeinNode(node)) return how === "esp" && (isUsualPort(node) || encryptsOnAnyPort(node));
  return node.description?.engine?.plugins.some(({ type, name }) => type === PLUGIN_TYPE && name === how) ?? false;
}

const isUsualPort = ({ VXLANUDPPort }: Node): boolean => VXLANUDPPort === 0 || VXLANUDPPort === 4789;

/** Since 23.0.7 and 24.0.3. An engine that tells no release is taken for a new one. */
function encryptsOnAnyPort(node: Node): boolean {
  const release = releaseOf(node);
  if (!release) return true;
  const [major, minor, patch] = release;
  const first = { 23: 7, 24: 3 }[major];
  return first === undefined || minor > 0 ? major > 24 : patch >= first;
}

/** Whether no node that is known can be on such a network. */
export function noCapableNode(how: RequiredEncryption, store: Reader): boolean {
  const nodes = store.all("node").filter(({ description }) => description);
  return nodes.length > 0 && !nodes.some((node) => canEncrypt(node, how));
}

/** For people: the nodes that get no task on encrypted networks, where there are such networks. */
export function skippedNodes(networks: readonly Network[], nodes: readonly Node[]): string | undefined {
  const ways = new Set(networks.flatMap(({ spec }) => encryptionOf(spec) ?? []));
  const sentences = [...ways].sort().flatMap((how) => {
    const lacking = nodes.filter((node) => node.description && !canEncrypt(node, how));
    if (lacking.length === 0) return [];
    const names = shown(lacking.map(({ description, id }) => description?.hostname || id));
    const which = how === "esp" ? "encrypted networks" : "networks encrypted by WireGuard";
    return `tasks on ${which} do not run on nodes without ${words[how]}: ${names}`;
  });
  return sentences.length > 0 ? sentences.join("; ") : undefined;
}
