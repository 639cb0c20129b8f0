/**
 * Adapts Compose's names to a swarm, where the name of a service or a network must be a DNS label. Later deploys find
 * their objects by these names, so the algorithms must never change.
 */
import { createHash } from "node:crypto";
import { STACK_LABEL } from "./policy/identity.ts";

const MAX_LENGTH = 63;
const HASH_LENGTH = 8;

export const isSwarmName = (name: string): boolean => /^[a-z0-9](?:[\w-]{0,61}[a-z0-9])?$/i.test(name);

/** Shortens a name to `length` valid characters. The hash keeps different names apart. */
function hashedName(name: string, length: number): string {
  const hash = createHash("sha256").update(name).digest("hex").slice(0, HASH_LENGTH);
  const start = (name.match(/[\w-]+/g) ?? []).join("-").replace(/^[_-]+/, "");
  return [start.slice(0, Math.max(0, length - HASH_LENGTH - 1)), hash].filter(Boolean).join("-");
}

/** A service's key in the stack file. The CLI puts the project's name before it. */
export function stackServiceKey(project: { readonly name: string }, name: string): string {
  const key = name.replaceAll(".", "-");
  return isSwarmName(`${project.name}_${key}`) ? key : hashedName(name, MAX_LENGTH - project.name.length - 1);
}

/** The name depends on nothing else, so projects that share a network under Compose also share it on the swarm. */
export const swarmNetworkName = (name: string): string => (isSwarmName(name) ? name : hashedName(name, MAX_LENGTH));

/** The stack or the Compose project that has created a volume with these labels. */
export const projectOfVolume = (labels: Readonly<Record<string, string>>): string | undefined =>
  labels[STACK_LABEL] ?? labels["com.docker.compose.project"];
