/**
 * Decides, for each relative path that a project mounts, whether a node keeps what it has, gets the client's copy, or
 * starts empty. This file does no I/O.
 */
import { posix } from "node:path";
import { ONE_OFF_LABEL, STACK_LABEL } from "../../../base/policy/identity.ts";
import { shellWord } from "../../../base/quoting.ts";
import { type PathSummary, signaturesDiffer } from "../../../base/storage/path-summary.ts";
import { shown } from "../../../base/text.ts";
import { isPathWithin } from "./contents.ts";
import type { PathUse, StackDraft } from "./draft.ts";
import { surveyedNodeName } from "./inputs.ts";
import { deployedMounts, isRelativeKey, nodesOfService } from "./paths.ts";

export type PathFlag = "--copy" | "--use-node" | "--overwrite";
/** The user's choices, by the client's absolute path. */
export type PathChoices = ReadonlyMap<string, PathFlag>;

/** A mounted path, or a path within one that a flag names. */
export interface ProjectPath {
  readonly key: string;
  readonly clientPath: string;
  readonly nodePath: string;
  readonly nodeIds: readonly string[];
  /** Empty if only a flag names the path. */
  readonly uses: readonly PathUse[];
}

export interface ExaminedPath extends ProjectPath {
  readonly local: PathSummary;
  /** What each node has, or why that is unknown. */
  readonly onNodes: ReadonlyMap<string, PathSummary | string>;
}

export interface PathStep {
  readonly action: "copy" | "overwrite" | "create" | "use" | "empty";
  readonly path: ExaminedPath;
  readonly nodeId: string;
  /** The outermost mounted path of the node that contains this one. */
  readonly root: string;
}

/** Lists the paths to examine, each after those that contain it. */
export function listProjectPaths(stack: StackDraft, choices: PathChoices): ProjectPath[] {
  const relative = stack.paths.filter(({ key }) => isRelativeKey(key));
  const mounted = [...Map.groupBy(relative, ({ key }) => key).values()].flatMap((uses): ProjectPath[] => {
    const nodeIds = [...new Set(uses.flatMap(({ service }) => nodesOfService(service, stack)))];
    return uses.slice(0, 1).map(({ key, clientPath, nodePath }) => ({ key, clientPath, nodePath, nodeIds, uses }));
  });
  const byDepth = (a: ProjectPath, b: ProjectPath) => a.clientPath.length - b.clientPath.length;
  mounted.sort(byDepth);
  const named = [...choices].flatMap(([clientPath, flag]) => {
    if (mounted.some((path) => path.clientPath === clientPath)) return [];
    const outer = mounted.findLast((path) => isPathWithin(path.clientPath, clientPath));
    const coversMounts = flag !== "--overwrite" && mounted.some((path) => isPathWithin(clientPath, path.clientPath));
    if (coversMounts) return [];
    if (outer && flag !== "--use-node") {
      const rest = posix.relative(outer.clientPath, clientPath);
      return {
        ...outer,
        key: `${outer.key}/${rest}`,
        clientPath,
        nodePath: posix.join(outer.nodePath, rest),
        uses: [],
      };
    }
    const keys = mounted.map(({ key }) => key).join(", ") || "none";
    stack.findings.fail(
      `${flag} ${clientPath}`,
      `this is not one of the relative paths that the services mount: ${keys}`,
    );
    return [];
  });
  return [...mounted, ...named].sort(byDepth);
}

const hasContent = ({ kind }: PathSummary): boolean => kind === "file" || kind === "directory";
const hasFiles = (summary: PathSummary): boolean =>
  hasContent(summary) && (summary.files.length > 0 || !summary.isListed);
const isWritable = ({ uses }: ProjectPath): boolean => uses.some((use) => use.isWritable);
const contains = (outer: ProjectPath, inner: ProjectPath): boolean =>
  outer !== inner && isPathWithin(outer.nodePath, inner.nodePath);

export function fileDifferences(local: PathSummary, node: PathSummary) {
  const ours = new Map(local.files.map(({ name, signature }) => [name, signature]));
  const theirs = new Map(node.files.map(({ name, signature }) => [name, signature]));
  return {
    changed: [...ours].flatMap(([name, signature]) =>
      signaturesDiffer(signature, theirs.get(name) ?? signature) ? name : [],
    ),
    onlyHere: node.isListed ? [...ours.keys()].filter((name) => !theirs.has(name)) : [],
    onlyThere: local.isListed ? [...theirs.keys()].filter((name) => !ours.has(name)) : [],
  };
}

/** Whether a file is data. Only a file that no service can write is a setting, which a client's copy may replace. */
export const isServiceData = (nodePath: string, writable: readonly string[]): boolean =>
  writable.some((path) => isPathWithin(path, nodePath));

const isIdentical = (local: PathSummary, node: PathSummary): boolean =>
  local.kind === node.kind &&
  [local, node].every(({ isListed, isRead }) => isListed && isRead) &&
  Object.values(fileDifferences(local, node)).flat().length === 0;

/** What the decision about one path depends on. */
interface PathCase {
  readonly path: ExaminedPath;
  readonly all: readonly ExaminedPath[];
  readonly choices: PathChoices;
  /** The flag that names the path, or else the nearest directory around it. */
  readonly choice: PathFlag | undefined;
  /** Whether the project has used the node's path before, so that the choice has been made. */
  readonly isSettled: boolean;
  /** Whether the content is too valuable or too private to copy without being asked. */
  readonly needsChoice: boolean;
  /** The paths of the node that any service of the project can write. */
  readonly writable: readonly string[];
  readonly nodes: readonly { id: string; found: PathSummary; where: string }[];
  add(action: PathStep["action"], nodeId: string): void;
  fail(text: string): void;
  note(text: string): void;
}

export function choosePathSteps(all: readonly ExaminedPath[], choices: PathChoices, stack: StackDraft): PathStep[] {
  const { swarm, findings, location } = stack;
  const steps: PathStep[] = [];
  const refused: ExaminedPath[] = [];
  const writable = stack.paths.flatMap((use) => (use.isWritable ? use.nodePath : []));
  for (const path of all) {
    const { key, clientPath, nodePath, local, uses } = path;
    if (refused.some((outer) => contains(outer, path))) continue;
    const nearest = [...choices]
      .filter(([named, flag]) => (flag === "--overwrite" ? named === clientPath : isPathWithin(named, clientPath)))
      .sort(([a], [b]) => b.length - a.length)[0];
    const root = all.find((outer) => outer.uses.length > 0 && isPathWithin(outer.nodePath, nodePath)) ?? path;
    const placeOn = (id: string) => `${nodePath} on ${surveyedNodeName(swarm, id)}`;
    const isCopiedWithOuter = (id: string) =>
      steps.some(
        (step) => ["copy", "overwrite"].includes(step.action) && step.nodeId === id && contains(step.path, path),
      );
    const decision: PathCase = {
      path,
      all,
      choices,
      choice: nearest?.[1],
      isSettled: uses.length === 0 || location.known.get(key) === nodePath,
      needsChoice:
        hasFiles(local) &&
        (!/^\.(?:\/|$)/.test(key) ||
          isWritable(path) ||
          all.some((inner) => contains(path, inner) && isWritable(inner) && hasFiles(inner.local))),
      writable,
      nodes: [...path.onNodes].flatMap(([id, found]) =>
        typeof found === "string" ? [] : { id, found: isCopiedWithOuter(id) ? local : found, where: placeOn(id) },
      ),
      add: (action, nodeId) => void steps.push({ action, path, nodeId, root: root.nodePath }),
      fail(text) {
        refused.push(path);
        findings.fail(key, text);
      },
      note: (text) => findings.note(key, text),
    };
    if (hasContent(local) && path.nodeIds.some(isCopiedWithOuter)) {
      if (decision.choice === "--use-node")
        decision.fail("it is copied with the directory around it, despite --use-node");
      continue;
    }
    const unknown = [...path.onNodes].flatMap(([id, found]) =>
      typeof found === "string" ? `failed to examine ${placeOn(id)}: ${found}` : [],
    );
    const isNeeded =
      decision.choice === "--overwrite" ||
      (hasContent(local) && !decision.isSettled && decision.choice !== "--use-node" && decision.nodes.length === 0);
    for (const text of unknown) (isNeeded ? decision.fail : decision.note)(text);
    if (decision.nodes.length === 0 || (unknown.length > 0 && isNeeded)) continue;
    if (decision.choice === "--overwrite") overwrite(decision, stack);
    else if (decision.nodes.some(({ found }) => hasContent(found) || found.kind === "other")) keepNodeContent(decision);
    else if (unknown.length === 0 || !decision.isSettled) fillVacantPath(decision, stack);
  }
  return steps;
}

/**
 * The deployed services that can write at, below or around a path of the node, whatever the file says now. A mount
 * around it counts only within the project, because another stack's file manager may mount all of /srv.
 */
export function deployedWriters(nodePath: string, { swarm, project }: StackDraft): string[] {
  return swarm.services.flatMap(({ Spec }) => {
    const isOwn = Spec.Labels[STACK_LABEL] === project.name;
    const writes = deployedMounts(Spec).some(
      ({ path, isWritable }) => isWritable && (isPathWithin(nodePath, path) || (isOwn && isPathWithin(path, nodePath))),
    );
    return writes && !Spec.Labels[ONE_OFF_LABEL] ? Spec.Name : [];
  });
}

function overwrite({ path, all, choices, nodes, add, fail }: PathCase, stack: StackDraft): void {
  if (!hasContent(path.local)) {
    fail("--overwrite needs content on this machine");
    return;
  }
  const outsiders = deployedWriters(path.nodePath, stack).filter(
    (name) => !stack.services.some(({ existing }) => existing?.Name === name),
  );
  for (const { id, found, where } of nodes) {
    if (isIdentical(path.local, found)) continue;
    const data = all.find((inner) => {
      const there = inner.onNodes.get(id);
      const isNamed = choices.get(inner.clientPath) === "--overwrite";
      return contains(path, inner) && isWritable(inner) && !isNamed && typeof there === "object" && hasContent(there);
    });
    if (found.kind === "other") fail(`${where} is a dangling link or a special file, which is not overwritten`);
    else if (data) fail(`--overwrite would also replace the data in ${data.key}; name only the paths to replace`);
    else if (outsiders.length > 0)
      fail(
        `--overwrite would replace data of ${shown(outsiders)}, which this deploy does not include; ` +
          "name only the paths to replace, add its --profile, or remove it first",
      );
    else add(hasContent(found) ? "overwrite" : "copy", id);
  }
}

function keepNodeContent(decision: PathCase): void {
  const { path, choice, isSettled, needsChoice, writable, nodes, add, fail, note } = decision;
  const { key, local } = path;
  for (const { id, found, where } of nodes) {
    if (found.kind === "missing" || found.kind === "empty") {
      const mayCopy = choice === "--copy" || (!choice && !needsChoice);
      if (!isSettled && hasContent(local) && mayCopy) add("copy", id);
      else if (!isSettled) note(`warning: ${where} is ${found.kind}, unlike on other nodes that may run its services`);
      continue;
    }
    if (!isSettled) add("use", id);
    if (!hasContent(local) || isIdentical(local, found)) continue;
    if (!isSettled && (choice === "--copy" || (!choice && needsChoice))) {
      const word = shellWord(key);
      const other = isServiceData(path.nodePath, writable)
        ? `. It may be the services' data, which --overwrite ${word} would take from them`
        : `, or replace it with --overwrite ${word}`;
      fail(`both this machine and ${where} have content; keep the node's with --use-node ${word}${other}`);
    } else for (const text of differenceNotes(decision, found, where)) note(text);
  }
}

function differenceNotes({ path, writable }: PathCase, found: PathSummary, where: string): string[] {
  const { key, local, nodePath } = path;
  const { changed, onlyHere, onlyThere } = fileDifferences(local, found);
  const isData = (name: string) => isServiceData(posix.join(nodePath, name), writable);
  const isSetting = (name: string) => !isData(name);
  const named = (names: readonly string[]) => shown(names.map((name) => (name ? `${key}/${name}` : key)));
  const describe = (lists: Record<string, readonly string[]>) =>
    Object.entries(lists)
      .flatMap(([title, names]) => (names.length > 0 ? `${title}: ${named(names)}` : []))
      .join("; ");
  const settings = describe({
    different: changed.filter(isSetting),
    "only on this machine": onlyHere.filter(isSetting),
    "only on the node": onlyThere.filter(isSetting),
  });
  const data = describe({ different: changed.filter(isData), "only on this machine": onlyHere.filter(isData) });
  const isPartial = !local.isListed || !found.isListed || !local.isRead || !found.isRead;
  const limit = isPartial ? " Not everything was compared, because of its size or its permissions." : "";
  const notes = [
    settings &&
      `warning: the services use ${where}, which differs from this machine's (${settings}). ` +
        `To replace a file or directory, name it with --overwrite.${limit}`,
    data &&
      `the services keep their data in ${where}, which differs from this machine's (${data}). ` +
        `A file that a service can write is not treated as a setting.${limit}`,
  ].filter(Boolean);
  return notes.length === 0 && isPartial ? [`the services use ${where}.${limit}`] : notes;
}

/** No node has content at the path. */
function fillVacantPath(decision: PathCase, { isRemote }: StackDraft): void {
  const { path, choice, isSettled, needsChoice, nodes, add, fail, note } = decision;
  const { key, local, uses } = path;
  const word = shellWord(key);
  const where = shown(nodes.map((node) => node.where));
  const exists = nodes.some(({ found }) => found.kind === "empty");
  const addEach = (action: (found: PathSummary) => PathStep["action"]) => {
    for (const { id, found } of nodes) add(action(found), id);
  };
  if (isSettled && !exists && uses.length > 0)
    note(`warning: the project has used ${where} before, but it is missing now`);

  if (hasContent(local) && (choice === "--copy" || (!choice && !needsChoice && !(isSettled && exists)))) {
    addEach(() => "copy");
  } else if (hasContent(local) && !choice && !(isSettled && exists)) {
    const others =
      local.kind === "file"
        ? uses.length > 0 && isWritable(path)
          ? ", or mount it with :ro"
          : ""
        : `, or start empty with --use-node ${word}`;
    const moved = isRemote ? "" : ". If the project has moved, name its directory with --node-directory";
    fail(`it has content on this machine, but ${where} has none; copy it with --copy ${word}${others}${moved}`);
  } else if (local.kind === "file" && !(isSettled && exists)) {
    fail(`${where} has no such file to use; copy it with --copy ${word}`);
  } else if (uses.length === 0) {
    fail("--copy needs content on this machine");
  } else if (exists || (!choice && uses.some((use) => use.isDeployed))) {
    // A path that has disappeared under a service may be on a disk that is not mounted, so it is not created again.
    addEach(() => "empty");
    if (hasContent(local)) note(`${where} is empty, unlike on this machine; to fill it, add --copy ${word}`);
  } else if (local.kind === "empty" || choice === "--use-node" || uses.some((use) => use.mayCreate)) {
    addEach(() => "create");
  } else {
    fail(
      `it exists neither on this machine nor as ${where}; create it, or mount an empty directory with --use-node ${word}`,
    );
  }
}
