/**
 * Keeps apart two repositories whose directories have the same name, and would so become one stack. The project's record
 * stores where the last release came from.
 */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { shellWord } from "../../base/quoting.ts";
import type { LoadedProject } from "./compose.ts";
import type { ProjectRecord } from "./translate/inputs.ts";

/** Returns "" outside a Git repository, and without Git. */
export const askGit = (cwd: string, ...args: string[]): Promise<string> =>
  promisify(execFile)("git", args, { cwd }).then(
    ({ stdout }) => stdout.trim(),
    () => "",
  );

/** The owner and name in a remote's URL. The host is left out, because SSH may know it by an alias. */
export function repositoryName(url: string): string {
  const path = url.replace(/^(?:[a-z][a-z+]*:\/\/[^/]*|[^/]*:)/i, "").replace(/(?:\/?\.git)?\/*(?:[?#].*)?$/i, "");
  // Azure has `_git` only in its HTTPS URLs.
  const segments = path.split("/").filter((segment) => !["", "~", "_git"].includes(segment));
  return segments.slice(-2).join("/").toLowerCase();
}

/** The record's labels for a project in this directory. There are none without an origin. */
export async function repositoryLabels(directory: string): Promise<Record<string, string>> {
  const [url, prefix] = await Promise.all([
    askGit(directory, "remote", "get-url", "origin"),
    askGit(directory, "rev-parse", "--show-prefix"),
  ]);
  const repository = repositoryName(url);
  return repository ? { repository, "repository-path": prefix.replace(/\/$/, "") } : {};
}

export const recordedPlace = ({ repository, "repository-path": path }: ProjectRecord["labels"]): string | undefined =>
  repository && `${path ? `${path} in ` : ""}the repository ${repository}`;

export async function repositoryProblem(
  { project, directory, isNamedByDirectory }: Pick<LoadedProject, "project" | "directory" | "isNamedByDirectory">,
  record: Pick<ProjectRecord, "labels"> | undefined,
): Promise<string | undefined> {
  const last = isNamedByDirectory && record && recordedPlace(record.labels);
  const own = last && recordedPlace(await repositoryLabels(directory));
  if (!own || own === last) return undefined;
  return (
    `the stack ${project.name} was deployed from ${last}, and this directory of the same name is ${own}. ` +
    "If this is another project, give it its own name, with name: in the Compose file. " +
    `If it is the same one, as after a move or in a fork, add -p ${shellWord(project.name)}, or name: ${project.name} to the file`
  );
}
