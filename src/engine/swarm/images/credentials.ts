/**
 * Carries a service's registry credentials over to an updated spec, and ensures that they are sent only to the registry
 * that they belong to. Pure.
 */
import { create } from "@bufbuild/protobuf";
import { type ContainerSpec, ContainerSpec_PullOptionsSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { decodeRegistryAuth } from "../task-io.ts";
import { referenceOf } from "./uses.ts";

const canonicalHost = (address: string): string =>
  address
    .toLowerCase()
    .replace(/^https?:\/\//, "")
    .replace(/(:443)?(\/.*)?$/, "")
    .replace(/^(index|registry-1)\.docker\.io$/, "docker.io");

const registryOf = (image: string): string => canonicalHost(referenceOf(image) ?? "");

/** Whether an `X-Registry-Auth` value contains credentials. The CLI sends the header even if it has none. */
export function hasCredentials(encoded = ""): boolean {
  const auth = decodeRegistryAuth(encoded);
  return Boolean(auth?.password || auth?.identitytoken || auth?.registrytoken);
}

/**
 * Copies the credentials of `before` into an updated spec that has none, and returns warnings for the client. If the
 * new image is in another registry, they go into `withheldAuth`, which neither Skein nor Docker nodes use for pulls.
 * They apply again if the service returns to their registry.
 */
export function inheritCredentials(container: ContainerSpec, before: ContainerSpec | undefined): string[] {
  if (!before?.pullOptions) return [];
  const { registryAuth: used, withheldAuth, withheldRegistry } = before.pullOptions;
  const [stored, owner] = used ? [used, registryOf(before.image)] : [withheldAuth, withheldRegistry];
  if (stored === "") return [];
  const registry = registryOf(container.image);
  const stated = canonicalHost(decodeRegistryAuth(stored)?.serveraddress ?? "");
  const isUsable = registry === owner || registry === stated || !hasCredentials(stored);
  container.pullOptions = create(
    ContainerSpec_PullOptionsSchema,
    isUsable ? { registryAuth: stored } : { withheldAuth: stored, withheldRegistry: owner },
  );
  if (isUsable || !used) return [];
  return [
    `the stored credentials for ${owner} are not used for ${container.image}; add --with-registry-auth if it needs any`,
  ];
}
