/**
 * The files of a manager that steps down for a swarm that was recreated without it. `stepping-down/` records the
 * decision and has a copy of the manager's keys. When the node becomes a worker, etcd's directory moves into it, and it
 * is renamed to `superseded-TIME`: a complete state directory, from which `--force-new-cluster` can start a swarm.
 */
import { existsSync, readdirSync, renameSync, statSync } from "node:fs";
import { join } from "node:path";
import * as z from "zod";
import { readFileIfAny, syncDirectory, writeFileAtomic } from "../../../../base/storage/file.ts";
import { removeTree } from "../../../../base/storage/remove-tree.ts";
import { readState, writeState } from "../../../node/state-file.ts";

const KEPT = "superseded-";
const successorSchema = z.object({ nodeId: z.string(), addr: z.string() });
export type Successor = z.infer<typeof successorSchema>;

const stagingDir = (stateDir: string) => join(stateDir, "stepping-down");
const decisionFile = (stateDir: string) => join(stagingDir(stateDir), "successor.json");

/** The manager for whose swarm this one has stepped down. */
export function readSuccessor(stateDir: string): Successor | undefined {
  const text = readFileIfAny(decisionFile(stateDir));
  return text === undefined ? undefined : successorSchema.parse(JSON.parse(text));
}

export function recordStepDown(stateDir: string, successor: Successor): void {
  const dir = stagingDir(stateDir);
  const certificates = readdirSync(join(stateDir, "certificates")).map((name) => join("certificates", name));
  for (const name of [...certificates, "managers.json"]) {
    const text = readFileIfAny(join(stateDir, name));
    if (text !== undefined) writeFileAtomic(join(dir, name), text);
  }
  const state = readState(stateDir);
  // A node that is started from the copy must not find the successor, which would demote it.
  if (state) writeState(dir, { ...state, remotes: [] });
  writeFileAtomic(decisionFile(stateDir), JSON.stringify(successor));
}

/** Undoes a step-down whose data has not been moved aside yet, so that `--force-new-cluster` can use that data. */
export function cancelStepDown(stateDir: string): void {
  removeTree(decisionFile(stateDir));
  removeTree(stagingDir(stateDir));
}

/** Moves a stopped manager's data aside if it has stepped down. */
export function finishStepDown(stateDir: string): void {
  const decision = statSync(decisionFile(stateDir), { throwIfNoEntry: false });
  const dir = stagingDir(stateDir);
  if (!decision) {
    removeTree(dir);
    return;
  }
  if (!existsSync(join(dir, "etcd")) && existsSync(join(stateDir, "etcd"))) {
    renameSync(join(stateDir, "etcd"), join(dir, "etcd"));
  }
  syncDirectory(dir);
  renameSync(dir, join(stateDir, KEPT + decision.mtime.toISOString().replace(/[-:]|\.\d+/g, "")));
  syncDirectory(stateDir);
}

/** The directories with data that was kept aside. */
export const supersededData = (stateDir: string): string[] =>
  (existsSync(stateDir) ? readdirSync(stateDir) : [])
    .map((name) => (name.startsWith(KEPT) || name === "stepping-down" ? join(stateDir, name) : ""))
    .filter((dir) => dir !== "" && existsSync(join(dir, "etcd")));
