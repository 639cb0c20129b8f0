/** What outlives the daemon on a simulated host: containers and their processes, volumes and images. */
import { Emitter } from "../../../src/base/async.ts";
import { conflict, invalid, notFound } from "../../../src/base/errors.ts";
import { hexId } from "../../../src/base/id.ts";
import type { StackTable } from "../../../src/base/net/stack-names.ts";
import type { Clock } from "../../../src/base/time/clock.ts";
import type { ContainerCreate, ContainerStatus } from "../../../src/engine/types.ts";
import type { TaskGeneration } from "../../../src/network/types.ts";
import type { DataIdentity } from "../../../src/swarm/volumes/transfers.ts";
import { HostImages } from "./image-store.ts";
import type { SimImage } from "./registry.ts";

/** What a container does. Times count from its start. */
export interface Program {
  /** How long the runtime takes to start it. */
  readonly startMs: number;
  /** From SIGTERM to its exit. */
  readonly stopMs: number;
  /** The runtime fails at this step. */
  readonly failsAt?: "create" | "start" | undefined;
  /** The first result of its health check, if it has one. */
  readonly health?: { readonly atMs: number; readonly result: "healthy" | "unhealthy" } | undefined;
  /** If set, it listens, and its clients stay busy for 15 s after its withdrawal. */
  readonly serves?: "clients" | "clients and peers" | undefined;
  /** When it opens its ports; by default at once. */
  readonly listensAtMs?: number | undefined;
  readonly exit?: { readonly atMs: number; readonly code: number } | undefined;
}

export interface SimMount {
  readonly kind: "volume" | "anonymous" | "nfs" | "plugin" | "bind" | "socket";
  readonly source: string;
  readonly target: string;
  readonly writable: boolean;
}

export interface SimContainer {
  readonly id: string;
  readonly host: string;
  readonly taskId: string;
  readonly request: ContainerCreate;
  readonly image: SimImage;
  readonly mounts: readonly SimMount[];
  status: "created" | "running" | "exited";
  health: ContainerStatus["health"];
  exitCode: number;
  startedAt?: number;
  /** When it became healthy or, without a health check, started. */
  servingAt?: number;
  exitedAt?: number;
  wasStopped?: boolean;
  /** What it was announced with, and when it was last withdrawn. */
  generation?: TaskGeneration | undefined;
  withdrawnAt?: number;
  /** Its first withdrawal since it was last announced. */
  unlistedAt?: number | undefined;
}

export interface ContainerEvent {
  readonly action: "create" | "start" | "health_status" | "announce" | "kill" | "die" | "destroy";
  readonly container: SimContainer;
}

const hostPortsOf = ({ request }: Pick<SimContainer, "request">): string[] =>
  Object.values(request.hostConfig.PortBindings ?? {}).flatMap((bindings) =>
    bindings.flatMap((one) => one.HostPort || []),
  );

/** An image's `VOLUME` below a service's mount. Every process writes to it. */
export const NESTED_PATH = "/data/db";

/** The directories below this are on the machine's own disk. Others are on a file system that it does not count as local. */
export const LOCAL_DISK = "/local/";

/** The volume plugin. All hosts that have it reach the same data through it. */
export const PLUGIN = "share";
export const hasPlugin = (host: string): boolean => host !== "m2";

/** Every host has this volume with the options of an NFS export. A spec that mounts it says nothing of them. */
export const EXTERNAL_VOLUME = "nas";

export class SimMachine {
  /** The names that its resolver reserves. */
  stacks: StackTable = new Map();
  /** How long the engine takes to answer a search for volumes. */
  volumeSearchMs = 0;
  hasWireguard = false;
  /** False while its daemon is of version 0.7. */
  seesDatabases: () => boolean = () => true;
  readonly name: string;
  readonly containers = new Map<string, SimContainer>();
  /** The value tells a volume from an earlier one of the same name. */
  /** What the daemon has stored for pruning to spare. */
  readonly pruneExemptions = { volumes: [] as string[], images: [] as string[] };
  readonly volumes = new Map<string, symbol>();
  /** Whether a volume transfer forbids the use of that name. */
  isSealed: (volume: string) => boolean = () => false;
  isSuperseded: (current: DataIdentity) => boolean = () => false;
  describeVolume: (name: string) => { rows: number } & Partial<DataIdentity> = () => ({ rows: 0 });
  /** Since when each volume's disk is not mounted, so that a new container would get the empty mount point. */
  readonly unmounted = new Map<string, number>();
  /** The volumes that a container has written to. */
  readonly written = new Set<symbol | undefined>();
  readonly inodes = new Map<symbol, number>();
  /** What the daemon has stored about its pinned directories. */
  directoryRecords: string | undefined;
  /** Likewise, about deleted volumes that the managers may not know of. */
  deletionReports: string | undefined;
  readonly images = new HostImages();
  /** All other paths exist. */
  readonly missingPaths = new Set<string>();
  readonly events = new Emitter<ContainerEvent>((error) => {
    throw error;
  });
  readonly programOf: (container: SimContainer) => Program;
  readonly #time: Clock;

  constructor(name: string, time: Clock, programOf: (container: SimContainer) => Program) {
    this.name = name;
    this.#time = time;
    this.programOf = programOf;
  }

  get running(): SimContainer[] {
    return [...this.containers.values()].filter(({ status }) => status === "running");
  }

  find(ref: string): SimContainer | undefined {
    return this.containers.get(ref) ?? this.containers.values().find(({ request }) => request.name === ref);
  }

  create(request: ContainerCreate): SimContainer {
    if (this.find(request.name)) throw conflict(`Conflict. The container name "/${request.name}" is already in use`);
    const image = this.images.find(request.imageId ?? request.config.Image);
    if (!image) throw notFound(`No such image: ${request.config.Image}`);
    const container: SimContainer = {
      id: hexId(),
      host: this.name,
      taskId: request.config.Labels["com.docker.swarm.task.id"] ?? "",
      request,
      image,
      mounts: this.#mountsOf(request, image),
      status: "created",
      health: undefined,
      exitCode: 0,
    };
    if (this.programOf(container).failsAt === "create") throw invalid("the runtime refused the container");
    this.#refuseSealed(container);
    for (const { kind, source } of container.mounts) {
      if (kind !== "bind" && kind !== "socket" && !this.volumes.has(source)) this.volumes.set(source, Symbol(source));
    }
    this.containers.set(container.id, container);
    this.events.emit({ action: "create", container });
    return container;
  }

  /** What `create` and `start` would refuse on this machine, and not on every other. */
  check(request: ContainerCreate): string[] {
    const taken = hostPortsOf({ request }).filter((port) => this.running.flatMap(hostPortsOf).includes(port));
    if (taken.length > 0) return ["port is already allocated"];
    const missing = request.hostConfig.Mounts.filter(({ Source }) => this.missingPaths.has(Source));
    return missing.map(({ Source }) => `bind source path does not exist: ${Source}`);
  }

  #refuseSealed({ mounts }: SimContainer): void {
    for (const { source } of mounts) if (this.isSealed(source)) throw conflict(`volume ${source} is sealed`);
  }

  #mountsOf({ hostConfig }: ContainerCreate, image: SimImage): SimMount[] {
    const declared = hostConfig.Mounts.flatMap(({ Type, Source, Target, ReadOnly, VolumeOptions }): SimMount | [] => {
      const mount = { source: Source || hexId(), target: Target, writable: !ReadOnly };
      if (Type === "tmpfs") return [];
      if (this.missingPaths.has(Source)) {
        throw invalid(`invalid mount config for type "bind": bind source path does not exist: ${Source}`);
      }
      if (Type === "bind") return { ...mount, kind: Source.endsWith(".sock") ? "socket" : "bind" };
      const { o, device } = VolumeOptions?.DriverConfig?.Options ?? {};
      if (o === "bind" && device) return { ...mount, source: device, kind: "bind" };
      if (VolumeOptions?.DriverConfig?.Name === PLUGIN) {
        if (!hasPlugin(this.name)) throw notFound(`plugin "${PLUGIN}" not found`);
        return { ...mount, kind: "plugin" };
      }
      if (VolumeOptions?.DriverConfig?.Options.type === "nfs" || Source === EXTERNAL_VOLUME)
        return { ...mount, kind: "nfs" };
      return { ...mount, kind: Source ? "volume" : "anonymous" };
    });
    const implied = image.volumes.filter((path) => !hostConfig.Mounts.some(({ Target }) => Target === path));
    return [
      ...declared,
      ...implied.map((target): SimMount => ({ kind: "anonymous", source: hexId(), target, writable: true })),
    ];
  }

  start(container: SimContainer): void {
    const { failsAt, health, exit } = this.programOf(container);
    if (failsAt === "start") throw invalid("executable file not found in $PATH");
    this.#refuseSealed(container);
    const taken = hostPortsOf(container).find((port) => this.running.flatMap(hostPortsOf).includes(port));
    if (taken) throw conflict(`Bind for 0.0.0.0:${taken} failed: port is already allocated`);
    container.status = "running";
    for (const { source, writable } of container.mounts) if (writable) this.written.add(this.volumes.get(source));
    container.startedAt = this.#time.steady();
    if (container.request.config.Healthcheck) container.health = "starting";
    else container.servingAt = container.startedAt;
    if (container.health && health) this.#time.after(health.atMs, () => this.setHealth(container, health.result));
    this.events.emit({ action: "start", container });
    if (exit?.atMs === 0) this.exit(container, exit.code);
    else if (exit) this.#time.after(exit.atMs, () => this.exit(container, exit.code));
  }

  setHealth(container: SimContainer, health: "healthy" | "unhealthy"): void {
    if (container.status !== "running") return;
    container.health = health;
    if (health === "healthy") container.servingAt ??= this.#time.steady();
    this.events.emit({ action: "health_status", container });
  }

  setActivity(container: SimContainer, activity: string, generation: TaskGeneration | undefined): void {
    if (container.status !== "running" || activity === "starting") return;
    container.generation ??= generation;
    container.unlistedAt = activity === "active" ? undefined : (container.unlistedAt ?? this.#time.steady());
    if (activity === "active") this.events.emit({ action: "announce", container });
    else container.withdrawnAt = this.#time.steady();
  }

  /** Whether the container's ports have been open for this long. */
  hasListened(container: SimContainer, forMs: number): boolean {
    const { startedAt = Infinity, status } = container;
    const { listensAtMs = 0 } = this.programOf(container);
    return status === "running" && this.#time.steady() >= startedAt + listensAtMs + forMs;
  }

  isBusy({ withdrawnAt = Infinity }: SimContainer): boolean {
    return this.#time.steady() < withdrawnAt + 15_000;
  }

  /** SIGTERM. */
  terminate(container: SimContainer): void {
    container.wasStopped = true;
    this.events.emit({ action: "kill", container });
    this.#time.after(this.programOf(container).stopMs, () => this.exit(container, 0));
  }

  exit(container: SimContainer, exitCode: number): void {
    if (container.status !== "running") return;
    Object.assign(container, { status: "exited", exitCode, exitedAt: this.#time.steady() });
    this.events.emit({ action: "die", container });
  }

  remove(container: SimContainer, withVolumes: boolean, kept: readonly string[] = []): void {
    this.exit(container, 137);
    this.containers.delete(container.id);
    for (const { kind, source } of container.mounts)
      if (withVolumes && kind === "anonymous" && !kept.includes(source)) this.volumes.delete(source);
    this.events.emit({ action: "destroy", container });
  }
}
