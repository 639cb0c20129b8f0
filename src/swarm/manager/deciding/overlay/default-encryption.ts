/**
 * The swarm's default encryption. It is written into the options of each new overlay network, so that nodes need not
 * know it, and a later change of the default changes no network. Pure.
 */
import { create } from "@bufbuild/protobuf";
import type { Network, Node } from "#proto/docker/swarmkit/objects_pb.js";
import type { NetworkSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { DriverSchema } from "#proto/docker/swarmkit/types_pb.js";
import { type DefaultEncryption, OPT_OUT_OPTION } from "../../../../base/net/default-encryption.ts";
import { shown } from "../../../../base/text.ts";
import { nodeNameOf } from "../../../status/names.ts";
import { driverName } from "../allocator/drivers.ts";
import { rpcError } from "../../common/errors.ts";
import { isSkeinNode } from "../../common/tasks.ts";
import { canEncrypt, requiredEncryptionOf } from "./encryption.ts";

export const defaultEncryptionOf = (
  cluster: { readonly wireguardByDefault: boolean } | undefined,
): DefaultEncryption => (cluster?.wireguardByDefault ? "wireguard" : "none");

export const hasOptedOut = (spec: Network["spec"]): boolean =>
  Object.hasOwn(spec?.driverConfig?.options ?? {}, OPT_OUT_OPTION);

/** Returns the spec with which a new network is stored. Throws if its options contradict each other. */
export function withDefaultEncryption(spec: NetworkSpec, encryption: DefaultEncryption): NetworkSpec {
  if (driverName(spec) !== "overlay") return spec;
  const options = spec.driverConfig?.options ?? {};
  if (hasOptedOut(spec)) {
    if (options[OPT_OUT_OPTION]?.toLowerCase() !== "false")
      throw rpcError(
        "InvalidArgument",
        `the option ${OPT_OUT_OPTION} can only be false; to encrypt, use encrypted=wireguard`,
      );
    if (requiredEncryptionOf(spec))
      throw rpcError("InvalidArgument", `the options encrypted and ${OPT_OUT_OPTION}=false contradict each other`);
    return spec;
  }
  if (encryption === "none" || requiredEncryptionOf(spec)) return spec;
  return {
    ...spec,
    driverConfig: create(DriverSchema, { name: "overlay", options: { ...options, encrypted: encryption } }),
  };
}

export const unencryptedOverlays = (networks: readonly Network[]): Network[] =>
  networks.filter(({ spec }) => driverName(spec) === "overlay" && !requiredEncryptionOf(spec));

/** Lists the nodes with this property in a sentence, if there are any. */
export function nodesWhere(nodes: readonly Node[], has: (node: Node) => boolean, text: string): string[] {
  const names = nodes.filter(has).map(nodeNameOf).sort();
  return names.length > 0 ? [`${text} ${shown(names)}`] : [];
}

/** What the nodes' descriptions say against WireGuard as the default. A node without one has never finished joining. */
export function wireguardDefaultObstacles(all: readonly Node[]): string[] {
  const nodes = all.filter(({ description }) => description);
  return [
    ...nodesWhere(nodes, (node) => !isSkeinNode(node), "Docker Engine, which has no WireGuard networks, runs on"),
    ...nodesWhere(nodes.filter(isSkeinNode), (node) => !canEncrypt(node, "wireguard"), "the kernel lacks WireGuard on"),
  ];
}
