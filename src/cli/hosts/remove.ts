/** `skein hosts remove`. Every step follows from the swarm's present state, so a second run completes an interrupted one. */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { conflict, invalid, messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { confirmChange } from "../confirm.ts";
import { drainPreviewText } from "../drain-preview.ts";
import { moveAllSlots, volumesOn } from "../drain-volumes.ts";
import { print } from "../follow.ts";
import { imageFailuresShape, keepImagesOnTwoNodes } from "../image-replicas.ts";
import { drainAndWait } from "../moves.ts";
import { writeStderr, writeStdout } from "../output.ts";
import { nameOfSlot, type VolumeMoveFlags } from "../volume-moves.ts";
import { backUp, deleteExpiredBackups } from "./backup.ts";
import { contextsLeadingTo, redirectContext } from "./context.ts";
import { refuseProblems, type SurveyedHost, surveyHosts } from "./facts.ts";
import { knownLogins, selectedSwarm } from "./find-swarm.ts";
import { forgetLogin } from "./logins.ts";
import { LostHost, listSlots } from "./lost.ts";
import { unresponsiveAddresses } from "./other-logins.ts";
import { type HostsFlags, unlessIgnored } from "./preflight.ts";
import { readDrainFacts, wasDemoted } from "./removal-facts.ts";
import {
  dataProblems,
  managersNote,
  moveProblems,
  pinProblems,
  placementProblems,
  quorumProblems,
  rotationObstacle,
} from "./removal-plan.ts";
import { rotateRoot, rotateTokens } from "./rotation.ts";
import { HostSessions, parseLogin } from "./session.ts";
import {
  type ExistingSwarm,
  type ListedNode,
  listNodes,
  PENDING_ROTATION,
  setSwarmLabel,
  updateSpec,
  waitForSuccess,
} from "./swarm.ts";

interface RemoveFlags extends HostsFlags, Pick<VolumeMoveFlags, "maxDowntime"> {
  readonly lost?: boolean;
  readonly empty?: readonly string[];
}

interface Removal {
  readonly swarm: ExistingSwarm;
  /** A manager that stays. */
  readonly manager: EngineAddress;
  /** Undefined if an earlier run has removed it. */
  readonly node: ListedNode | undefined;
  /** The host to remove and the managers that stay, as far as logins lead to them. */
  readonly host: SurveyedHost | undefined;
  readonly keepers: readonly SurveyedHost[];
  /** The name of the manager whose removal calls for new keys. */
  readonly formerManager: string | undefined;
  /** The Docker contexts that lead to the host. */
  readonly contexts: readonly string[];
  /** Set with `--lost`. */
  readonly lost: LostHost | undefined;
}

/** Finds a node by its ID, its host name or its login. */
async function findNode(sessions: HostSessions, swarm: ExistingSwarm, given: string) {
  const logins = knownLogins(swarm);
  const named = swarm.nodes.filter(({ id, name }) => [id, name, logins[id]].includes(given));
  if (named.length > 1)
    throw invalid(`several nodes are named ${given}; give one of their IDs: ${named.map(({ id }) => id).join(", ")}`);
  const [node] = named;
  if (node || !given.includes("@")) return { node, login: node && logins[node.id] };
  const [host] = await surveyHosts(sessions, [parseLogin(given)]);
  return { node: swarm.nodes.find(({ id }) => id === host?.engine?.nodeId), login: host?.session.login };
}

/** A host without a working login is removed too; the steps that need one are left to the user. */
async function logInTo(sessions: HostSessions, node: ListedNode, login: string | undefined) {
  if (!login || !node.isReady) return [];
  const hosts = await surveyHosts(sessions, [login]).catch(() => []);
  const found = hosts.filter(({ engine }) => engine?.nodeId === node.id);
  if (found.length === 0) writeStderr(`warning: failed to reach the engine of ${node.name} as root through ${login}\n`);
  return found;
}

/** A host whose daemon has merely stopped still has its data. One that was reinstalled is another host. */
async function respondingProblems(sessions: HostSessions, node: ListedNode, login: string | undefined) {
  if (node.isReady)
    return [`${node.name} responds, so it is not lost; without --lost, its data is moved to other hosts`];
  if (!login || unresponsiveAddresses.has(`ssh://${login}`)) return [];
  const [host] = await surveyHosts(sessions, [login]).catch(() => []);
  if (!host?.hasMembership || (host.engine?.nodeId || node.id) !== node.id) return [];
  return [
    `${node.name} responds at ${login}, so its data may be intact; see journalctl -u skeind there. To give it up, switch it off`,
  ];
}

/** A removed node whose data still keeps a service down. A new host may have taken its name. */
async function findRemovedNode({ manager }: ExistingSwarm, given: string) {
  return (await listSlots(manager))
    .flatMap(({ volumes }) =>
      volumes.flatMap(({ node, pin }) => (node && ["pinned", "held"].includes(pin) ? node : [])),
    )
    .find(({ id, name, state }) => state === "removed" && [id, name].includes(given));
}

async function planRemoval(sessions: HostSessions, given: string, flags: RemoveFlags): Promise<Removal> {
  const swarm = await selectedSwarm(sessions, flags).catch((error) => {
    if (!/does not have a leader/.test(messageOf(error))) throw error;
    throw new SkeinError(
      "unavailable",
      `no host was changed, because the managers have no quorum: ${messageOf(error)}`,
      {
        hint: "if most managers are permanently lost, first run on one that is left: docker swarm init --force-new-cluster",
      },
    );
  });
  if (!swarm) throw invalid("found no running swarm; choose one with --context");
  const removed = flags.lost ? await findRemovedNode(swarm, given) : undefined;
  const found = await findNode(sessions, swarm, given);
  const { node, login } = removed && !found.node?.isDown ? { node: undefined, login: undefined } : found;
  const knowsKeys = node && (node.isManager || node.isMember || (await wasDemoted(swarm.manager, node)));
  const formerManager = knowsKeys ? node.name : swarm.pendingRotation;
  const hasStarts = flags.lost && swarm.pendingStarts.length > 0;
  if (!node && !formerManager && !removed && !hasStarts)
    throw notFound(`the swarm has no node ${given}; see docker node ls`);
  if (node && flags.lost) refuseProblems(await respondingProblems(sessions, node, login));
  if (node) refuseProblems(quorumProblems(node, swarm.nodes));
  const logins = knownLogins(swarm);
  const keepers: SurveyedHost[] = [];
  for (const other of swarm.nodes.filter((other) => formerManager && other !== node && other.isManager))
    keepers.push(...(await logInTo(sessions, other, other.isReachable ? logins[other.id] : undefined)));
  const manager = swarm.managerId === node?.id ? keepers[0]?.session.engine : swarm.manager;
  if (!manager) throw invalid(`${node?.name} cannot remove itself; select another manager, as with -H ssh://USER@HOST`);
  const [host] = node ? await logInTo(sessions, node, login) : [];
  const contexts = login && keepers.length > 0 ? contextsLeadingTo(`ssh://${login}`) : [];
  const { id, name } = node ?? removed ?? { id: given, name: given };
  const lost = flags.lost ? new LostHost(swarm, { id, name }, flags.empty ?? [], flags.timeout) : undefined;
  return { swarm, manager, node, host, keepers, formerManager, contexts, lost };
}

/** Throws if data or a service would be lost. Returns the table of the tasks. */
async function checkDrain(manager: EngineAddress, node: ListedNode, flags: RemoveFlags): Promise<string> {
  if (node.isDown) {
    refuseProblems(pinProblems(node, (await volumesOn(manager, node.id)).slots));
    return `${node.name} is down, so its volumes and images are not moved.\n`;
  }
  const { preview, leftovers, tied } = await readDrainFacts(manager, node);
  refuseProblems([
    ...moveProblems(preview.volumeMoves),
    ...unlessIgnored(flags, "data", dataProblems(leftovers)),
    ...unlessIgnored(flags, "placement", placementProblems(preview, tied)),
  ]);
  return drainPreviewText(preview);
}

function stepsOf({ swarm, node, keepers: [keeper], formerManager, contexts }: Removal): string[] {
  const rest = swarm.nodes.filter((other) => other !== node);
  const rotates = formerManager !== undefined;
  return [
    node?.isReady && `drain ${node.name}, with its volumes and the images that no registry has`,
    ...contexts.map((name) => `point the Docker context ${name} to ${keeper?.name}`),
    node?.isManager && `demote ${node.name}`,
    node && `remove ${node.name} from the swarm`,
    rotates &&
      `rotate the join tokens${rotationObstacle(swarm.hasOwnRoot, rest) ? "" : " and the CA's key"}, which ${formerManager} knows`,
    rotates && keeper && `save the swarm's state on ${keeper.name}`,
  ].filter((step) => typeof step === "string");
}

async function drain(manager: EngineAddress, node: ListedNode, { maxDowntime }: RemoveFlags): Promise<void> {
  // A job's image, or a rollback's, may exist only on the manager that built it.
  const path = `/skein/v1/nodes/${node.id}/drain/images`;
  const { failures } = imageFailuresShape(await call(manager, { method: "POST", path, timeoutMs: 0 }), "");
  for (const { service, reason } of failures)
    writeStderr(`warning: failed to copy an image of ${service}; build and deploy it again: ${reason}\n`);
  await moveAllSlots(manager, node.id, { ...(maxDowntime !== undefined && { maxDowntime }) });
  const { drained, outcome } = await drainAndWait(manager, node.id, undefined, {});
  if (!drained || outcome !== "succeeded") throw conflict(`the drain of ${node.name} failed`);
  const [slot] = (await volumesOn(manager, node.id)).slots;
  if (slot) throw conflict(`${nameOfSlot(slot)} was pinned to ${node.name} meanwhile`);
}

async function removeNode({ manager, host }: Removal, node: ListedNode, timeoutMs: number): Promise<void> {
  const path = `/nodes/${node.id}`;
  const current = async () => (await listNodes(manager)).find(({ id }) => id === node.id);
  if (node.isManager || node.isMember) {
    print(`${node.name}: demoting it`);
    await updateSpec(manager, path, () => ({ Role: "worker" }));
    await waitForSuccess(`the demotion of ${node.name}`, timeoutMs, async () =>
      (await current())?.isMember ? "it is still one of the managers" : undefined,
    );
  }
  if (host) {
    // The host refuses until it has noticed its demotion.
    const leave = { method: "POST", path: "/swarm/leave", timeoutMs: 0 };
    await waitForSuccess(node.name, timeoutMs, async () => void (await call(host.session.engine, leave)));
  }
  await waitForSuccess(`the removal of ${node.name}`, timeoutMs, async () => {
    if (await current()) await call(manager, { method: "DELETE", path: `${path}?force=true` });
    return undefined;
  });
  print(`${node.name}: removed from the swarm. Its disk keeps its volumes, old copies and backups.`);
}

/** Returns what is left for the user to do. */
async function replaceKeys({ swarm, manager, keepers, formerManager }: Removal, timeoutMs: number): Promise<string[]> {
  await rotateTokens(manager);
  const nodes = await listNodes(manager);
  const obstacle = rotationObstacle(swarm.hasOwnRoot, nodes);
  if (!obstacle) await rotateRoot(manager, timeoutMs);
  const [keeper] = keepers;
  if (keeper) await deleteExpiredBackups(keepers, await backUp(keeper));
  await setSwarmLabel(manager, PENDING_ROTATION, undefined);
  return [
    obstacle && `${formerManager} still knows the CA's key. It was not rotated: ${obstacle}`,
    swarm.hasAutolock && `${formerManager} knows the unlock key. Run: docker swarm unlock-key --rotate`,
    (obstacle || swarm.hasAutolock || !keeper) &&
      "Take a new backup on a manager, as root: skein swarm backup --online FILE",
    `${formerManager} has seen the swarm's secrets. Replace them unless you erase its disk.`,
    ...managersNote(nodes),
  ].filter((line) => typeof line === "string");
}

async function applyRemoval(removal: Removal, flags: RemoveFlags): Promise<string[]> {
  const { swarm, manager, node, host, keepers, formerManager, contexts, lost } = removal;
  if (node?.isReady) await drain(manager, node, flags);
  for (const name of contexts) {
    redirectContext(name, `ssh://${keepers[0]?.session.login}`);
    print(`The Docker context ${name} now leads to ${keepers[0]?.name}.`);
  }
  const failures = (await lost?.recover()) ?? [];
  if (formerManager) await setSwarmLabel(manager, PENDING_ROTATION, formerManager);
  if (node) {
    await removeNode(removal, node, flags.timeout);
    forgetLogin(swarm.id, node.id);
    await keepImagesOnTwoNodes(manager);
  }
  const unfinished = [...failures, ...((await lost?.advice()) ?? [])];
  if (unfinished.length > 0) process.exitCode = 1;
  return [
    ...(node && !host ? [`If you use ${node.name} again, first run there: docker swarm leave --force`] : []),
    ...(formerManager ? await replaceKeys(removal, flags.timeout) : []),
    ...(node
      ? [`Take ${node.name} out of your domains' DNS records. If CI logs in to it, point CI to a remaining manager.`]
      : []),
    ...(unfinished.length > 0 ? ["", ...unfinished] : []),
  ];
}

export async function removeHost(given: string, flags: RemoveFlags): Promise<void> {
  if (flags.empty && !flags.lost) throw invalid("--empty needs --lost");
  using sessions = new HostSessions();
  const removal = await planRemoval(sessions, given, flags);
  const { swarm, manager, node, formerManager, lost } = removal;
  const { text, steps: restores } = (await lost?.plan()) ?? {
    text: node ? await checkDrain(manager, node, flags) : `The removal of ${formerManager} is unfinished.\n`,
    steps: [],
  };
  const steps = [...restores, ...stepsOf(removal)].map((step, index) => `${index + 1}. ${step}\n`);
  writeStdout(`Swarm: ${swarm.id}\n\n${text}\n${steps.join("")}\n`);
  if (flags.dryRun) return;
  if (!flags.yes && steps.length > 0) await confirmChange(node ? `Remove ${node.name}?` : "Finish it?");
  if (lost && (await listNodes(manager)).some(({ id, isDown }) => id === node?.id && !isDown))
    refuseProblems([`${node?.name} has returned`]);
  const remaining = await applyRemoval(removal, flags).catch((error) => {
    throw new SkeinError("unavailable", messageOf(error), {
      hint: "fix the cause, and repeat the command to continue",
    });
  });
  for (const line of remaining) print(line);
}
