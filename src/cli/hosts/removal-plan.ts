/** Decides whether a host can be removed, and describes the steps. This file does no I/O. */
import { shellWord } from "../../base/quoting.ts";
import { count } from "../../base/text.ts";
import type { DrainVolumes, VolumeMovePlan } from "../../swarm/volumes/move-views.ts";
import type { DrainPreview } from "../drain-preview.ts";
import { nameOfSlot, refusalOf } from "../volume-moves.ts";
import type { ListedNode } from "./swarm.ts";

type Member = Pick<ListedNode, "id" | "name" | "isManager" | "isMember" | "isReachable" | "isReady" | "isDown">;

export interface Leftovers {
  readonly unpinned: DrainVolumes["left"];
  /** The host's other volumes that hold files, such as those of a removed stack or of a standalone container. */
  readonly volumes: readonly string[];
}

/** What no flag overrides. `node` is the host to remove. */
export function quorumProblems(node: Member, nodes: readonly Member[]): string[] {
  if (!node.isReady && !node.isDown) return [`${node.name} is neither Ready nor Down; repeat this in a minute`];
  if (!node.isManager && !node.isMember) return [];
  const rest = nodes.filter(({ id, isMember }) => isMember && id !== node.id);
  if (rest.length === 0) return [`${node.name} is the last manager; promote another node first`];
  const absent = rest.filter(({ isReachable }) => !isReachable).map(({ name }) => name);
  if (2 * absent.length < rest.length) return [];
  return [`without ${node.name}, the managers would have no quorum; first bring back or remove ${absent.join(", ")}`];
}

/** A host that is down cannot hand over its data, so the user must give that up. */
export function pinProblems({ name }: Member, slots: DrainVolumes["slots"]): string[] {
  if (slots.length === 0) return [];
  return [
    `${name} is down, and has the data of ${slots.map(nameOfSlot).join(", ")}; bring it back, or if it is permanently ` +
      `lost, run: skein hosts remove ${shellWord(name)} --lost`,
  ];
}

export const moveProblems = (plans: readonly VolumeMovePlan[]): string[] =>
  plans.filter(({ refusals }) => refusals.length > 0).map(refusalOf);

export const dataProblems = ({ unpinned, volumes }: Leftovers): string[] => [
  ...unpinned.map(({ task, data, reason }) => `${task} would leave ${data.join(" and ")} behind: ${reason}`),
  ...volumes
    .filter((volume) => !unpinned.some(({ data }) => data.includes(`volume ${volume}`)))
    .map((volume) => `the volume ${volume} would stay behind: no pinned service mounts it`),
];

/** `tied` are the services whose constraints name the host. A job or a stopped service has no task in the preview. */
export function placementProblems({ node, moves }: DrainPreview, tied: readonly string[]): string[] {
  const down = moves.filter(({ effect }) => effect === "stays down");
  return [
    ...down.map(({ task, detail }) => `${task} would stay down: ${detail}`),
    ...tied
      .filter((service) => !down.some(({ task }) => task.startsWith(`${service}.`)))
      .map((service) => `a constraint ties ${service} to ${node}`),
  ];
}

/** Why the CA must be left to the user, and the command for that. */
export function rotationObstacle(hasOwnRoot: boolean, rest: readonly Member[]): string | undefined {
  if (hasOwnRoot)
    return "the root is your own, so make a new one and run: docker swarm ca --rotate --ca-cert FILE --ca-key FILE";
  const absent = rest.filter(({ isReady, isMember, isReachable }) => !isReady || (isMember && !isReachable));
  if (absent.length === 0) return undefined;
  return `that needs every node, so bring back or remove ${absent.map(({ name }) => name).join(", ")}, and run: docker swarm ca --rotate`;
}

export function managersNote(rest: readonly Member[]): string[] {
  const { length } = rest.filter(({ isManager }) => isManager);
  return length > 2 ? [] : [`With ${count(length, "manager")}, none may fail. skein hosts add --manager adds one.`];
}
