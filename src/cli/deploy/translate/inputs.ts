/** The inputs for translating a Compose project: what is known about the swarm, the images and the client's files. */

import { stackServiceKey } from "../../../base/compose-names.ts";
import { anything, bool, type Decoded, dict, int, list, str, struct } from "../../../base/go-json.ts";
import type { ComposeProject } from "./project.ts";

/** The label of the services that `skein deploy` has created. Its value is the ID of the node of the first deploy. */
export const DEPLOY_NODE_LABEL = "skein.compose.node";

const endpoint = struct({
  Ports: list(struct({ Protocol: str, PublishedPort: int, TargetPort: int, PublishMode: str })),
});
const mount = struct({
  Type: str,
  Source: str,
  Target: str,
  ReadOnly: bool,
  VolumeOptions: struct({ Subpath: str, DriverConfig: struct({ Options: dict(str) }) }),
  BindOptions: struct({ CreateMountpoint: bool }),
});

export const deployedSpec = struct({
  Name: str,
  Labels: dict(str),
  Mode: dict(anything),
  EndpointSpec: endpoint,
  UpdateConfig: struct({ Order: str }),
  RollbackConfig: struct({ Order: str }),
  TaskTemplate: struct({
    ContainerSpec: struct({
      Image: str,
      Hostname: str,
      Healthcheck: struct({ StartPeriod: int, StartInterval: int }),
      Mounts: list(mount),
      Secrets: list(struct({ File: struct({ Name: str }) })),
      Configs: list(struct({ File: struct({ Name: str }) })),
    }),
    Placement: struct({ Constraints: list(str), Platforms: list(struct({ Architecture: str, OS: str })) }),
    Networks: list(struct({ Aliases: list(str) })),
  }),
});
export const deployedService = struct({
  ID: str,
  UpdatedAt: str,
  Spec: deployedSpec,
  PreviousSpec: deployedSpec,
  Endpoint: endpoint,
});
export type DeployedService = Decoded<typeof deployedService>;

/** A container that `docker compose` has created for the project. */
export interface ComposeContainer {
  readonly name: string;
  readonly nodeId: string;
  readonly service: string;
  /** The replica's number, from 1; 0 for a container of `compose run`. */
  readonly replica: number;
  readonly hostname: string;
  readonly isRunning: boolean;
  readonly startsAtBoot: boolean;
  /** The names of its volumes, by their targets. */
  readonly volumes: ReadonlyMap<string, string>;
  /** The sources of its bind mounts, by their targets. */
  readonly binds?: ReadonlyMap<string, string>;
  /** The project's directory when Compose created it. */
  readonly directory?: string;
}

/** What earlier deploys have stored about the project's paths. */
export interface ProjectRecord {
  readonly version: number;
  readonly labels: Readonly<Record<string, string>>;
  readonly nodeId: string;
  /** Empty if the project has used only absolute paths. */
  readonly directory: string;
  /** The nodes' paths, by their form in the file. */
  readonly paths: ReadonlyMap<string, string>;
  /** The services whose tasks may still use files that an interrupted deploy has replaced. */
  readonly pendingRestarts: readonly string[];
}

export interface SurveyedNode {
  readonly id: string;
  readonly name: string;
  readonly address: string;
  /** Whether the node is ready, and neither drained nor paused. */
  readonly acceptsTasks: boolean;
  readonly memoryBytes?: number;
  readonly runsDocker?: boolean;
  /** What else constraints can refer to. */
  readonly traits?: {
    readonly role: string;
    readonly labels: Readonly<Record<string, string>>;
    readonly engineLabels: Readonly<Record<string, string>>;
    readonly platform: { readonly os: string; readonly architecture: string };
  };
}

export interface SwarmSurvey {
  readonly swarmId: string;
  /** The manager that the client is connected to. */
  readonly nodeId: string;
  readonly nodes: readonly SurveyedNode[];
  /** The services of all stacks. */
  readonly services: readonly DeployedService[];
  /** The swarm's networks, and the manager's own. */
  readonly networks: readonly { Name: string; Scope: string; Internal: boolean; Labels: Record<string, string> }[];
  /** Which of the project's external secrets and configs exist. */
  readonly contents: Readonly<Record<"secrets" | "configs", readonly string[]>>;
  readonly containers: readonly ComposeContainer[];
  /** For each volume, the IDs of the nodes on which services use it or, if none does, of the nodes that have it. */
  readonly volumeNodes: ReadonlyMap<string, readonly string[]>;
  /** For each volume that a node has listed, whether any node has it with options or with another driver. */
  readonly hasOptions?: ReadonlyMap<string, boolean>;
  /** The volumes that a node has marked as holding the files of an image's `VOLUME`. */
  readonly imageVolumeHolders?: readonly string[];
  /** The volumes with a pin, also of removed services. */
  readonly pinnedVolumes?: readonly string[] | undefined;
  /** The volumes and paths in which services keep a database. */
  readonly databases?: readonly {
    readonly service: string;
    readonly source: string;
    readonly nodeId?: string | undefined;
  }[];
  /** The anonymous volumes that earlier deploys took over from Compose, keyed by the name of the recording config. */
  readonly adoptedVolumes: ReadonlyMap<string, string>;
  /** The mounted paths that nodes usually have, such as `/etc/timezone`, but that one of them lacks. */
  readonly partlyMissingPaths?: readonly string[];
  /** Whether the manager lacks the client's directory, as it does if its socket is mounted into a CI container. */
  readonly lacksClientFiles?: boolean;
  readonly record?: ProjectRecord | undefined;
}

export interface ServiceImage {
  readonly reference: string;
  readonly isBuilt: boolean;
  /** Set if this deploy gives the service another image, at this time by the manager's clock. */
  readonly change?: {
    readonly id: string;
    readonly atMs: number;
    readonly platforms: readonly string[];
    /** The user is logged in to the image's registry, but the nodes do not get those credentials. */
    readonly needsCredentials: boolean;
  };
  /** Absent if the image has not been read. */
  readonly config?: {
    readonly volumes: readonly string[];
    readonly hasHealthCheck: boolean;
    readonly hasStartPeriod?: boolean;
    readonly hasStartInterval?: boolean;
  };
}

export interface ClientFile {
  readonly isReadableFile: boolean;
  readonly size: number;
  readonly mode: number;
  readonly uid: number;
  readonly gid: number;
}

export interface TranslationInputs {
  readonly project: ComposeProject;
  readonly directory: string;
  /** The values of the variables that secrets and configs name. */
  readonly variables: Readonly<Record<string, string>>;
  /** Whether the client's paths mean nothing on the manager. */
  readonly isRemote: boolean;
  /** The mounted paths of the client, with their form in the file. */
  readonly writtenPaths?: ReadonlyMap<string, string>;
  /** The value of `--node-directory`. */
  readonly nodeDirectory?: string;
  readonly swarm: SwarmSurvey;
  /** The images, keyed by the services' names in the Compose file. */
  readonly images: ReadonlyMap<string, ServiceImage>;
  /** The deployed services whose tasks this deploy replaces even without new defaults. */
  readonly replacedAnyway?: ReadonlySet<string>;
  readonly fileAt: (path: string) => ClientFile | undefined;
}

export const surveyedNodeName = ({ nodes }: SwarmSurvey, nodeId: string): string =>
  nodes.find(({ id }) => id === nodeId)?.name ?? nodeId;

export const swarmServiceName = (project: ComposeProject, name: string): string =>
  `${project.name}_${stackServiceKey(project, name)}`;

/** Finds the deployed spec of a service in the Compose file, and determines `ServiceDraft.getsDefaults` for it. */
export function deployedState(project: ComposeProject, swarm: SwarmSurvey, name: string) {
  const existing = swarm.services.find(({ Spec }) => Spec.Name === swarmServiceName(project, name))?.Spec;
  const recordedNodeId =
    project.services[name]?.deploy.labels[DEPLOY_NODE_LABEL] ?? existing?.Labels[DEPLOY_NODE_LABEL];
  return { existing, recordedNodeId, getsDefaults: !existing || recordedNodeId !== undefined };
}
