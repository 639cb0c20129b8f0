/** The draft of the stack file, which each step of the translation from Compose fills in, and helpers to query it. */
import { createHash } from "node:crypto";
import type { DeployFindings } from "./findings.ts";
import type { DeployedService, ServiceImage, TranslationInputs } from "./inputs.ts";
import type { ComposeService } from "./project.ts";

export type StackFields = Record<string, unknown>;

export interface DraftMount {
  readonly type: string;
  /** A path, or the key of a top-level volume. */
  readonly source: string;
  readonly target: string;
  readonly isWritable: boolean;
}

export interface ServiceDraft {
  readonly name: string;
  /** Where the service is in the file, for messages. */
  readonly place: string;
  readonly source: ComposeService;
  readonly existing: DeployedService["Spec"] | undefined;
  /**
   * True for a service that is new or has the label `DEPLOY_NODE_LABEL`. Only such services get the defaults that
   * `skein deploy` adds, so a service that `docker stack deploy` created keeps its behaviour.
   */
  readonly getsDefaults: boolean;
  /**
   * Whether a default that the deployed service lacks may be added, because the service is new or its tasks are replaced
   * anyway. Otherwise it must keep what its spec has, so that an upgrade of Skein restarts nothing.
   */
  readonly takesNewDefaults: boolean;
  readonly homeNodeId: string;
  readonly image: ServiceImage;
  readonly replicas: number;
  readonly usesHostNetwork: boolean;
  readonly fields: StackFields & { volumes: StackFields[]; secrets: StackFields[]; configs: StackFields[] };
  readonly deploy: StackFields;
  /** The labels that the translation adds. Labels in the Compose file take precedence. */
  readonly labels: Record<string, string>;
  readonly constraints: string[];
  /** The platforms of the image, for the API's `Placement`. The stack format lacks them. */
  readonly platforms: { Architecture: string; OS: string }[];
  /** Fields of the API's `Resources` that the stack format lacks. */
  readonly swap: { SwapBytes?: number; MemorySwappiness?: number };
  /** The names of the networks on which the service lacks the alias that the CLI adds. */
  readonly networksWithoutAlias: string[];
  readonly ports: { target: number; published: number | undefined; protocol: string; mode: string }[];
  /** The volumes and bind mounts among `fields.volumes`. */
  readonly storage: DraftMount[];
  /** Fields of the API's `ContainerSpec` that the stack format lacks. `Mounts` is keyed by target. */
  readonly extension: StackFields & { Mounts?: Record<string, StackFields> };
}

/** A service's use of a path, as a bind mount or as a volume's device. */
export interface PathUse {
  readonly key: string;
  readonly clientPath: string;
  readonly nodePath: string;
  readonly service: ServiceDraft;
  readonly isWritable: boolean;
  /** Whether Compose would create a missing directory. */
  readonly mayCreate: boolean;
  /** Whether the deployed service mounts this path of the node. */
  readonly isDeployed: boolean;
}

export interface ProjectLocation {
  /** The project's directory on its nodes. */
  readonly directory: string;
  /** The paths that the project has used before, by key. */
  readonly known: ReadonlyMap<string, string>;
  readonly home: string | undefined;
}

export interface StackDraft extends TranslationInputs {
  readonly findings: DeployFindings;
  readonly services: readonly ServiceDraft[];
  readonly location: ProjectLocation;
  readonly paths: PathUse[];
  readonly objects: Record<"networks" | "volumes" | "secrets" | "configs", Record<string, StackFields>>;
  /** Contents that must be written beside the stack file, by file name. */
  readonly inlineFiles: Map<string, string>;
  /**
   * The anonymous volumes that this deploy takes over from Compose, keyed by the name of the config that records each.
   */
  readonly adoptions: Map<string, string>;
}

/**
 * Whether to interpret the service as Compose would. A service that has a `deploy` section, or that `stack deploy`
 * created, may have been written for a swarm instead.
 */
export const followsCompose = ({ getsDefaults, source }: ServiceDraft): boolean =>
  getsDefaults && (source.isFromJobs || !source.raw.deploy);

/** Escapes a value that nodes would expand as a template. */
export const literalText = (service: ServiceDraft, text: string): string =>
  followsCompose(service) ? text.replaceAll("{{", '{{"{{"}}') : text;

export const choosesItsNodes = ({ source: { deploy } }: ServiceDraft): boolean =>
  deploy.mode.startsWith("global") || deploy.placement.constraints.length > 0;

/** A backup job needs no placement, because the managers run it on the node that has the volumes. */
export const isBackupJob = ({ source }: ServiceDraft): boolean =>
  (source.deploy.labels["skein.volume.access"] ?? "none") !== "none";

/** Whether the managers pin the service to its volumes. */
export const staysWithData = (service: ServiceDraft): boolean =>
  !service.source.deploy.mode.startsWith("global") &&
  service.source.deploy.labels["skein.placement.stay"] !== "false" &&
  !isBackupJob(service);

export const mustComplete = ({ name }: ServiceDraft, { services }: StackDraft): boolean =>
  services.some(({ source }) => source.depends_on[name]?.condition === "service_completed_successfully");

/**
 * A service that others wait to complete becomes a job where possible. An existing service cannot change its mode, and a
 * job cannot have update settings. Those stay services that run once, which `skein.after` can wait for too.
 */
export function becomesJob(service: ServiceDraft, stack: StackDraft): boolean {
  const { mode, update_config, rollback_config } = service.source.deploy;
  if (!service.getsDefaults || mode || update_config || rollback_config) return false;
  return service.existing ? "ReplicatedJob" in service.existing.Mode : mustComplete(service, stack);
}

export function hasHealthCheck({ source: { healthcheck }, image }: ServiceDraft): boolean {
  if (healthcheck.disable || healthcheck.test[0] === "NONE") return false;
  return healthcheck.test.length > 0 || image.config?.hasHealthCheck === true;
}

export const isSocketMount = ({ type, source }: DraftMount): boolean => type === "bind" && source.endsWith(".sock");

/** Paths that serve the same purpose on every node, and hold no data. */
const commonPaths =
  /^\/(?:etc\/(?:localtime|timezone)|dev\/(?:null|zero|u?random)|(?:usr\/share\/zoneinfo|(?:usr\/)?lib\/modules)(?:\/.*)?)$/;

export const isCommonPath = (path: string): boolean => commonPaths.test(path);

export const writtenData = ({ storage }: ServiceDraft): DraftMount[] =>
  storage.filter((mount) => mount.isWritable && mount.source && !isSocketMount(mount) && !isCommonPath(mount.source));

/** Whether a bind mount works on any node. A deployed service loses its tie only when its tasks are replaced. */
export function isPortableMount({ type, source }: DraftMount, service: ServiceDraft, { swarm }: StackDraft): boolean {
  if (type !== "bind" || !isCommonPath(source)) return false;
  const { Placement, ContainerSpec } = service.existing?.TaskTemplate ?? {};
  const deployed = ContainerSpec?.Mounts.flatMap(({ Type, Source }) => (Type === "bind" ? Source : [])) ?? [];
  const isEverywhere = !swarm.partlyMissingPaths?.includes(source);
  if (!deployed.includes(source)) return isEverywhere;
  if (!Placement?.Constraints.includes(`node.id==${service.homeNodeId}`)) return true;
  return isEverywhere && (service.takesNewDefaults || !deployed.every(isCommonPath));
}

/**
 * Derives a valid name for a volume, secret or config. Later deploys find their data by this name, so the algorithm
 * must never change.
 */
export function derivedName(...parts: string[]): string {
  const hash = createHash("sha256").update(JSON.stringify(parts)).digest("hex").slice(0, 8);
  const words = parts.map((part) => part.match(/[A-Za-z0-9]+/g)?.join("-") ?? "");
  return `${words.join("_").slice(0, 55)}-${hash}`;
}
