/**
 * Searches the nodes for existing volumes with the names that a slot mounts, and decides which of those copies the slot
 * could adopt as its data.
 */
import type { Cluster, Node, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { inParallel, orAbort } from "../../base/async.ts";
import { formatSize } from "../../base/size.ts";
import { shown } from "../../base/text.ts";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { ago } from "../../base/time/duration.ts";
import type { NodeCaller } from "../calls/node-call.ts";
import { type FoundVolume, findVolumesCall } from "../calls/search-calls.ts";
import { hasFeature } from "../specs/features.ts";
import { nodeNameOf } from "../status/names.ts";
import { isGone } from "./copies.ts";
import { expandedSource, nodeStorageOf, type TaskStorage } from "./storage.ts";

const SEARCH_TIMEOUT_MS = 4_000;
/** Bounds the wait for a node that sends heartbeats but never answers. */
const EXTENDED_TIMEOUT_MS = 45_000;
const RECHECK_MS = 1_000;
const RETRY_MS = 250;
const CONCURRENCY = 128;

export type NodeCallers = (nodeId: string, signal: AbortSignal) => NodeCaller;

export interface VolumeSearchResult {
  /** The nodes that answered, with their volumes by name. */
  readonly answers: readonly { readonly node: Node; readonly volumes: ReadonlyMap<string, FoundVolume> }[];
  readonly unanswered: readonly Node[];
}

/** A node with files in one or more of a slot's volumes. */
export interface CandidateCopy {
  readonly node: Node;
  readonly volumes: readonly FoundVolume[];
}

export const searchedVolumes = (task: Task): TaskStorage[] =>
  nodeStorageOf(task).filter(({ isLocalVolume }) => isLocalVolume);

export const volumeNameOnNode = (task: Task, { mount }: TaskStorage, node: Node): string =>
  expandedSource({ ...task, nodeId: node.id }, mount.source, node.description);

export const isSearchable = (node: Node | undefined): boolean =>
  node !== undefined && node.status?.state !== NodeStatus_State.DOWN && hasFeature(node, "start-check");

/**
 * Queries the nodes in parallel. It never rejects: nodes that do not respond in time are listed as `unanswered`. The
 * time is extended while `needsMore` holds for the answers so far.
 */
export async function searchVolumes(
  tasks: readonly Task[],
  nodes: readonly Node[],
  callers: NodeCallers,
  clock: Clock,
  needsMore: (result: VolumeSearchResult) => boolean = () => false,
): Promise<VolumeSearchResult> {
  const limit = new AbortController();
  const { signal } = limit;
  const members = nodes.filter((node) => !isGone(node));
  const mounts = tasks.flatMap((task) => searchedVolumes(task).map((storage) => ({ task, storage })));
  const distinct = [...new Map(mounts.map((mount) => [mount.storage.source, mount])).values()];
  const found = new Map<Node, Map<string, FoundVolume>>();
  const result = (): VolumeSearchResult => ({
    answers: [...found].map(([node, volumes]) => ({ node, volumes })),
    unanswered: members.filter((node) => !found.has(node)),
  });
  const deadline = clock.steady() + EXTENDED_TIMEOUT_MS;
  const endOrExtend = () => {
    if (clock.steady() < deadline && needsMore(result())) cancelTimer = clock.after(RECHECK_MS, endOrExtend);
    else limit.abort();
  };
  let cancelTimer = clock.after(SEARCH_TIMEOUT_MS, endOrExtend);
  await inParallel(members, CONCURRENCY, async (node) => {
    if (!isSearchable(node)) return;
    const names = distinct.map(({ task, storage }) => volumeNameOnNode(task, storage, node));
    while (!signal.aborted && !found.has(node)) {
      try {
        const volumes = await orAbort(callers(node.id, signal)(findVolumesCall, { names }), signal);
        found.set(node, new Map(volumes.map((volume) => [volume.name, volume])));
      } catch {
        // After a join or an election, a node needs a moment to open its tunnel.
        await sleep(clock, RETRY_MS, signal).catch(() => {});
      }
    }
  });
  cancelTimer();
  return result();
}

/** Returns the copies that have files, and that are neither another slot's, nor released, nor superseded. */
export function candidateCopies(
  task: Task,
  { answers }: VolumeSearchResult,
  pins: readonly VolumePin[],
  released: Cluster["releasedVolumes"],
  mounts = searchedVolumes(task),
): CandidateCopy[] {
  const isSuperseded = ({ name, dataId, generation }: FoundVolume) =>
    answers.some(({ volumes }) => {
      const copy = volumes.get(name);
      return dataId !== "" && copy?.dataId === dataId && copy.generation > generation;
    });
  const isAccountedFor = (source: string, node: Node, { dataId }: FoundVolume) =>
    [...pins, ...released].some(
      (pin) =>
        pin.source === source &&
        ([pin.nodeId, pin.releasedFrom, pin.staleNodeId].includes(node.id) || (dataId !== "" && pin.dataId === dataId)),
    );
  const among = (wanted: readonly TaskStorage[]) =>
    answers.flatMap(({ node, volumes: onNode }) => {
      const volumes = wanted.flatMap((storage) => {
        const volume = onNode.get(volumeNameOnNode(task, storage, node));
        return volume?.files && !isSuperseded(volume) && !isAccountedFor(storage.source, node, volume) ? volume : [];
      });
      return volumes.length > 0 ? { node, volumes } : [];
    });
  // Prefer writable volumes. A volume that the slot only reads, such as one with certificates, is often on every node,
  // and must not hide the only copy of the slot's data.
  const written = among(mounts.filter(({ writable }) => writable));
  const candidates = written.length > 0 ? written : among(mounts);
  // Empty files may be the mount points of removed containers, so they do not compete with data.
  const withData = candidates.filter(({ volumes }) => volumes.some(({ files }) => files?.bytes || files?.isPartial));
  return (withData.length > 0 ? withData : candidates).sort((a, b) =>
    nodeNameOf(a.node).localeCompare(nodeNameOf(b.node)),
  );
}

/** Returns text such as "volume data on worker-1 (39 MiB, written 3 h ago)". */
export function describeCandidate({ node, volumes }: CandidateCopy): string {
  const files = volumes.flatMap((volume) => volume.files ?? []);
  const size = formatSize(files.reduce((sum, { bytes }) => sum + bytes, 0));
  const age = ago(Math.min(...files.map(({ ageMs }) => ageMs)));
  const facts = files.some(({ isPartial }) => isPartial)
    ? `at least ${size}, written at most ${age} ago`
    : `${size}, written ${age} ago`;
  return `volume ${volumes.map(({ name }) => name).join(" and ")} on ${nodeNameOf(node)} (${facts})`;
}

export const describeUnanswered = ({ unanswered }: VolumeSearchResult): string[] =>
  unanswered.length > 0 ? [`${shown(unanswered.map(nodeNameOf))} did not answer the search for existing volumes`] : [];
