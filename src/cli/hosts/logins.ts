/** Remembers each node's SSH login on this machine. The swarm does not store them, so no node can redirect a login. */
import { homedir } from "node:os";
import { join } from "node:path";
import { invalid, messageOf } from "../../base/errors.ts";
import { dict, str, struct } from "../../base/go-json.ts";
import { readFileIfAny, writeFileAtomic } from "../../base/storage/file.ts";
import { formats, parseDocument } from "../../base/storage/storage-versions.ts";

const loginsFile = (): string => join(process.env.XDG_CONFIG_HOME || join(homedir(), ".config"), "skein/logins.json");

/** Returns the logins by the swarm's ID, and then by the node's. */
export function readLogins(path = loginsFile()): Record<string, Record<string, string>> {
  try {
    return struct({ swarms: dict(dict(str)) })(parseDocument("logins", readFileIfAny(path) ?? "{}"), "").swarms;
  } catch (error) {
    throw invalid(`failed to read ${path}: ${messageOf(error)}; remove it, and list the hosts' logins`);
  }
}

const writeLogins = (path: string, swarms: ReturnType<typeof readLogins>): void =>
  writeFileAtomic(path, `${JSON.stringify({ format: formats.logins, swarms }, null, 2)}\n`);

/** A login leads to one node, so this forgets the node that it led to before. */
export function rememberLogin(swarmId: string, nodeId: string, login: string, path = loginsFile()): void {
  const known = readLogins(path);
  if (known[swarmId]?.[nodeId] === login) return;
  const swarms: typeof known = {};
  for (const [id, nodes] of Object.entries(known)) {
    const others = Object.entries(nodes).filter(([, other]) => other !== login);
    if (others.length > 0) swarms[id] = Object.fromEntries(others);
  }
  swarms[swarmId] = { ...swarms[swarmId], [nodeId]: login };
  writeLogins(path, swarms);
}

export function forgetLogin(swarmId: string, nodeId: string, path = loginsFile()): void {
  const { [swarmId]: { [nodeId]: login, ...rest } = {}, ...others } = readLogins(path);
  if (login) writeLogins(path, { ...others, ...(Object.keys(rest).length > 0 && { [swarmId]: rest }) });
}
