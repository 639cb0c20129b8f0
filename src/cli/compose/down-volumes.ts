/** Finds a project's volumes and their old copies on all nodes, and deletes them. */
import { Semaphore } from "../../base/async.ts";
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { messageOf, SkeinError } from "../../base/errors.ts";
import { dict, int, list, optional, str, struct } from "../../base/go-json.ts";
import { formatSize } from "../../base/size.ts";
import { systemClock } from "../../base/time/clock.ts";
import { retryOnError } from "../../base/time/repeat.ts";
import type { StatefulSlotList, StatefulSlotView } from "../../swarm/volumes/slot-views.ts";
import type { OldCopyList } from "../../swarm/volumes/transfers.ts";
import { projectRecordName, readProjectRecord } from "../deploy/project-record.ts";
import { filterQuery, PARALLEL_NODES, readDecoded } from "../deploy/survey.ts";
import { ADOPTION_PREFIX } from "../../base/stacks/uses.ts";
import { table } from "../show/table.ts";
import { lostSlots, sortVolumes, type VolumeClaims, volumeNamesIn } from "./own-volumes.ts";

/** A node removes the containers of a removed service a moment after their tasks have ended. */
const IN_USE_MS = 30_000;
const RETRY_MS = 500;

export interface VolumeDeletion {
  readonly name: string;
  readonly node: string;
  /** Undefined if the node cannot measure it. */
  readonly bytes: number | undefined;
  readonly isOldCopy?: boolean;
  readonly engine: EngineAddress;
  readonly path: string;
}

export interface VolumePlan {
  readonly deletions: readonly VolumeDeletion[];
  /** The slots that give up their volumes on removed nodes. */
  readonly lost: readonly StatefulSlotView[];
  /** Why each of the other volumes stays. */
  readonly kept: ReadonlyMap<string, string>;
  /** What could not be searched. */
  readonly gaps: readonly string[];
}

const node = struct({ ID: str, Description: struct({ Hostname: str }) });
const volumeList = struct({
  Volumes: list(struct({ Name: str, Labels: dict(str), UsageData: optional(struct({ Size: int })) })),
});

export async function planVolumes(target: EngineAddress, claims: Omit<VolumeClaims, "slots">): Promise<VolumePlan> {
  const { Swarm } = await readDecoded(target, "/info", struct({ Swarm: struct({ NodeID: str }) }));
  const { slots } = (await call(target, { path: "/skein/v1/slots" })) as StatefulSlotList;
  const gaps = new Map<string, string>();
  const limit = new Semaphore(() => PARALLEL_NODES);
  const lists = await Promise.all(
    (await readDecoded(target, "/nodes", list(node))).map(async ({ ID, Description: { Hostname } }) => {
      const engine: EngineAddress = ID === Swarm.NodeID ? target : { kind: "node", via: target, node: ID };
      try {
        const { Volumes } = await limit.run(() => readDecoded(engine, "/volumes", volumeList));
        return Volumes.map(({ Name, Labels }) => ({ name: Name, labels: Labels, node: Hostname, engine }));
      } catch (error) {
        gaps.set(Hostname, messageOf(error));
        return [];
      }
    }),
  );
  const allClaims = {
    ...claims,
    slots: slots.flatMap(({ serviceId, volumes }) => volumes.map(({ source }) => ({ serviceId, source }))),
  };
  const { own, kept } = sortVolumes(lists.flat(), allClaims);
  const deletions: VolumeDeletion[] = [];
  for (const [engine, volumes] of Map.groupBy(own, (volume) => volume.engine)) {
    const usage = volumeList(await call(engine, { path: "/system/df?type=volume", timeoutMs: 0 }), "").Volumes;
    const sizes = new Map(usage.map(({ Name, UsageData }) => [Name, UsageData?.Size ?? -1]));
    for (const { name, node } of volumes) {
      const bytes = sizes.get(name) ?? -1;
      const path = `/skein/v1/projects/${claims.project}/volumes/${encodeURIComponent(name)}`;
      deletions.push({ name, node, bytes: bytes < 0 ? undefined : bytes, engine, path });
    }
  }
  const { copies, unreachable } = (await call(target, { path: "/skein/v1/old-copies", timeoutMs: 0 })) as OldCopyList;
  for (const { node, reason } of unreachable) if (!gaps.has(node)) gaps.set(node, reason);
  const names = new Set(own.map(({ name }) => name));
  const oldCopies = copies
    .filter(({ volume }) => names.has(volume))
    .map(({ id, volume, node, nodeId, bytes }) => {
      const path = `/skein/v1/old-copies/${encodeURIComponent(id)}/${encodeURIComponent(volume)}?node=${nodeId}`;
      return { name: volume, node, bytes, isOldCopy: true, engine: target, path };
    });
  return {
    // The old copies go first, because only their volumes show whose they are.
    deletions: [...oldCopies, ...deletions].sort((first, second) => first.name.localeCompare(second.name)),
    lost: lostSlots(slots, allClaims),
    kept,
    gaps: [...gaps].map(([name, reason]) => `${name} was not searched for volumes: ${reason}`),
  };
}

const titleOf = ({ name, isOldCopy }: VolumeDeletion): string => (isOldCopy ? `${name} (old copy)` : name);

export const deletionTable = (deletions: readonly VolumeDeletion[]): string =>
  table(
    ["VOLUME", "NODE", "SIZE"],
    deletions.map((entry) => [
      titleOf(entry),
      entry.node,
      entry.bytes === undefined ? "unknown" : formatSize(entry.bytes),
    ]),
  );

/** Tries every deletion, and returns the failures. */
export async function deleteVolumes(
  deletions: readonly VolumeDeletion[],
  say: (line: string) => void,
): Promise<string[]> {
  const failures: string[] = [];
  const until = systemClock.steady() + IN_USE_MS;
  const isInUse = (error: unknown) => error instanceof SkeinError && error.code === "conflict";
  for (const deletion of deletions) {
    const { engine, path, node } = deletion;
    try {
      await retryOnError(() => call(engine, { method: "DELETE", path, timeoutMs: 0 }), {
        clock: systemClock,
        delayMs: RETRY_MS,
        shouldRetry: (error) => isInUse(error) && systemClock.steady() < until,
      });
      say(`deleted ${titleOf(deletion)} on ${node}`);
    } catch (error) {
      failures.push(`failed to delete ${titleOf(deletion)} on ${node}: ${messageOf(error)}`);
    }
  }
  return failures;
}

/** Removes the records of the deleted volumes, and the project's record unless it locates files on a node. */
export async function forgetProject(
  target: EngineAddress,
  project: string,
  { deletions }: VolumePlan,
  say: (line: string) => void,
) {
  const remove = (name: string) => call(target, { method: "DELETE", path: `/configs/${name}` });
  const deleted = new Set(deletions.map(({ name }) => name));
  const adoptions = list(struct({ Spec: struct({ Name: str, Data: str }) }));
  for (const { Spec } of await readDecoded(target, `/configs?${filterQuery({ name: [ADOPTION_PREFIX] })}`, adoptions))
    if (volumeNamesIn(Buffer.from(Spec.Data, "base64").toString()).some((name) => deleted.has(name)))
      await remove(Spec.Name);
  const record = await readProjectRecord(target, project);
  if (record?.directory) say(`the files in ${record.directory} stay on their node, because they are in no volume`);
  else if (record) await remove(projectRecordName(project));
}
