/**
 * Determines which nodes can join an encrypted overlay network. Skein nodes advertise what their kernel supports.
 * Docker's nodes do not, and are assumed to support ESP, except those that would join the network without connectivity:
 * Windows nodes, releases that cannot encrypt on a non-default data path port (moby 45635), and releases that derive
 * other SPIs (moby 51798).
 */
import type { Network, Node } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../../store/memory.ts";
import { driverName } from "../allocator/drivers.ts";
import { isSkeinNode } from "../../common/tasks.ts";
import { releaseOf } from "./overlay-support.ts";
import { shown } from "../../../../base/text.ts";

/** The plugin type with which Skein advertises its encryption methods. */
const PLUGIN_TYPE = "Encryption";

export type RequiredEncryption = "esp" | "wireguard";
export const encryptionNames: Readonly<Record<RequiredEncryption, string>> = {
  esp: "ESP with AES-GCM",
  wireguard: "WireGuard",
};

/** A network's encryption method, or undefined. As in Docker, the presence of the option enables it. */
export function requiredEncryptionOf(spec: Network["spec"]): RequiredEncryption | undefined {
  const options = spec?.driverConfig?.options ?? {};
  if (driverName(spec) !== "overlay" || !Object.hasOwn(options, "encrypted")) return undefined;
  return options.encrypted?.toLowerCase() === "wireguard" ? "wireguard" : "esp";
}

export function canEncrypt(node: Node, how: RequiredEncryption): boolean {
  if (node.description?.platform?.os.toLowerCase() === "windows") return false;
  if (!isSkeinNode(node)) return how === "esp" && !spiFixFor(node) && (isUsualPort(node) || encryptsOnAnyPort(node));
  return node.description?.engine?.plugins.some(({ type, name }) => type === PLUGIN_TYPE && name === how) ?? false;
}

/** The releases of Docker that hash IPv4 addresses as 4 bytes instead of 16, and the first later one that does not. */
const otherSpis: readonly (readonly [affected: RegExp, fixedIn: string])[] = [
  [/^25\.0\.1[34]\b/, "25.0.15"],
  [/^28\.2\.2\b/, "28.3.0"],
  [/^29\.([01]\.\d+|2\.0)\b/, "29.2.1"],
];

/** If this version of Docker cannot exchange encrypted traffic with Skein: the release to upgrade to. */
export const spiFixOf = (version: string): string | undefined =>
  otherSpis.find(([affected]) => affected.test(version))?.[1];

export const spiFixFor = (node: Node): string | undefined =>
  isSkeinNode(node) ? undefined : spiFixOf(node.description?.engine?.engineVersion ?? "");

const isUsualPort = ({ VXLANUDPPort }: Node): boolean => VXLANUDPPort === 0 || VXLANUDPPort === 4789;

/** Fixed in 23.0.7 and 24.0.3. An engine that reports no version is assumed to be recent. */
function encryptsOnAnyPort(node: Node): boolean {
  const release = releaseOf(node);
  if (!release) return true;
  const [major, minor, patch] = release;
  const first = { 23: 7, 24: 3 }[major];
  return first === undefined || minor > 0 ? major > 24 : patch >= first;
}

/** Whether none of the known nodes supports this encryption method. */
export function noCapableNode(how: RequiredEncryption, store: Reader): boolean {
  const nodes = store.all("node").filter(({ description }) => description);
  return nodes.length > 0 && !nodes.some((node) => canEncrypt(node, how));
}

/** A warning that lists the nodes that get no tasks on encrypted networks, if such networks exist. */
export function skippedNodes(networks: readonly Network[], nodes: readonly Node[]): string | undefined {
  const methods = new Set(networks.flatMap(({ spec }) => requiredEncryptionOf(spec) ?? []));
  const sentences = [...methods].sort().flatMap((how) => {
    const lacking = nodes.filter((node) => node.description && !canEncrypt(node, how));
    if (lacking.length === 0) return [];
    const nameOf = (node: Node) => {
      const fix = how === "esp" && spiFixFor(node);
      return `${node.description?.hostname || node.id}${fix ? ` (its Docker is incompatible; upgrade it to ${fix})` : ""}`;
    };
    const names = shown(lacking.map(nameOf));
    const which = how === "esp" ? "encrypted networks" : "networks encrypted by WireGuard";
    return `tasks on ${which} do not run on nodes without ${encryptionNames[how]}: ${names}`;
  });
  return sentences.length > 0 ? sentences.join("; ") : undefined;
}
