/**
 * Stores where a project's paths are, and what it was deployed from. The record is a config outside the stack, so it outlasts `docker stack rm`. Its
 * fields are labels, because those can be updated atomically.
 */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { dict, int, list, str, struct } from "../../base/go-json.ts";
import { PROJECT_RECORD_PREFIX } from "../../base/stacks/uses.ts";
import { derivedName, type StackDraft } from "./translate/draft.ts";
import type { ProjectRecord } from "./translate/inputs.ts";

const CONTENT = "The labels of this config tell skein deploy where a project's paths are on its node.\n";
const storedConfig = struct({
  ID: str,
  Version: struct({ Index: int }),
  Spec: struct({ Name: str, Labels: dict(str) }),
});

export const projectRecordName = (project: string): string => derivedName(PROJECT_RECORD_PREFIX, project);

async function readStored(target: EngineAddress, project: string) {
  const name = projectRecordName(project);
  const path = `/configs?filters=${encodeURIComponent(JSON.stringify({ name: [name] }))}`;
  return list(storedConfig)(await call(target, { path }), "").find(({ Spec }) => Spec.Name === name);
}

export async function readProjectRecord(target: EngineAddress, project: string): Promise<ProjectRecord | undefined> {
  const stored = await readStored(target, project);
  return stored && decodeProjectRecord(stored.Spec.Labels, stored.Version.Index);
}

export function decodeProjectRecord(labels: Readonly<Record<string, string>>, version: number): ProjectRecord {
  return {
    version,
    labels,
    nodeId: labels.node ?? "",
    directory: labels.directory ?? "",
    paths: new Map(
      Object.entries(labels).flatMap(([label, path]) =>
        label.startsWith("path:") ? [[label.slice("path:".length), path]] : [],
      ),
    ),
    pendingRestarts: labels.restart?.split(",").filter(Boolean) ?? [],
  };
}

export type RecordFields = Omit<ProjectRecord, "version" | "labels">;

/** Fails if another client has changed the record since `before` was read. Returns the record that is now stored. */
export async function writeProjectRecord(
  target: EngineAddress,
  project: string,
  before: ProjectRecord | undefined,
  { nodeId, directory, paths, pendingRestarts }: RecordFields,
  otherLabels: Readonly<Record<string, string>> = {},
): Promise<ProjectRecord | undefined> {
  const Labels: Record<string, string> = {
    // A later version may have added fields.
    ...Object.fromEntries(Object.entries(before?.labels ?? {}).filter(([label]) => !label.startsWith("path:"))),
    ...Object.fromEntries([...paths].map(([key, path]) => [`path:${key}`, path])),
    ...otherLabels,
    node: nodeId,
    directory,
    restart: pendingRestarts.join(","),
  };
  const entries = (labels: object) => JSON.stringify(Object.entries(labels).sort());
  if (before && entries(before.labels) === entries(Labels)) return before;
  const body = { Name: projectRecordName(project), Labels, Data: Buffer.from(CONTENT).toString("base64") };
  const path = before ? `/configs/${body.Name}/update?version=${before.version}` : "/configs/create";
  await call(target, { method: "POST", path, body });
  return await readProjectRecord(target, project);
}

/** Call once the services have their specs. */
export async function addToProjectRecord(
  target: EngineAddress,
  { project, services, swarm }: StackDraft,
  labels: Readonly<Record<string, string>>,
): Promise<void> {
  if (Object.entries(labels).every(([label, value]) => swarm.record?.labels[label] === value)) return;
  const before = await readProjectRecord(target, project.name);
  const nodeId = services[0]?.homeNodeId ?? "";
  const fields = before ?? { nodeId, directory: "", paths: new Map(), pendingRestarts: [] };
  await writeProjectRecord(target, project.name, before, fields, labels);
}
