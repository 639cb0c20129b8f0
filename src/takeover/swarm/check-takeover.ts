/** The swarm's obstacles to a takeover of this Docker node. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { messageOf } from "../../base/errors.ts";
import { announceDefaultPins, announceDirectoryPins } from "../../swarm/manager/deciding/volumes/pins/announcement.ts";
import { unlockKeyOf } from "../../swarm/manager/membership/keys/autolock.ts";
import { requiredEncryptionOf, spiFixFor } from "../../swarm/manager/deciding/overlay/encryption.ts";
import { supportedVersionOf } from "../../swarm/store/etcd/version.ts";
import { dockerMembership, isJoining } from "./docker/node-files.ts";
import { WAL_DIR } from "./docker/raft-reader.ts";
import { readDockerTasks } from "./docker/task-db.ts";
import { DamagedRaftLog } from "./docker/wal.ts";
import { dryRun } from "./dry-run.ts";
import { confirm, hostnameOf, nameIn, refuse, warn } from "./findings.ts";
import { type DockerNode, readDockerNode } from "./import.ts";
import { localDataFindings } from "./local-data.ts";
import { skeinMembership } from "./skein-node.ts";
import { expiredCertificate, swarmHealth } from "./swarm-health.ts";
import type { SwarmCheckOptions, TakeoverFinding } from "./types.ts";
import { unknownSwarmFields, unknownTaskFields } from "./unknown-fields.ts";
import { unsupportedObjects } from "./unsupported.ts";

const foreignNames: Readonly<Record<string, string>> = { volume: "cluster volume" };

/** A running manager may replace a snapshot or a segment between two reads, so only a repeated failure counts. */
function readTwice(options: SwarmCheckOptions): DockerNode {
  try {
    return readDockerNode(options);
  } catch {
    return readDockerNode(options);
  }
}

export async function checkSwarmTakeover(options: SwarmCheckOptions, now = Date.now()): Promise<TakeoverFinding[]> {
  const { dockerDir, skeinDir } = options;
  let node: DockerNode;
  try {
    const membership = dockerMembership(dockerDir);
    if (!membership) return [];
    if (isJoining(dockerDir) || membership.nodeId === "") {
      return [refuse("this node", "it is joining the swarm", "wait until `docker info` shows it as active")];
    }
    // A demoted manager deletes its Raft log before it gets a worker's certificate. `docker info` does not show this.
    if (membership.role === "manager" && !existsSync(join(dockerDir, WAL_DIR))) {
      return [refuse("this node", "Docker is still changing its role", "try again in a minute")];
    }
    node = readTwice(options);
  } catch (error) {
    const remedy =
      error instanceof DamagedRaftLog
        ? "promote another node and take that one over instead, or restore Docker's swarm directory from a backup"
        : "for a locked swarm, give the key that `docker swarm unlock-key` shows; else repair the file";
    return [refuse("swarm", messageOf(error), remedy)];
  }
  const findings = expiredCertificate(node.credentials.certPem, now);
  if (skeinMembership(skeinDir)) {
    findings.push(
      refuse("Skein", `it is already in a swarm (${skeinDir})`, "leave that swarm, or choose another data root"),
    );
  }
  if (!node.state.manager && node.state.remotes.length === 0) {
    findings.push(refuse("this node", "it knows no manager", "wait until it is connected to the swarm"));
  }
  return [
    ...findings,
    ...(node.store ? await managerFindings(node, node.store, options, now) : workerFindings(options)),
  ];
}

function workerFindings({ dockerDir, local }: SwarmCheckOptions): TakeoverFinding[] {
  if (!local || local.runningTasks.size === 0) return [];
  try {
    const tasks = readDockerTasks(dockerDir);
    const running = tasks.filter(({ id }) => local.runningTasks.has(id));
    return [...localDataFindings(tasks, local), ...unknownTaskFields(running)];
  } catch (error) {
    const problem = `its tasks cannot be read (${messageOf(error)}), so some may restart on another node without their data`;
    return [confirm("this node", problem, "repeat the check, or make sure that services with local data are pinned")];
  }
}

async function managerFindings(
  { clusterId, nodeId, unlockKey }: DockerNode,
  store: NonNullable<DockerNode["store"]>,
  { whyNoEncryption, local }: SwarmCheckOptions,
  now: number,
): Promise<TakeoverFinding[]> {
  const { foreign, members, objects } = store;
  const cluster = objects.get("cluster", clusterId);
  const findings = swarmHealth(
    objects,
    nodeId,
    members.map((member) => member.nodeId),
  );
  await supportedVersionOf("etcd").catch((error) =>
    findings.push(refuse("etcd", messageOf(error), "install it; Skein's managers store the swarm in it")),
  );
  if (cluster?.fips)
    findings.push(refuse("swarm", "it runs in FIPS mode, which Skein does not support", "keep it on Docker"));
  if (Buffer.compare(unlockKeyOf(cluster) ?? Buffer.of(), unlockKey ?? Buffer.of()) !== 0) {
    findings.push(
      refuse(
        "swarm",
        "a change of its autolock setting or unlock key has not reached this manager's key file",
        "wait a moment, and use the key that `docker swarm unlock-key` shows",
      ),
    );
  }
  for (const { id, kind } of foreign) {
    findings.push(
      refuse(`${foreignNames[kind] ?? kind} ${id}`, "Skein does not support this kind of object", "remove it"),
    );
  }
  const encrypted = objects.all("network").filter(({ spec }) => requiredEncryptionOf(spec));
  const why = encrypted.length > 0 ? await whyNoEncryption?.() : undefined;
  for (const network of why ? encrypted : []) {
    findings.push(
      refuse(`network ${nameIn(network)}`, `it is encrypted, and ${why}`, "use a kernel with ESP and AES-GCM"),
    );
  }
  findings.push(
    ...[announceDefaultPins, announceDirectoryPins]
      .flatMap((announce) => announce(objects.all("service")))
      .map(({ change, remedy }) => warn("swarm", change, remedy)),
  );
  if (local) findings.push(...localDataFindings(objects.tasksOfNode(nodeId), local, objects, true));
  for (const node of objects.all("node")) {
    const fix = encrypted.length > 0 && node.id !== nodeId && spiFixFor(node);
    if (fix)
      findings.push(
        refuse(
          `node ${hostnameOf(node)}`,
          "its Docker cannot exchange encrypted traffic with Skein",
          `upgrade it to Docker ${fix} or later`,
        ),
      );
    if (node.description?.platform?.os.toLowerCase() !== "windows") continue;
    findings.push(warn(`node ${hostnameOf(node)}`, "it runs Windows", "leave it on Docker, as a worker"));
  }
  for (const { url } of cluster?.spec?.caConfig?.externalCas ?? []) {
    findings.push(
      warn(
        `external CA ${url}`,
        "Skein's managers will request node certificates from it",
        "join a node afterwards to verify that",
      ),
    );
  }
  findings.push(...unknownSwarmFields(objects));
  return [...findings, ...unsupportedObjects(objects, cluster), ...(await dryRun(store, clusterId, now))];
}
