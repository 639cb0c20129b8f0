/** What a node keeps of its membership besides certificates and tasks: `<stateDir>/state.json`. */
import { existsSync, readdirSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import * as z from "zod";
import { errnoOf } from "../../base/errors.ts";
import { readFileIfAny, writeFileAtomic } from "../../base/storage/file.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";

/** What a later version keeps beside these is written back as it came. */
const schema = z.looseObject({
  /** "ip:port" on which the manager listens, or would. */
  listenAddr: z.string(),
  /** "host:port" told to others. */
  advertiseAddr: z.string(),
  /** "" = as advertiseAddr. */
  dataPathAddr: z.string(),
  /** The advertised address was detected, not given by the user. Earlier versions did not record that. */
  autoAddress: z.boolean().optional(),
  /** Those of the three addresses above that this host has had, without ports. The others are behind NAT. */
  localAddrs: z.array(z.string()).optional(),
  /** `advertiseAddr` before the host lost it. */
  previousAddr: z.string().optional(),
  /** Another host has this node's identity: the refusal's text. */
  duplicate: z.string().optional(),
  /** When this manager signed its own certificate that ends at `notAfter`; its validity starts long before. Wall milliseconds. */
  selfSigned: z.object({ at: z.number(), notAfter: z.number() }).optional(),
  /** Whether this host runs a manager. A promoted node's certificate says so before it is true. */
  manager: z.boolean(),
  /** Managers to come back to. */
  remotes: z.array(z.object({ nodeId: z.string(), addr: z.string() })),
  /** A join that has not yet led to a certificate; gone as soon as it has. */
  join: z.object({ remoteAddrs: z.array(z.string()), token: z.string(), availability: z.number() }).optional(),
});

export type StoredNode = z.infer<typeof schema>;

const path = (stateDir: string) => join(stateDir, "state.json");

/** Undefined when this host is in no swarm. Throws when the file cannot be understood. */
export function readState(stateDir: string): StoredNode | undefined {
  const text = readFileIfAny(path(stateDir));
  return text === undefined ? undefined : schema.parse(parseDocument("membership", text));
}

export function writeState(stateDir: string, state: StoredNode): void {
  writeFileAtomic(path(stateDir), `${JSON.stringify(state, null, 2)}\n`);
}

/** Forgets everything that this host knew of its swarm. Throws when some of it cannot go; it means nothing any more. */
export function clearState(stateDir: string): void {
  // The state file first: what is left of the rest without it means nothing.
  removeTree(path(stateDir));
  if (!existsSync(stateDir)) return;
  for (const name of readdirSync(stateDir)) removeTree(join(stateDir, name));
  try {
    rmdirSync(stateDir);
  } catch (error) {
    // It may be a disk of its own.
    if (errnoOf(error) !== "EBUSY") throw error;
  }
}
