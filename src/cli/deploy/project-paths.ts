/** Examines the paths that a project mounts, and prepares them on the nodes once the plan is accepted. */
import { homedir } from "node:os";
import { join, posix, resolve } from "node:path";
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { conflict, invalid, messageOf, SkeinError } from "../../base/errors.ts";
import { str, struct } from "../../base/go-json.ts";
import { printableLine } from "../../base/quoting.ts";
import { formatSize } from "../../base/size.ts";
import { type PathSummary, summarizePath } from "../../base/storage/path-summary.ts";
import { count, shown } from "../../base/text.ts";
import { writeStdout } from "../output.ts";
import { compareContentOrigins } from "./content-origins.ts";
import { emptyDirectoryArchive, scanTree, treeArchive } from "./path-archive.ts";
import { readProjectRecord, type RecordFields, writeProjectRecord } from "./project-record.ts";
import { summarizeOnNode } from "./survey.ts";
import { isPathWithin } from "./translate/contents.ts";
import { isCommonPath, type StackDraft } from "./translate/draft.ts";
import { type ProjectRecord, surveyedNodeName } from "./translate/inputs.ts";
import {
  choosePathSteps,
  deployedWriters,
  type ExaminedPath,
  listProjectPaths,
  type PathFlag,
  type PathChoices,
  type PathStep,
} from "./translate/path-choices.ts";
import { isRelativeKey, nodesOfService, spelledDirectory } from "./translate/paths.ts";

export interface PathFlags {
  readonly nodeDirectory?: string;
  readonly copy?: readonly string[];
  readonly useNode?: readonly string[];
  readonly overwrite?: readonly string[];
}

export interface PathPlan {
  /** The plan's heading that names the directory, if the project uses it. */
  readonly heading: readonly string[];
  readonly rows: readonly (readonly [action: string, text: string])[];
  /** The steps that change a node. */
  readonly steps: readonly PathStep[];
  /** The deployed services that must get new tasks, because the old ones keep the files that were replaced. */
  readonly restarts: readonly string[];
  /** Those of them that stop before the copies, because they could write over the new files or into the old ones. */
  readonly writers: readonly string[];
}

function parseChoices({ copy, useNode, overwrite }: PathFlags, directory: string): PathChoices {
  const choices = new Map<string, PathFlag>();
  for (const [flag, paths = []] of [
    ["--copy", copy],
    ["--use-node", useNode],
    ["--overwrite", overwrite],
  ] as const) {
    for (const path of paths) {
      // An empty path most likely comes from an unset shell variable, and would mean the whole project.
      if (path === "") throw invalid(`the path of ${flag} is empty`);
      const absolute = resolve(directory, /^~(?:\/|$)/.test(path) ? join(homedir(), path.slice(1)) : path);
      const other = choices.get(absolute) ?? flag;
      if (other !== flag) throw invalid(`both ${other} and ${flag} name ${path}; choose one`);
      choices.set(absolute, flag);
    }
  }
  return choices;
}

export function chosenNodeDirectory({ nodeDirectory }: PathFlags, isRemote: boolean): { nodeDirectory?: string } {
  if (nodeDirectory === undefined) return {};
  if (nodeDirectory === "" || (isRemote && !posix.isAbsolute(nodeDirectory)))
    throw invalid("--node-directory needs an absolute path of the node");
  return { nodeDirectory: resolve(nodeDirectory) };
}

const addressOf = (target: EngineAddress, nodeId: string, { swarm }: StackDraft): EngineAddress =>
  nodeId === swarm.nodeId ? target : { kind: "node", via: target, node: nodeId };

async function examinePaths(target: EngineAddress, stack: StackDraft, choices: PathChoices) {
  const { swarm, isRemote } = stack;
  const own: ExaminedPath[] = [];
  const foreign: (ExaminedPath & { onNodes: Map<string, PathSummary | string> })[] = [];
  for (const path of listProjectPaths(stack, choices)) {
    const isOwn = !isRemote && path.nodePath === path.clientPath && path.nodeIds.includes(swarm.nodeId);
    const local = await summarizePath(path.clientPath, !isOwn).catch((error) => {
      if (!isOwn) throw invalid(`failed to examine ${path.key}: ${messageOf(error)}`);
      return undefined;
    });
    if (local) (isOwn ? own : foreign).push({ ...path, local, onNodes: new Map() });
  }
  for (const nodeId of new Set(foreign.flatMap(({ nodeIds }) => nodeIds))) {
    const paths = foreign.filter(({ nodeIds }) => nodeIds.includes(nodeId));
    const request = paths.map(({ nodePath, local }) => ({
      path: nodePath,
      withFiles: /file|directory/.test(local.kind),
    }));
    const found = await summarizeOnNode(addressOf(target, nodeId, stack), request).catch(messageOf);
    for (const [index, { onNodes }] of paths.entries())
      onNodes.set(nodeId, typeof found === "string" ? found : (found[index] ?? "its response is incomplete"));
  }
  // On the node itself, a link may lead to the same directory under another name.
  const isLinked = ({ local, onNodes }: ExaminedPath) => {
    const found = onNodes.get(swarm.nodeId);
    return !isRemote && local.identity !== "" && typeof found === "object" && found.identity === local.identity;
  };
  return { own: [...own, ...foreign.filter(isLinked)], foreign: foreign.filter((path) => !isLinked(path)) };
}

/** Adds its problems and notes to the stack's findings. */
export async function planProjectPaths(target: EngineAddress, stack: StackDraft, flags: PathFlags): Promise<PathPlan> {
  const { swarm, findings, location } = stack;
  const choices = parseChoices(flags, spelledDirectory(stack));
  const { own, foreign } = await examinePaths(target, stack, choices);
  if (findings.problems.size === 0)
    await compareContentOrigins(stack, (nodeId, paths) => summarizeOnNode(addressOf(target, nodeId, stack), paths));
  const steps = [
    ...own
      .filter(({ local, uses }) => /missing|empty/.test(local.kind) && uses.some((use) => use.mayCreate))
      .map((path): PathStep => ({ action: "empty", path, nodeId: swarm.nodeId, root: path.nodePath })),
    ...choosePathSteps(foreign, choices, stack),
  ];

  const rows: [string, string][] = [];
  for (const { action, path, nodeId } of steps) {
    const where = `${path.nodePath} on ${surveyedNodeName(swarm, nodeId)}`;
    if (action === "use") rows.push(["use", `${path.key}: what is in ${where}`]);
    else if (action === "create" || action === "empty") {
      if (action === "create" || !path.uses.some((use) => use.isDeployed))
        rows.push(["empty", `${path.key} starts empty, as ${where}`]);
    } else {
      const entries = await scanTree(path.clientPath).catch((error) => {
        findings.fail(path.key, `it cannot be copied: ${messageOf(error)}`);
        return [];
      });
      const files = entries.filter(({ stats }) => stats.isFile());
      const size = `${count(files.length, "file")}, ${formatSize(files.reduce((sum, { stats }) => sum + stats.size, 0n))}`;
      const kept = action === "overwrite" ? "; what is there now is moved aside" : "";
      rows.push([action, `${path.key} (${size}) to ${where}${kept}`]);
    }
  }

  const replaced = steps.flatMap(({ action, path }) =>
    action === "copy" || action === "overwrite" ? path.nodePath : [],
  );
  const restarts = stack.services.flatMap((service) => {
    const { existing } = service;
    if (!existing || Object.keys(existing.Mode).some((mode) => mode.endsWith("Job"))) return [];
    const isAffected = stack.paths.some(
      (use) =>
        use.service === service &&
        use.isDeployed &&
        replaced.some((path) => isPathWithin(path, use.nodePath) || isPathWithin(use.nodePath, path)),
    );
    return isAffected || swarm.record?.pendingRestarts.includes(existing.Name) ? existing.Name : [];
  });
  const writers = restarts.filter((name) => replaced.some((path) => deployedWriters(path, stack).includes(name)));
  for (const name of writers) rows.push(["stop", `service ${name} during the copy, because it can write there`]);

  const relative = stack.paths.filter(({ key }) => isRelativeKey(key));
  const users = relative.length > 0 ? relative.map(({ service }) => service) : stack.services.slice(0, 1);
  const nodes = new Set(
    users.flatMap((service) => nodesOfService(service, stack)).map((id) => surveyedNodeName(swarm, id)),
  );
  return {
    heading: usesDirectory(stack) ? [`Directory: ${location.directory} on ${shown([...nodes]) || "no node"}`] : [],
    rows,
    steps: steps.filter(({ action }) => action !== "use" && action !== "empty"),
    restarts,
    writers,
  };
}

const usesDirectory = ({ paths, nodeDirectory }: StackDraft): boolean =>
  nodeDirectory !== undefined || paths.some(({ key }) => isRelativeKey(key));

/** Returns undefined for a project that has nothing to remember. */
function recordFields(stack: StackDraft, pendingRestarts: readonly string[]): RecordFields | undefined {
  const { swarm, location, services } = stack;
  const uses = stack.paths.filter(({ nodePath }) => !isCommonPath(nodePath) && !nodePath.endsWith(".sock"));
  if (uses.length === 0 && !usesDirectory(stack) && !swarm.record) return undefined;
  return {
    nodeId: (uses[0]?.service ?? services[0])?.homeNodeId ?? swarm.nodeId,
    directory: usesDirectory(stack) ? location.directory : (swarm.record?.directory ?? ""),
    paths: new Map([...location.known, ...uses.map(({ key, nodePath }) => [key, nodePath] as const)]),
    pendingRestarts,
  };
}

/**
 * Records the project's paths, fills them, and then calls `deploy`. The record names a path only once it is ready, and
 * names the services to restart until they have been updated, so the next deploy completes an interrupted one.
 */
export async function withProjectPaths(
  target: EngineAddress,
  stack: StackDraft,
  { steps, restarts }: PathPlan,
  deploy: () => Promise<void>,
): Promise<void> {
  const { project, swarm, location } = stack;
  const fields = recordFields(stack, restarts);
  if (!fields) return await deploy();
  let record: ProjectRecord | undefined = await readProjectRecord(target, project.name);
  if (record?.version !== swarm.record?.version)
    throw conflict(
      `another client has deployed ${project.name} since the plan was made, so nothing was deployed; deploy again`,
    );
  const store = async (changes: Partial<RecordFields>) => {
    record = await writeProjectRecord(target, project.name, record, { ...fields, ...changes });
  };
  // A project whose directory changes still has its data in the old one until the copies are complete.
  const isMoving = !!record?.directory && record.directory !== fields.directory;
  if (steps.length > 0 && !isMoving) await store({ paths: location.known });
  for (const step of steps) await applyStep(target, stack, step);
  await store({});
  await deploy();
  await store({ pendingRestarts: [] });
}

async function applyStep(target: EngineAddress, stack: StackDraft, { action, path, nodeId, root }: PathStep) {
  const { key, clientPath, nodePath, local } = path;
  const node = surveyedNodeName(stack.swarm, nodeId);
  const say = (text: string) => writeStdout(`${printableLine(text)}\n`);
  if (action !== "create") say(`Copying ${key} to ${node}`);
  // An empty directory of the client has the owner and the mode that the user has prepared for the service.
  const body = action !== "create" || local.kind === "empty" ? treeArchive(clientPath) : emptyDirectoryArchive();
  const query = new URLSearchParams({
    root,
    below: posix.relative(root, nodePath),
    replace: String(action === "overwrite"),
  });
  try {
    const request = { method: "PUT", path: `/skein/v1/paths/content?${query}`, body, timeoutMs: 0 };
    const { keptAt } = struct({ keptAt: str })(await call(addressOf(target, nodeId, stack), request), "");
    if (keptAt) say(`The previous ${key} is kept as ${keptAt} on ${node}`);
  } catch (error) {
    const reason = body.errored instanceof SkeinError ? body.errored : error;
    throw new SkeinError(
      "unavailable",
      `failed to copy ${key} to ${node}: ${messageOf(reason)}; no service was changed`,
      {
        hint: "a path is copied completely or not at all; deploy again to continue",
      },
    );
  } finally {
    body.destroy();
  }
}
