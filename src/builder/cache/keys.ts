/** Computes a step's cache key from its parent, its operation and its inputs. Pure. */
import { createHash } from "node:crypto";
import { builtinArgs } from "../builtin-args.ts";
import type { CopyWork, RunWork, StagePlan, Work } from "../plan/types.ts";
import type { BuildRequest } from "../types.ts";
import { revisionOf } from "./outdated.ts";

export const isUncached = ({ noCache }: BuildRequest, { name }: StagePlan): boolean =>
  typeof noCache === "boolean" ? noCache : noCache.includes(name);

/** Whether a step copies from a context. Its files must then be hashed, because a context has no content ID. */
export const copiesContextFiles = ({ origin, sources }: CopyWork): boolean =>
  origin.kind === "context" && sources.length > 0;

export function cacheKeyOf(parent: string, work: Work, inputs: readonly string[], request: BuildRequest): string {
  const plain = work.kind === "run" ? runKey(work) : work.kind === "copy" ? copyKey(work) : work;
  return createHash("sha256")
    .update(JSON.stringify([2, parent, plain, inputs, ...(work.kind === "run" ? surroundings(request) : [])]))
    .digest("hex");
}

const runKey = ({ mounts, ...work }: RunWork) => ({
  ...work,
  mounts: mounts.map(({ origin, ...mount }) => ({ ...mount, origin: origin.kind })),
});

function copyKey(copy: CopyWork): object {
  const { origin, ...work } = copy;
  return { ...work, origin: origin.kind, ...revisionOf(copy) };
}

/** Sorts entries for a stable key, because clients send them in random order. */
const sortedBy = <T>(items: readonly T[], name: (item: T) => string): T[] =>
  items.toSorted((a, b) => Buffer.compare(Buffer.from(name(a)), Buffer.from(name(b))));

/** Returns the request options that affect all RUN steps and are therefore part of their keys. */
function surroundings(request: BuildRequest): object[] {
  const { network, extraHosts, limits } = request;
  const { shmSize, ulimits, cgroupParent } = limits;
  const { hostname } = builtinArgs(request);
  const said = {
    ...(hostname !== undefined && { hostname }),
    ...(network !== "" && network !== "default" && { network }),
    ...(extraHosts.length > 0 && { extraHosts: sortedBy(extraHosts, (entry) => entry.split(":", 1)[0] ?? "") }),
    ...(shmSize !== undefined && { shmSize }),
    ...(ulimits && { ulimits: sortedBy(ulimits, ({ name }) => name) }),
    ...(cgroupParent !== undefined && { cgroupParent }),
  };
  return Object.keys(said).length > 0 ? [said] : [];
}
