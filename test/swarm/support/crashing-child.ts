/** A swarm node in a process that kills itself at a chosen step of its disk writes. Arguments: a directory and an address. */
import { writeFileSync } from "node:fs";
import { flushCompileCache } from "node:module";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { ClusterSpecSchema, SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { EncryptionConfigSchema, NodeDescriptionSchema, type NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { answer } from "../../../bench/support/process.ts";
import { swarmId } from "../../../src/base/id.ts";
import { createLogger } from "../../../src/base/log.ts";
import { readCredentials } from "../../../src/swarm/ca/files.ts";
import { managerPlugin } from "../../../src/swarm/manager/common/tasks.ts";
import { createSwarmNode } from "../../../src/swarm/node/node.ts";
import { beforeDiskSteps } from "../../support/disk-steps.ts";
import { flags } from "../../support/flags.ts";
import { watchKeyWrites } from "../../support/key-writes.ts";
import { DurableState } from "../../support/power-loss.ts";
import { FakeExecutor } from "../../unit/swarm/agent/support.ts";
import { schemaPlugin } from "../../../src/swarm/specs/schema-version.ts";

const [dir = "", addr = ""] = process.argv.slice(2);
const lines: string[] = [];
const log = createLogger((line) => lines.push(line) && flags.verbose && console.log(line), "info", { addr });
const executor = new FakeExecutor();
executor.describe = async () => create(NodeDescriptionSchema, { engine: { plugins: [managerPlugin, schemaPlugin] } });
const [ip = ""] = addr.split(":");
const hostAddresses = { all: () => [ip], only: () => ip, lastBound: () => ip };
const stateDir = join(dir, "swarm");
const createNode = () => createSwarmNode({ stateDir, executor, log, hostAddresses });
let node = createNode();
const addresses = { listenAddr: addr, advertiseAddr: addr, dataPathAddr: "", availability: 0 };
let observer: Disposable | undefined;
let durable: DurableState | undefined;

const keyWrites = watchKeyWrites(stateDir);

const init = (forceNewCluster: boolean, autoLock: boolean) =>
  node.init({
    ...addresses,
    autoLock,
    dataPathPort: 0,
    forceNewCluster,
    defaultAddressPool: [],
    subnetSize: 0,
    spec: create(ClusterSpecSchema, { encryptionConfig: { autoLockManagers: autoLock } }),
  });

function crash(step: string): void {
  observer?.[Symbol.dispose]();
  try {
    flushCompileCache();
    durable?.writeTo(`${dir}-remains`, false);
    writeFileSync(join(dir, "crashed"), step);
  } finally {
    process.kill(process.pid, "SIGKILL");
  }
}

answer(
  {
    /** Crashes before the step with this index, or after the step with this name. A power loss leaves `DIR-remains`. */
    arm: ({ at, isPowerLoss }: { at: number | string; isPowerLoss: boolean }) => {
      const steps: string[] = [];
      durable = isPowerLoss ? new DurableState(dir, (path) => path.endsWith("/etcd/data")) : undefined;
      const onStep = (step: string) => (at === steps.length || at === steps.at(-1) ? crash(step) : steps.push(step));
      observer = beforeDiskSteps(dir, onStep, durable);
    },
    disarm: () => observer?.[Symbol.dispose](),
    stop: async () => {
      await node[Symbol.asyncDispose]();
      node = createNode();
      lines.length = 0;
    },
    restore: () => node.restore(),
    unlock: (key: string) => node.unlock(key),
    local: () => node.local(),
    leave: (force = true) => node.leave(force),
    log: () => lines,
    warnings: () => node.control().warnings(),
    unlockKey: () => node.control().unlockKey(),
    init: (forceNewCluster = false) => init(forceNewCluster, false),
    initLocked: () => init(false, true),
    exposedKeys: () => keyWrites.exposed,
    lockedWrites: () => keyWrites.locked,
    join: (request: { remoteAddrs: string[]; joinToken: string }) => node.join({ ...addresses, ...request }),
    dataKeyCount: () => readCredentials(stateDir)?.dataKeys.length,
    cluster: () => node.control().cluster(),
    node: (id: string) => node.control().node(id),
    secrets: () =>
      node
        .control()
        .secrets()
        .map(({ id }) => id),
    write: async () => {
      const spec = create(SecretSpecSchema, { annotations: { name: swarmId() }, data: Buffer.from("x") });
      return (await node.control().createSecret(spec)).id;
    },
    setRole: async ({ id, desiredRole }: { id: string; desiredRole: NodeRole }) => {
      const { meta, spec } = node.control().node(id) ?? {};
      if (!spec) throw new Error("no such node");
      await node.control().updateNode(id, meta?.version?.index ?? 0n, { ...spec, desiredRole });
    },
    update: async ({ autoLockManagers = false, forceRotate = 0n }) => {
      const { meta, spec } = node.control().cluster();
      if (!spec?.caConfig) throw new Error("the cluster has no spec");
      const encryptionConfig = create(EncryptionConfigSchema, { autoLockManagers });
      const next = { ...spec, encryptionConfig, caConfig: { ...spec.caConfig, forceRotate } };
      await node
        .control()
        .updateCluster(meta?.version?.index ?? 0n, next, { worker: false, manager: false, unlockKey: false });
    },
  },
  async () => {
    observer?.[Symbol.dispose]();
    await node[Symbol.asyncDispose]();
  },
);
