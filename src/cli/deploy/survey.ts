/**
 * Collects what already exists of a Compose project in the swarm: its services, networks and volumes, and the
 * containers that Compose has created on any node.
 */
import { Semaphore } from "../../base/async.ts";
import { call, type EngineAddress, engineRequest } from "../../base/engine-client.ts";
import { messageOf } from "../../base/errors.ts";
import { anything, bool, type Decoder, dict, int, list, str, struct } from "../../base/go-json.ts";
import { type PathSummary, summarizePath } from "../../base/storage/path-summary.ts";
import { heldImageVolumes } from "../../swarm/volumes/image-volumes.ts";
import type { StatefulSlotList } from "../../swarm/volumes/slot-views.ts";
import { readProjectRecord } from "./project-record.ts";
import { isCommonPath } from "./translate/draft.ts";
import type { DeployFindings } from "./translate/findings.ts";
import { type ComposeContainer, deployedService, type SwarmSurvey } from "./translate/inputs.ts";
import { ADOPTION_PREFIX } from "../../base/stacks/uses.ts";
import type { ComposeProject } from "./translate/project.ts";

const NODE_TIMEOUT_MS = 15_000;
/** Few nodes are queried at a time, because over SSH each request to another node needs a login. */
export const PARALLEL_NODES = 4;
const PLACEHOLDER_NODE = "0".repeat(25);
const COMPOSE_LABEL = "com.docker.compose";

const info = struct({ Swarm: struct({ NodeID: str, Cluster: struct({ ID: str }) }) });
const node = struct({
  ID: str,
  Description: struct({
    Hostname: str,
    Engine: struct({ Labels: dict(str), Plugins: list(struct({ Type: str, Name: str })) }),
    Platform: struct({ OS: str, Architecture: str }),
    Resources: struct({ MemoryBytes: int }),
  }),
  Spec: struct({ Availability: str, Role: str, Labels: dict(str) }),
  Status: struct({ Addr: str, State: str }),
});
const volume = struct({ Name: str, Driver: str, Options: dict(str), Labels: dict(str), Status: dict(anything) });
const network = struct({ Name: str, Scope: str, Internal: bool, Labels: dict(str) });
const config = struct({ Spec: struct({ Name: str, Data: str }) });
const container = struct({
  Name: str,
  State: struct({ Running: bool }),
  Config: struct({ Labels: dict(str), Hostname: str }),
  HostConfig: struct({ RestartPolicy: struct({ Name: str }) }),
  Mounts: list(struct({ Type: str, Name: str, Source: str, Destination: str })),
});

export const filterQuery = (filters: object): string => `filters=${encodeURIComponent(JSON.stringify(filters))}`;

export async function readDecoded<T>(target: EngineAddress, path: string, decode: Decoder<T>): Promise<T> {
  const signal = target.kind === "node" ? AbortSignal.timeout(NODE_TIMEOUT_MS) : undefined;
  return decode(await call(target, { path, signal }), "");
}

const pathSummary = struct({
  kind: str,
  identity: str,
  files: list(struct({ name: str, signature: str })),
  isListed: bool,
  isRead: bool,
});

export async function summarizeOnNode(
  target: EngineAddress,
  paths: readonly { path: string; withFiles?: boolean }[],
): Promise<readonly PathSummary[]> {
  const response = await call(target, { method: "POST", path: "/skein/v1/paths/summaries", body: { paths } });
  return struct({ summaries: list(pathSummary) })(response, "").summaries;
}

/** Only a definite response counts. */
async function lacksDirectory(target: EngineAddress, path: string): Promise<boolean> {
  const [found] = await summarizeOnNode(target, [{ path }]).catch(() => []);
  return found !== undefined && found.identity !== (await summarizePath(path, false)).identity;
}

/** A placeholder for the survey when the swarm cannot be queried. */
export const unknownSwarm: SwarmSurvey = {
  swarmId: "",
  nodeId: PLACEHOLDER_NODE,
  nodes: [{ id: PLACEHOLDER_NODE, name: "the manager", address: "", acceptsTasks: true }],
  services: [],
  networks: [],
  contents: { secrets: [], configs: [] },
  containers: [],
  volumeNodes: new Map(),
  pinnedVolumes: [],
  adoptedVolumes: new Map(),
};

export async function surveySwarm(
  target: EngineAddress,
  project: ComposeProject,
  findings: DeployFindings,
  directory?: string,
): Promise<SwarmSurvey> {
  // This request comes first, because it gives a clear error if the engine is not Skein or not a manager.
  const { slots, pinnedVolumes } = (await engineRequest(target, "/skein/v1/slots?pinnedVolumes=1")) as StatefulSlotList;
  const { Swarm: swarm } = await readDecoded(target, "/info", info);
  const nodes = await readDecoded(target, "/nodes", list(node));
  const records = await readDecoded(target, `/configs?${filterQuery({ name: [ADOPTION_PREFIX] })}`, list(config));
  const externalNames = async (kind: "secrets" | "configs") => {
    const name = Object.values(project[kind]).flatMap((content) => (content.external ? content.name : []));
    const found = name.length > 0 ? await readDecoded(target, `/${kind}?${filterQuery({ name })}`, list(config)) : [];
    return found.map(({ Spec }) => Spec.Name);
  };

  const limit = new Semaphore(() => PARALLEL_NODES);
  const unsearched = new Map<string, string>();
  const reports = await Promise.all(
    nodes.map(async ({ ID, Description }) => {
      if (ID === swarm.NodeID) return await surveyNode(target, ID, project);
      try {
        return await limit.run(() => surveyNode({ kind: "node", via: target, node: ID }, ID, project));
      } catch (error) {
        findings.note(`node ${Description.Hostname}`, `not searched for the project's data: ${messageOf(error)}`);
        unsearched.set(Description.Hostname, ID);
        return { containers: [], volumes: [], missingPaths: [] };
      }
    }),
  );
  const listed = reports.flatMap(({ volumes }) => volumes);
  const stored = locateVolumes(listed, unsearched);
  const inUse = slots.flatMap(({ volumes }) =>
    volumes.flatMap(({ source, node: owner }) => (owner ? { name: source, nodeId: owner.id } : [])),
  );
  const nodesByName = (volumes: typeof inUse) =>
    [...Map.groupBy(volumes, ({ name }) => name)].map(
      ([name, copies]) => [name, copies.map(({ nodeId }) => nodeId)] as const,
    );
  return {
    swarmId: swarm.Cluster.ID,
    nodeId: swarm.NodeID,
    nodes: nodes.map(({ ID, Description, Spec, Status }) => ({
      id: ID,
      name: Description.Hostname,
      address: Status.Addr,
      acceptsTasks: Status.State === "ready" && Spec.Availability === "active",
      runsDocker: !Description.Engine.Plugins.some(({ Type, Name }) => Type === "Manager" && Name === "skein"),
      memoryBytes: Description.Resources.MemoryBytes,
      traits: {
        role: Spec.Role,
        labels: Spec.Labels,
        engineLabels: Description.Engine.Labels,
        platform: { os: Description.Platform.OS, architecture: Description.Platform.Architecture },
      },
    })),
    services: await readDecoded(target, "/services", list(deployedService)),
    networks: await readDecoded(target, "/networks", list(network)),
    contents: { secrets: await externalNames("secrets"), configs: await externalNames("configs") },
    containers: reports.flatMap(({ containers }) => containers),
    volumeNodes: new Map([...nodesByName(stored), ...nodesByName(inUse)]),
    hasOptions: new Map(
      [...Map.groupBy(listed, ({ name }) => name)].map(([name, copies]) => [
        name,
        copies.some((copy) => copy.hasOptions),
      ]),
    ),
    imageVolumeHolders: listed.flatMap(({ name, isHolder }) => (isHolder ? name : [])),
    pinnedVolumes,
    databases: slots.flatMap(({ service, volumes }) =>
      volumes.flatMap(({ source, database, node: owner }) => (database ? { service, source, nodeId: owner?.id } : [])),
    ),
    adoptedVolumes: new Map(records.map(({ Spec }) => [Spec.Name, Buffer.from(Spec.Data, "base64").toString()])),
    partlyMissingPaths: reports.flatMap(({ missingPaths }) => missingPaths),
    lacksClientFiles: target.kind === "unix" && directory !== undefined && (await lacksDirectory(target, directory)),
    record: await readProjectRecord(target, project.name),
  };
}

/**
 * Returns where the listed volumes have their data. A node still lists a volume that has moved away. That entry counts
 * for the move's target if the target could not be searched. `unsearched` maps such nodes' names to their IDs.
 */
export function locateVolumes(
  listed: readonly { name: string; nodeId: string; movedTo?: unknown }[],
  unsearched: ReadonlyMap<string, string>,
): { name: string; nodeId: string }[] {
  return listed.flatMap(({ name, nodeId, movedTo }) => {
    const holder = typeof movedTo === "string" ? unsearched.get(movedTo) : nodeId;
    return holder ? { name, nodeId: holder } : [];
  });
}

async function surveyNode(target: EngineAddress, nodeId: string, project: ComposeProject) {
  // Filter by two labels. Tasks inherit `project` from images that Compose has built, but they never have `oneoff`.
  const filters = filterQuery({ label: [`${COMPOSE_LABEL}.project=${project.name}`, `${COMPOSE_LABEL}.oneoff`] });
  const containers: ComposeContainer[] = [];
  for (const { Id } of await readDecoded(target, `/containers/json?all=1&${filters}`, list(struct({ Id: str })))) {
    const path = `/containers/${encodeURIComponent(Id)}/json`;
    const { Name, State, Config, HostConfig, Mounts } = await readDecoded(target, path, container);
    const label = (name: string) => Config.Labels[`${COMPOSE_LABEL}.${name}`] ?? "";
    containers.push({
      name: Name.replace(/^\//, ""),
      nodeId,
      service: label("service"),
      replica: label("oneoff") === "True" ? 0 : Number(label("container-number")),
      hostname: Config.Hostname,
      isRunning: State.Running,
      startsAtBoot: ["always", "on-failure"].includes(HostConfig.RestartPolicy.Name),
      volumes: new Map(Mounts.filter(({ Type }) => Type === "volume").map((mount) => [mount.Destination, mount.Name])),
      binds: new Map(Mounts.filter(({ Type }) => Type === "bind").map((mount) => [mount.Destination, mount.Source])),
      directory: label("project.working_dir"),
    });
  }
  const { Volumes } = await readDecoded(target, "/volumes", struct({ Volumes: list(volume) }));
  const sources = Object.values(project.services).flatMap(({ volumes }) => volumes.map(({ source }) => source));
  const common = [...new Set(sources)].filter(isCommonPath).map((path) => ({ path }));
  const found = common.length > 0 ? await summarizeOnNode(target, common).catch(() => []) : [];
  const missingPaths = common.flatMap(({ path }, index) => (found[index]?.kind === "missing" ? path : []));
  return {
    containers,
    missingPaths,
    volumes: Volumes.map(({ Name, Driver, Options, Labels, Status }) => ({
      name: Name,
      nodeId,
      movedTo: Status.movedTo,
      isHolder: heldImageVolumes(Labels).length > 0,
      hasOptions: Driver !== "local" || Object.keys(Options).length > 0,
    })),
  };
}
