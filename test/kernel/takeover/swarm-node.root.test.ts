/** A node's swarm directory on its way from Docker to Skein and back, with a real etcd. */
import assert from "node:assert/strict";
import { createPrivateKey, randomBytes } from "node:crypto";
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import {
  ClusterSchema,
  NetworkSchema,
  NodeSchema,
  SecretSchema,
  TaskSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../src/base/log.ts";
import { openTaskDb } from "../../../src/swarm/agent/task-db.ts";
import { createCsr, createRootCa, MANAGER_OU, signCsr, WORKER_OU } from "../../../src/swarm/ca/certificates.ts";
import { formatUnlockKey } from "../../../src/swarm/ca/encryption-at-rest.ts";
import { certificatePaths } from "../../../src/swarm/ca/files.ts";
import { readState, writeState } from "../../../src/swarm/node/state-file.ts";
import { runningEtcd } from "../../../src/swarm/store/etcd/supervisor.ts";
import { ObjectTables } from "../../../src/swarm/store/memory.ts";
import { checkSwarmTakeover } from "../../../src/takeover/swarm/check-takeover.ts";
import { formatKeyFile } from "../../../src/takeover/swarm/docker/key-file.ts";
import { WAL_DIR } from "../../../src/takeover/swarm/docker/raft-reader.ts";
import { writeRaftState } from "../../../src/takeover/swarm/docker/raft-writer.ts";
import { readDockerNode } from "../../../src/takeover/swarm/import.ts";
import { swarmTakeover } from "../../../src/takeover/swarm/index.ts";
import type { TakeoverFinding } from "../../../src/takeover/swarm/types.ts";
import { dataKey, scratchDir } from "../../unit/takeover/swarm/docker/raft-files.ts";
import { withoutReleasePrograms } from "../../support/programs.ts";

const SECRET = "the content of a secret";
const lock = randomBytes(32);
const problems = (findings: TakeoverFinding[]) =>
  findings.map(({ problem, verdict }) => `${verdict}: ${problem}`).join("\n");

/** A Docker node that joined without `--advertise-addr`. A manager is locked. */
async function dockerNode(t: TestContext, isManager: boolean) {
  const dir = scratchDir(t);
  const [dockerDir, skeinDir, nodeId] = [
    join(dir, "docker"),
    join(dir, "skein"),
    `node${randomBytes(6).toString("hex")}`,
  ];
  const [root, { csrPem, keyPem }] = [await createRootCa(), await createCsr()];
  const paths = certificatePaths(dockerDir);
  mkdirSync(join(dockerDir, "certificates"), { recursive: true });
  writeFileSync(paths.root, root.certPem);
  writeFileSync(
    paths.cert,
    await signCsr({ root, csrPem, cn: nodeId, ou: isManager ? MANAGER_OU : WORKER_OU, o: "c" }),
  );
  writeFileSync(
    paths.key,
    isManager ? formatKeyFile(keyPem, dataKey, lock) : formatKeyFile(keyPem, undefined, undefined),
  );
  writeFileSync(join(dockerDir, "state.json"), '[{"node_id":"m","addr":"192.0.2.1:2377"}]');
  writeFileSync(join(dockerDir, "docker-state.json"), '{"RemoteAddr":"192.0.2.9:2377","ListenAddr":"0.0.0.0:2400"}');
  if (isManager) {
    const objects = new ObjectTables();
    const [spec, unlockKeys] = [
      { encryptionConfig: { autoLockManagers: true } },
      [{ subsystem: "swarm-manager", key: lock }],
    ];
    objects.put(
      "cluster",
      create(ClusterSchema, { id: "c", spec, unlockKeys, rootCa: { caKey: Buffer.from(root.keyPem) } }),
    );
    objects.put(
      "node",
      create(NodeSchema, { id: nodeId, status: { state: NodeStatus_State.READY, addr: "192.0.2.2" } }),
    );
    objects.put("secret", create(SecretSchema, { id: "s", spec: { data: Buffer.from(SECRET) } }));
    const encrypted = { annotations: { name: "n" }, driverConfig: { options: { encrypted: "" } } };
    objects.put("network", create(NetworkSchema, { id: "n", spec: encrypted }));
    writeRaftState(dockerDir, { member: { raftId: 1n, nodeId, addr: "" }, objects, index: 5n, dataKey });
  }
  const unlockKey = isManager ? formatUnlockKey(lock) : undefined;
  return {
    dir,
    nodeId,
    keyPem,
    rootKeyPem: root.keyPem,
    location: { dockerDir, skeinDir, nodeAddr: "192.0.2.2", unlockKey },
  };
}

test("a locked manager goes to Skein and back, repeatably, and nothing is ever on disk in plaintext", async (t) => {
  const { dir, keyPem, location, nodeId, rootKeyPem } = await dockerNode(t, true);
  const membership = { nodeId, role: "manager", locked: true };
  assert.deepEqual(await swarmTakeover.checkTakeover(location), []);
  assert.equal(existsSync(location.skeinDir), false);
  // As if an earlier attempt had been killed.
  mkdirSync(join(location.skeinDir, "etcd/data/member"), { recursive: true });
  await swarmTakeover.importSwarm(location);
  const written = readFileSync(certificatePaths(location.skeinDir).key);
  await swarmTakeover.importSwarm(location);
  assert.deepEqual(readFileSync(certificatePaths(location.skeinDir).key), written);
  assert.deepEqual(swarmTakeover.skeinMembership(location.skeinDir), membership);
  assert.equal(runningEtcd(location.skeinDir), undefined);
  assert.match(problems(await swarmTakeover.checkTakeover(location)), /^refuse: it is already in a swarm/);
  assert.match(
    problems(await swarmTakeover.checkReturn({ ...location, unlockKey: formatUnlockKey(dataKey) })),
    /invalid key/,
  );

  const back = { ...location, dockerDir: join(dir, "back") };
  await swarmTakeover.exportSwarm(back, "28.5.2");
  assert.deepEqual(swarmTakeover.dockerMembership(back.dockerDir), membership);
  const returned = readDockerNode(back);
  assert.equal(Buffer.from(returned.store?.objects.get("secret", "s")?.spec?.data ?? []).toString(), SECRET);
  assert.deepEqual(
    returned.store?.members.map(({ addr }) => addr),
    ["192.0.2.2:2400"],
  );

  const scalar = (pem: string) => Buffer.from(createPrivateKey(pem).export({ format: "jwk" }).d ?? "", "base64url");
  const needles = [
    SECRET,
    lock,
    lock.toString("base64").slice(0, 40),
    "BEGIN PRIVATE",
    "DATA KEY",
    scalar(keyPem),
    scalar(rootKeyPem),
  ];
  const files = readdirSync(dir, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile());
  assert.ok(files.some(({ name }) => name === "db"));
  for (const { name, parentPath } of files) {
    const bytes = readFileSync(join(parentPath, name)).subarray(0, 1 << 20);
    assert.equal(
      needles.findIndex((needle) => bytes.includes(needle)),
      -1,
      join(parentPath, name),
    );
  }
});

test("an imported node is not ready until it has connected, so that the takeover waits for it", async (t) => {
  const { dir, location, nodeId } = await dockerNode(t, true);
  const { readyNodes } = await swarmTakeover.importSwarm(location);
  assert.deepEqual(readyNodes, [{ id: nodeId, hostname: nodeId }]);
  const back = { ...location, dockerDir: join(dir, "back") };
  await swarmTakeover.exportSwarm(back, "28.5.2");
  const status = readDockerNode(back).store?.objects.get("node", nodeId)?.status;
  assert.deepEqual([status?.state, status?.addr], [NodeStatus_State.UNKNOWN, "192.0.2.2"]);
});

test("an import whose store cannot be filled leaves nothing that the daemon would serve", async (t) => {
  const { location } = await dockerNode(t, true);
  const path = process.env.PATH;
  using _none = withoutReleasePrograms();
  process.env.PATH = "/nowhere";
  await assert.rejects(swarmTakeover.importSwarm(location), /etcd/).finally(() => {
    process.env.PATH = path;
  });
  assert.equal(readState(location.skeinDir), undefined);
  await swarmTakeover.discardImport(location.skeinDir);
  assert.equal(existsSync(location.skeinDir), false);
});

test("a wrong key, an expired certificate, a kernel without ESP and a damaged log are refusals", async (t) => {
  const { location } = await dockerNode(t, true);
  const check = async (more = {}, now = Date.now()) =>
    problems(await checkSwarmTakeover({ ...location, ...more }, now));
  assert.match(await check({ unlockKey: formatUnlockKey(dataKey) }), /^refuse: .*invalid key provided$/);
  assert.match(await check({ unlockKey: "SWMKEY-1-short" }), /^refuse: .*invalid key provided$/);
  assert.match(await check({}, Date.now() + 100 * 86_400_000), /^refuse: its certificate expired on/);
  assert.equal(
    await check({ whyNoEncryption: async () => "it has no ESP" }),
    "refuse: it is encrypted, and it has no ESP",
  );
  const [segment = ""] = readdirSync(join(location.dockerDir, WAL_DIR));
  writeFileSync(join(location.dockerDir, WAL_DIR, segment), "");
  assert.match(await check(), /^refuse: failed to read \S+\.wal at offset 0: the file is truncated$/);
});

test("a demoted manager is refused until it has a worker's certificate", async (t) => {
  const { location } = await dockerNode(t, true);
  rmSync(join(location.dockerDir, WAL_DIR), { recursive: true });
  assert.equal(problems(await checkSwarmTakeover(location)), "refuse: Docker is still changing its role");
});

test("a worker keeps its identity and its managers, also after an interrupted renewal", async (t) => {
  const { dir, location, nodeId } = await dockerNode(t, false);
  const paths = certificatePaths(location.dockerDir);
  renameSync(paths.cert, join(location.dockerDir, "certificates/.swarm-node.crt"));
  copyFileSync(paths.root, paths.cert);
  await swarmTakeover.importSwarm(location);
  assert.deepEqual(swarmTakeover.skeinMembership(location.skeinDir), { nodeId, role: "worker", locked: false });
  const { advertiseAddr, listenAddr, remotes } = readState(location.skeinDir) ?? assert.fail();
  assert.deepEqual(
    [advertiseAddr, listenAddr, remotes],
    ["192.0.2.2:2400", "0.0.0.0:2400", [{ nodeId: "m", addr: "192.0.2.1:2377" }]],
  );
  await assert.rejects(swarmTakeover.exportSwarm(location, "28.5.2"), /does not belong to this node/);

  const serviceAnnotations = { name: "db", labels: { "skein.policy.from": "api" } };
  openTaskDb(join(location.skeinDir, "worker"), nullLogger).put(
    create(TaskSchema, { id: "t", serviceId: "s", serviceAnnotations, desiredState: TaskState.RUNNING }),
  );
  assert.match(
    problems(await swarmTakeover.checkReturn(location)),
    /^refuse: .*skein\.policy\.from, and would allow all traffic$/,
  );
  rmSync(join(location.skeinDir, "worker"), { recursive: true });
  assert.deepEqual(await swarmTakeover.checkReturn(location), []);
  const back = { ...location, dockerDir: join(dir, "back") };
  await swarmTakeover.exportSwarm(back, "28.5.2");
  assert.deepEqual(readDockerNode(back), readDockerNode(location));
  writeState(location.skeinDir, { ...(readState(location.skeinDir) ?? assert.fail()), manager: true });
  assert.equal(problems(await swarmTakeover.checkReturn(location)), "refuse: this node is being promoted or demoted");
});
