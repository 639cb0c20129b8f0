/** Turns a Docker node's swarm directory into Skein's. */
import { randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { conflict, invalid } from "../../base/errors.ts";
import { terminateThenKill } from "../../base/process/process-supervisor.ts";
import { makeDirectory, syncDirectory } from "../../base/storage/file.ts";
import { systemClock } from "../../base/time/clock.ts";
import { identityOf, MANAGER_OU } from "../../swarm/ca/certificates.ts";
import { KEY_BYTES, parseUnlockKey } from "../../swarm/ca/encryption-at-rest.ts";
import { forgetUnlockKey, lockKeysWith, writeCredentials } from "../../swarm/ca/files.ts";
import { unlockKeyOf } from "../../swarm/manager/membership/keys/autolock.ts";
import { beginState, clearState, type StoredNode, writeState } from "../../swarm/node/state-file.ts";
import { etcdDir, runningEtcd } from "../../swarm/store/etcd/supervisor.ts";
import { sweepTlsFiles } from "../../swarm/store/etcd/tls-files.ts";
import { fromDocker, type ImportedObjects, summarizeSwarm, withNodesUnknown } from "./convert.ts";
import {
  type DockerCredentials,
  dockerMembership,
  readDockerAddresses,
  readDockerCredentials,
} from "./docker/node-files.ts";
import { type RaftState, readRaftState } from "./docker/raft-reader.ts";
import { noSummary, skeinMembership } from "./skein-node.ts";
import { checkSameObjects, fillStore, loadObjects, withStore } from "./skein-store.ts";
import type { SwarmLocation, SwarmSummary } from "./types.ts";

const STOP_TIMEOUT_MS = 5_000;

export interface DockerNode {
  readonly nodeId: string;
  readonly clusterId: string;
  readonly credentials: DockerCredentials;
  /** Set if Docker's key file is locked. */
  readonly unlockKey: Uint8Array | undefined;
  readonly state: StoredNode;
  /** Undefined on a worker. */
  readonly store: (ImportedObjects & Omit<RaftState, "objects">) | undefined;
}

/** Reads a Docker node's swarm directory and converts it in memory. Writes nothing. */
export function readDockerNode({ dockerDir, nodeAddr, unlockKey: given }: SwarmLocation): DockerNode {
  const unlockKey = given && dockerMembership(dockerDir)?.locked ? parseUnlockKey(given) : undefined;
  const credentials = readDockerCredentials(dockerDir, unlockKey);
  const { cn: nodeId, o: clusterId, ou } = identityOf(credentials.certPem);
  const state = readDockerAddresses(dockerDir, nodeAddr, ou === MANAGER_OU);
  const raft = state.manager ? readRaftState(dockerDir, credentials.dataKeys) : undefined;
  if (raft && !(raft.objects.get("cluster", clusterId) && raft.objects.get("node", nodeId))) {
    throw invalid(`the Raft log in ${dockerDir} does not hold swarm ${clusterId} with node ${nodeId}`);
  }
  const store = raft && { ...raft, ...fromDocker(raft.objects, { nodeId, addr: state.advertiseAddr }) };
  return { nodeId, clusterId, credentials, unlockKey, state, store };
}

export async function importSwarm(location: SwarmLocation): Promise<SwarmSummary> {
  const { skeinDir } = location;
  const { clusterId, credentials, nodeId, state, store, unlockKey } = readDockerNode(location);
  // A manager may have been promoted since the check.
  if (store?.members.some((member) => member.nodeId !== nodeId)) throw conflict("the swarm has other Docker managers");
  const summary = store ? summarizeSwarm(store.objects, nodeId) : noSummary;
  const existing = skeinMembership(skeinDir);
  if (existing?.nodeId === nodeId) return summary;
  if (existing) throw conflict(`${skeinDir} belongs to another swarm node`);

  await discardImport(skeinDir);
  makeDirectory(skeinDir, 0o700);
  beginState(skeinDir);
  const own = { ...credentials, dataKeys: store ? [{ generation: 0, key: randomBytes(KEY_BYTES) }] : [] };
  try {
    // Set the unlock key before the key file is first written, so that a locked swarm's keys are never stored in
    // plaintext.
    if (store) lockKeysWith(skeinDir, unlockKey ?? unlockKeyOf(store.objects.get("cluster", clusterId)));
    writeCredentials(skeinDir, own);
  } finally {
    forgetUnlockKey(skeinDir);
  }
  if (store) {
    const identity = identityOf(own.certPem);
    const objects = withNodesUnknown(store.objects);
    await withStore({ stateDir: skeinDir, credentials: { ...own, identity }, share: false }, async (backend) => {
      await fillStore(backend, { ...store, objects });
      checkSameObjects(objects, (await loadObjects(backend)).objects);
    });
  }
  // Write the state file last, because the daemon ignores the directory without it. If a partial store were served,
  // nodes would remove the tasks that it lacks.
  writeState(skeinDir, state);
  syncDirectory(join(skeinDir, ".."));
  return summary;
}

export async function discardImport(skeinDir: string): Promise<void> {
  const orphan = runningEtcd(skeinDir);
  if (orphan) await terminateThenKill(orphan.process, STOP_TIMEOUT_MS, systemClock);
  const hadEtcd = existsSync(etcdDir(skeinDir));
  clearState(skeinDir);
  if (hadEtcd) sweepTlsFiles();
}
