/** Turns a Skein node's swarm directory into Docker's. */
import { randomBytes } from "node:crypto";
import { existsSync, renameSync } from "node:fs";
import { dirname, join } from "node:path";
import { conflict, invalid } from "../../base/errors.ts";
import { isEmptyDirectory, makeDirectory, syncDirectory } from "../../base/storage/file.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { KEY_BYTES } from "../../swarm/ca/encryption-at-rest.ts";
import { AddressBook } from "../../swarm/manager/membership/leadership/address-book.ts";
import { hasEtcdData } from "../../swarm/store/etcd/supervisor.ts";
import type { Reader } from "../../swarm/store/memory.ts";
import { summarizeSwarm, swarmStateForDocker } from "./convert.ts";
import { dockerMembership, writeDockerNode } from "./docker/node-files.ts";
import { readRaftState } from "./docker/raft-reader.ts";
import { writeRaftState } from "./docker/raft-writer.ts";
import { noSummary, readSkeinNode, type SkeinNode } from "./skein-node.ts";
import { checkSameObjects, loadObjects, withStore } from "./skein-store.ts";
import type { SwarmLocation, SwarmSummary } from "./types.ts";

/** Reads the address book instead of the store, which has no quorum when one of several etcd members runs alone. */
export const hasOtherManagers = (skeinDir: string): boolean => new AddressBook(skeinDir).nodes.length > 1;

/** Loads all objects of a manager's store. With `share`, it uses the daemon's etcd if that is running. */
export async function readSkeinStore(
  stateDir: string,
  { credentials }: SkeinNode,
  share: boolean,
): Promise<{ objects: Reader; revision: bigint }> {
  if (!hasEtcdData(stateDir)) throw invalid(`${stateDir} holds no swarm store`);
  const store = await withStore({ stateDir, credentials, share }, loadObjects);
  const clusterId = credentials.identity.o;
  if (!store.objects.get("cluster", clusterId)) throw invalid(`the swarm store holds no cluster ${clusterId}`);
  return store;
}

export async function exportSwarm(location: SwarmLocation, dockerVersion: string): Promise<SwarmSummary> {
  const { dockerDir, skeinDir, unlockKey } = location;
  const node = readSkeinNode(skeinDir, unlockKey);
  const { credentials, state } = node;
  const nodeId = credentials.identity.cn;
  if (state.manager && hasOtherManagers(skeinDir)) throw conflict("the swarm has other Skein managers");
  const store = state.manager ? await readSkeinStore(skeinDir, node, false) : undefined;
  const summary = store ? summarizeSwarm(store.objects, nodeId) : noSummary;
  // A dockerd that is in no swarm creates an empty directory.
  if (existsSync(dockerDir) && !isEmptyDirectory(dockerDir)) {
    if (dockerMembership(dockerDir)?.nodeId === nodeId) return summary;
    throw conflict(`${dockerDir} exists and does not belong to this node`);
  }

  const staging = `${dockerDir}.exporting`;
  removeTree(staging);
  makeDirectory(staging, 0o700);
  const dataKey = randomBytes(KEY_BYTES);
  writeDockerNode(staging, state, { ...credentials, dataKeys: store ? [dataKey] : [] }, node.unlockKey);
  if (store) {
    const index = store.revision + 1n;
    const objects = swarmStateForDocker(store.objects, index, dockerVersion);
    const member = { raftId: randomBytes(8).readBigUInt64LE() | 1n, nodeId, addr: state.advertiseAddr };
    writeRaftState(staging, { member, objects, index, dataKey });
    checkSameObjects(objects, readRaftState(staging, [dataKey]).objects);
    syncDirectory(join(staging, "raft"));
  }
  renameSync(staging, dockerDir);
  syncDirectory(dirname(dockerDir));
  return summary;
}
