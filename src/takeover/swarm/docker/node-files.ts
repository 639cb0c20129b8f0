/**
 * Reads and writes the files that every Docker swarm node has: its certificates, its addresses and its manager list.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import * as z from "zod";
import { messageOf, SkeinError } from "../../../base/errors.ts";
import { formatHostPort } from "../../../base/net/host-port.ts";
import { readFileIfAny, writeFileAtomic } from "../../../base/storage/file.ts";
import { identityOf, keyMatches, MANAGER_OU } from "../../../swarm/ca/certificates.ts";
import { certificatePaths } from "../../../swarm/ca/files.ts";
import { parseHostPort } from "../../../swarm/node/addresses.ts";
import { stateOfInit } from "../../../swarm/node/requests.ts";
import type { StoredNode } from "../../../swarm/node/state-file.ts";
import type { SwarmMembership } from "../types.ts";
import { type DockerKeys, formatKeyFile, isLockedKeyFile, parseKeyFile } from "./key-file.ts";

const text = z.string().default("");
const startConfig = z.object({
  LocalAddr: text,
  RemoteAddr: text,
  ListenAddr: text,
  AdvertiseAddr: text,
  DataPathAddr: text,
  JoinInProgress: z.boolean().default(false),
});
const peers = z.array(z.object({ node_id: text, addr: z.string() })).nullable();

const CONFIG_FILE = "docker-state.json";
const PEERS_FILE = "state.json";

export interface DockerCredentials extends DockerKeys {
  readonly rootPem: string;
  readonly certPem: string;
}

/** Adds the file's name to whatever error reading it causes. */
function read<T>(file: string, parse: (content: string) => T, ifMissing?: string): T {
  try {
    return parse(ifMissing === undefined ? readFileSync(file, "utf8") : (readFileIfAny(file) ?? ifMissing));
  } catch (cause) {
    throw new SkeinError("invalid", `failed to read ${file}: ${messageOf(cause)}`, { cause });
  }
}

const readConfig = (dir: string) => read(join(dir, CONFIG_FILE), (content) => startConfig.parse(JSON.parse(content)));

/** Returns undefined outside a swarm. The node ID is empty while the node waits for its first certificate. */
export function dockerMembership(dir: string): SwarmMembership | undefined {
  if (readFileIfAny(join(dir, CONFIG_FILE)) === undefined) return undefined;
  const paths = certificatePaths(dir);
  const identity = read(paths.cert, (pem) => (pem ? identityOf(pem) : undefined), "");
  return {
    nodeId: identity?.cn ?? "",
    role: identity?.ou === MANAGER_OU ? "manager" : "worker",
    locked: read(paths.key, isLockedKeyFile, ""),
  };
}

export const isJoining = (dir: string): boolean => readConfig(dir).JoinInProgress;

export function readDockerCredentials(dir: string, unlockKey: Uint8Array | undefined): DockerCredentials {
  const paths = certificatePaths(dir);
  const keys = read(paths.key, (content) => parseKeyFile(content, unlockKey));
  // An interrupted renewal leaves the new key's certificate under a temporary name.
  const certPem = [paths.cert, join(dir, "certificates", ".swarm-node.crt")]
    .map((file) => read(file, (pem) => (pem && keyMatches(pem, keys.keyPem) ? pem : undefined), ""))
    .find((pem) => pem !== undefined);
  if (!certPem) throw new SkeinError("invalid", `${paths.key} does not belong to ${paths.cert}`);
  return { ...keys, certPem, rootPem: read(paths.root, (pem) => pem) };
}

/** Skein's `state.json` for this Docker node. */
export function readDockerAddresses(dir: string, nodeAddr: string, manager: boolean): StoredNode {
  const config = readConfig(dir);
  const known = read(join(dir, PEERS_FILE), (content) => peers.parse(JSON.parse(content)), "null") ?? [];
  const state = stateOfInit({
    listenAddr: config.ListenAddr,
    advertiseAddr: config.AdvertiseAddr || nodeAddr || config.LocalAddr,
    dataPathAddr: config.DataPathAddr,
    autoAddress: config.AdvertiseAddr === "" && !manager,
  });
  if (manager) return state;
  const remotes = known.map(({ addr, node_id }) => ({ nodeId: node_id, addr }));
  if (remotes.length === 0 && config.RemoteAddr) remotes.push({ nodeId: "", addr: config.RemoteAddr });
  return { ...state, manager, remotes };
}

export function writeDockerNode(
  dir: string,
  state: StoredNode,
  { certPem, dataKeys, keyPem, rootPem }: DockerCredentials,
  unlockKey: Uint8Array | undefined,
): void {
  const paths = certificatePaths(dir);
  writeFileAtomic(paths.root, rootPem, 0o644);
  writeFileAtomic(paths.cert, certPem, 0o644);
  writeFileAtomic(paths.key, formatKeyFile(keyPem, dataKeys[0], unlockKey));
  const remotes = state.manager ? [{ nodeId: identityOf(certPem).cn, addr: state.advertiseAddr }] : state.remotes;
  const listen = parseHostPort(state.listenAddr);
  const advertised = parseHostPort(state.advertiseAddr);
  const isWildcard = ["0.0.0.0", "::"].includes(listen.host);
  const isDetected = state.autoAddress && !state.manager;
  const isLocal = !isDetected && state.localAddrs?.includes(advertised.host);
  const config: z.infer<typeof startConfig> = {
    // If LocalAddr is empty, Docker takes the source address of the route to RemoteAddr.
    LocalAddr: isWildcard ? (isLocal ? advertised.host : "") : listen.host,
    RemoteAddr: remotes[0]?.addr ?? "",
    ListenAddr: formatHostPort(listen),
    AdvertiseAddr: isDetected ? "" : state.advertiseAddr,
    DataPathAddr: state.dataPathAddr,
    JoinInProgress: false,
  };
  writeFileAtomic(
    join(dir, PEERS_FILE),
    JSON.stringify(remotes.map(({ addr, nodeId }) => ({ node_id: nodeId, addr }))),
  );
  writeFileAtomic(join(dir, CONFIG_FILE), JSON.stringify(config));
}
