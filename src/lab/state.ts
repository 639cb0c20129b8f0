/** The persisted state of a running lab: its parameters and the processes it started. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import * as z from "zod";
import { readFileIfAny, writeFileAtomic } from "../base/storage/file.ts";

const processRef = z.object({ pid: z.number().int().positive(), startTime: z.string() });
const hostState = z.object({ holder: processRef, init: processRef, daemon: processRef.optional() });
const labState = z.object({
  name: z.string(),
  subnet: z.string(),
  hosts: z.array(z.string()),
  /** The engine of each host that does not run skeind. */
  engines: z.record(z.string(), z.enum(["skeind", "dockerd"])).default({}),
  /** The Docker Hub mirror; "" for none. */
  mirror: z.string().default(""),
  /** False until creation has finished, which identifies a partially created lab. */
  complete: z.boolean(),
  running: z.record(z.string(), hostState),
  /** The owner process, if any (see owner.ts). */
  owner: processRef.optional(),
  /** The web console's process (see console.ts). */
  console: processRef.optional(),
});

/** The daemon that serves the Engine API on a host. */
export type EngineKind = "skeind" | "dockerd";

export type LabState = z.infer<typeof labState>;

const file = (name: string) => join("/run/skein", name, "lab.json");

/** Loads a lab's state, or returns undefined if there is none. A corrupt file counts as a partially created lab. */
export function loadState(name: string): LabState | undefined {
  const text = readFileIfAny(file(name));
  if (text === undefined) return undefined;
  try {
    return labState.parse(JSON.parse(text));
  } catch {
    return { name, subnet: "", hosts: [], engines: {}, mirror: "", complete: false, running: {} };
  }
}

export function saveState(state: LabState): void {
  writeFileAtomic(file(state.name), JSON.stringify(state), 0o644);
}

export function forgetState(name: string): void {
  rmSync(file(name), { force: true });
}
