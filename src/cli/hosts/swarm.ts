/** Reads and changes a swarm through the Engine API. Tokens travel only in the bodies of requests. */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { invalid, messageOf, unavailable } from "../../base/errors.ts";
import { anything, bool, dict, int, list, str, struct } from "../../base/go-json.ts";
import { type DefaultEncryption, ENCRYPTION_PATH } from "../../base/net/default-encryption.ts";
import { splitHostPort } from "../../base/net/host-port.ts";
import { systemClock } from "../../base/time/clock.ts";
import { formatSeconds } from "../../base/time/duration.ts";
import { pollUntil, retryOnError } from "../../base/time/repeat.ts";
import { isGeneratedRoot } from "../../swarm/ca/certificates.ts";
import { outdatedNodeRefusal } from "../../swarm/specs/oldest-version.ts";
import { schemaPlugin } from "../../swarm/specs/schema-version.ts";
import { NAT_PLUGIN_TYPE } from "../../swarm/status/nat.ts";

/** A label of the swarm: the host names that its first `hosts add` has yet to promote, so that a second run finishes. */
export const PENDING_MANAGERS = "skein-hosts.pending-managers";
/** A label of the swarm: the manager after whose removal the keys have yet to be replaced, so that a second run finishes. */
export const PENDING_ROTATION = "skein-hosts.pending-rotation";
/** A label of the swarm: the services that `hosts remove --lost` has stopped, so that a second run starts them. */
export const PENDING_STARTS = "skein-hosts.pending-starts";
/** A label of a node: its availability before `hosts reboot` drained it, so that a second run restores that. */
export const REBOOT_AVAILABILITY = "skein-hosts.reboot-availability";
const POLL_MS = 1_000;
const UPDATE_ATTEMPTS = 10;

const infoShape = struct({
  DockerRootDir: str,
  SystemTime: str,
  Swarm: struct({
    NodeID: str,
    NodeAddr: str,
    LocalNodeState: str,
    ControlAvailable: bool,
    RemoteManagers: list(struct({ NodeID: str })),
  }),
});
const versionShape = struct({ Components: list(struct({ Name: str, Version: str })) });
const nodeShape = struct({
  ID: str,
  Spec: struct({ Role: str, Availability: str, Labels: dict(str) }),
  Description: struct({
    Hostname: str,
    TLSInfo: struct({ TrustRoot: str }),
    Engine: struct({ EngineVersion: str, Plugins: list(struct({ Type: str, Name: str })) }),
  }),
  Status: struct({ State: str, Addr: str }),
  ManagerStatus: struct({ Leader: bool, Reachability: str, Addr: str }),
});
const swarmShape = struct({
  ID: str,
  DataPathPort: int,
  DefaultAddrPool: list(str),
  JoinTokens: struct({ Worker: str }),
  Spec: struct({ Labels: dict(str), EncryptionConfig: struct({ AutoLockManagers: bool }) }),
});
const rootShape = struct({
  TLSInfo: struct({ TrustRoot: str }),
  RootRotationInProgress: bool,
  Spec: struct({ CAConfig: struct({ ExternalCAs: list(anything) }) }),
});
const networkShape = struct({ Name: str, Scope: str, IPAM: struct({ Config: list(struct({ Subnet: str })) }) });
const encryptionShape = struct({ default: str });
const objectShape = struct({ Version: struct({ Index: int }), Spec: dict(anything) });

export type HostEngine = Awaited<ReturnType<typeof readHostEngine>>;
export type ListedNode = Awaited<ReturnType<typeof listNodes>>[number];
export type ExistingSwarm = Awaited<ReturnType<typeof readExistingSwarm>>;

export async function readHostEngine(target: EngineAddress) {
  const { Swarm, DockerRootDir, SystemTime } = infoShape(await call(target, { path: "/info" }), "");
  const { Components } = versionShape(await call(target, { path: "/version" }), "");
  return {
    /** Empty if the engine is not Skein. */
    version: Components.find(({ Name }) => Name === "Skein")?.Version ?? "",
    dataRoot: DockerRootDir,
    time: Date.parse(SystemTime),
    state: Swarm.LocalNodeState,
    nodeId: Swarm.NodeID,
    address: Swarm.NodeAddr,
    isManager: Swarm.ControlAvailable,
    managerIds: Swarm.RemoteManagers.map(({ NodeID }) => NodeID),
  };
}

export async function listNodes(manager: EngineAddress) {
  return list(nodeShape)(await call(manager, { path: "/nodes" }), "").map(({ ManagerStatus, Status, ...node }) => ({
    id: node.ID,
    name: node.Description.Hostname,
    version: node.Description.Engine.EngineVersion,
    schemaVersion: Number(node.Description.Engine.Plugins.find(({ Type }) => Type === schemaPlugin.type)?.Name) || 0,
    address: splitHostPort(ManagerStatus.Addr)?.host || Status.Addr,
    managerAddress: ManagerStatus.Addr,
    isBehindNat: node.Description.Engine.Plugins.some(({ Type }) => Type === NAT_PLUGIN_TYPE),
    isManager: node.Spec.Role === "manager",
    /** It is a member of the managers' store. That begins after a promotion, and ends after a demotion. */
    isMember: ManagerStatus.Addr !== "",
    availability: node.Spec.Availability,
    availabilityBeforeReboot: node.Spec.Labels[REBOOT_AVAILABILITY],
    isLeader: ManagerStatus.Leader,
    isReady: Status.State === "ready",
    isDown: Status.State === "down",
    trustRoot: node.Description.TLSInfo.TrustRoot,
    isReachable: ManagerStatus.Reachability === "reachable",
  }));
}

const readDefaultEncryption = async (manager: EngineAddress): Promise<DefaultEncryption> =>
  encryptionShape(await call(manager, { path: ENCRYPTION_PATH }), "").default === "wireguard" ? "wireguard" : "none";

/** An upgraded manager would refuse these nodes. */
export const outdatedNodeProblems = (nodes: readonly Pick<ListedNode, "name" | "version">[]): string[] =>
  nodes.flatMap(({ name, version }) => {
    const refusal = outdatedNodeRefusal(version);
    return refusal ? `${name} ${refusal}; first upgrade the swarm to 0.7, with the skein command of that release` : [];
  });

export function readRoot(swarm: unknown) {
  const { TLSInfo, RootRotationInProgress, Spec } = rootShape(swarm, "");
  return {
    trustRoot: TLSInfo.TrustRoot,
    isRotating: RootRotationInProgress,
    isOwn: Spec.CAConfig.ExternalCAs.length > 0 || !isGeneratedRoot(TLSInfo.TrustRoot),
  };
}

export async function readExistingSwarm(manager: EngineAddress) {
  const engine = await readHostEngine(manager);
  if (!engine.version)
    throw invalid("the selected engine is not Skein; to convert a Docker swarm, see skein takeover --help");
  const [outdated] = outdatedNodeProblems([{ name: "the manager", version: engine.version }]);
  if (outdated) throw invalid(outdated);
  const swarm = await call(manager, { path: "/swarm" });
  const { ID, DataPathPort, DefaultAddrPool, JoinTokens, Spec } = swarmShape(swarm, "");
  const networks = list(networkShape)(await call(manager, { path: "/networks" }), "");
  return {
    id: ID,
    manager,
    managerId: engine.nodeId,
    nodes: await listNodes(manager),
    encryption: await readDefaultEncryption(manager),
    dataPort: DataPathPort,
    pools: DefaultAddrPool,
    subnets: networks
      .filter(({ Scope }) => Scope === "swarm")
      .flatMap(({ Name, IPAM }) => IPAM.Config.map(({ Subnet }) => ({ network: Name, cidr: Subnet }))),
    workerToken: JoinTokens.Worker,
    hasAutolock: Spec.EncryptionConfig.AutoLockManagers,
    pendingManagers: Spec.Labels[PENDING_MANAGERS]?.split(",") ?? [],
    pendingRotation: Spec.Labels[PENDING_ROTATION],
    pendingStarts: Spec.Labels[PENDING_STARTS]?.split(",") ?? [],
    hasOwnRoot: readRoot(swarm).isOwn,
  };
}

/** Returns what keeps a node from being Ready, and Reachable if it is a manager. */
export function nodeTrouble({ name, isReady, isManager, isReachable }: ListedNode): string | undefined {
  if (isManager && !isReachable) return `the manager ${name} is not Reachable`;
  return isReady ? undefined : `${name} is not Ready`;
}

/** Repeats `check` while it throws or returns what is still wrong. */
export async function waitForSuccess(
  subject: string,
  timeoutMs: number,
  check: () => Promise<string | undefined>,
  advice = "",
): Promise<void> {
  let trouble: string | undefined;
  const works = async () => {
    trouble = await check().catch(messageOf);
    return trouble === undefined;
  };
  if (!(await pollUntil(works, { clock: systemClock, delayMs: POLL_MS, ...(timeoutMs > 0 && { timeoutMs }) })))
    throw unavailable(`gave up on ${subject} after ${formatSeconds(timeoutMs)}: ${trouble}${advice}`);
}

/**
 * Waits until a node works. Its stored status can date from before a restart, so it must also respond to a request
 * that the manager relays.
 */
export async function waitForNode(manager: EngineAddress, id: string, name: string, timeoutMs: number): Promise<void> {
  const check = async () => {
    const node = (await listNodes(manager)).find((listed) => listed.id === id);
    const found = node ? nodeTrouble(node) : "the swarm does not list it";
    if (!found) await call({ kind: "node", via: manager, node: id }, { path: "/version" });
    return found;
  };
  await waitForSuccess(name, timeoutMs, check, "; see journalctl -u skeind there");
}

/** Changes the spec of a node or of the swarm. It retries, because the managers write to these objects too. */
export async function updateSpec(
  manager: EngineAddress,
  path: string,
  change: (spec: Record<string, unknown>) => object,
  parameters = "",
): Promise<void> {
  const update = async () => {
    const { Version, Spec } = objectShape(await call(manager, { path }), "");
    const body = { ...Spec, ...change(Spec) };
    await call(manager, { method: "POST", path: `${path}/update?version=${Version.Index}${parameters}`, body });
  };
  const shouldRetry = (_error: unknown, attempt: number) => attempt < UPDATE_ATTEMPTS;
  await retryOnError(update, { clock: systemClock, delayMs: POLL_MS, shouldRetry });
}

export const setSwarmLabel = (manager: EngineAddress, name: string, value: string | undefined): Promise<void> =>
  updateSpec(manager, "/swarm", ({ Labels }) => ({ Labels: { ...dict(str)(Labels, "Labels"), [name]: value } }));
