/**
 * Predicts whether each container and task would start again after a conversion. It resolves their devices, mounts and
 * images, where possible with the code that will start them.
 */
import { existsSync } from "node:fs";
import { bool, list, str, struct } from "../base/go-json.ts";
import type { DaemonConfig } from "../daemon/settings.ts";
import { resolveDeviceRequests } from "../engine/containers/config/device-requests.ts";
import { devicesOf } from "../engine/containers/config/spec.ts";
import { provideSource } from "../engine/containers/files/mounts.ts";
import { checkPropagation } from "../engine/containers/files/propagation.ts";
import { scanCdi } from "../runtime/cdi/registry.ts";
import { ociDevices } from "../runtime/spec/devices.ts";
import type { HostMount } from "./accounting.ts";
import type { EngineClient } from "./engines/client.ts";
import { containerDependencies } from "./host/workloads.ts";
import {
  type InspectedContainer,
  type Inventory,
  listedImage,
  inspectedName,
  workloadLabel,
  serviceOf,
} from "./inventory.ts";
import { confirm, refuse, rejection, warn } from "./swarm/findings.ts";
import type { TakeoverFinding } from "./swarm/types.ts";
import { shellWord } from "../base/quoting.ts";

const REGISTRY_TIMEOUT_MS = 10_000;

/** What would keep a container from starting again on either engine. */
function* obstaclesOf(container: InspectedContainer, { containers }: Inventory): Iterable<string | undefined> {
  const { HostConfig: host, Mounts, State } = container;
  yield rejection(() =>
    ociDevices({ privileged: host.Privileged, devices: devicesOf(host), deviceCgroupRules: host.DeviceCgroupRules }),
  );
  for (const { Type, Source, BindOptions } of host.Mounts)
    if (Type === "bind" && !BindOptions?.CreateMountpoint) yield rejection(() => provideSource(Source, false));
  const shared = Mounts.filter(
    ({ Type, Source, Propagation }) => Type === "bind" && Propagation.endsWith("shared") && existsSync(Source),
  );
  yield rejection(() =>
    checkPropagation(shared.map((mount) => ({ type: "bind", source: mount.Source, propagation: mount.Propagation }))),
  );
  // Outside the default bridge, a link is only a DNS alias, so the linked container need not run.
  const Links = ["default", "bridge"].includes(host.NetworkMode) ? host.Links : [];
  for (const ref of containerDependencies({ ...container, HostConfig: { ...host, Links } })) {
    const other =
      containers.find((candidate) => inspectedName(candidate) === ref) ??
      containers.find(({ Id }) => Id.startsWith(ref));
    if (!other) yield `it needs the container ${ref}, which has been removed or belongs to a task`;
    else if (State.Running && !other.State.Running)
      yield `it needs the container ${inspectedName(other)}, which is stopped`;
  }
}

const cannotStart = (object: string, problem: string): TakeoverFinding =>
  warn(object, `it cannot start on either engine: ${problem}`, "provide what it needs, or remove it");

/** Reports the containers and tasks that would not start again, in either direction of a conversion. */
export function rehearseStarts(inventory: Inventory): TakeoverFinding[] {
  return [...inventory.containers, ...inventory.tasks].flatMap((container) =>
    [...obstaclesOf(container, inventory)].flatMap((problem) => {
      if (problem === undefined) return [];
      return container.State.Running
        ? confirm(workloadLabel(container), `it would not start again: ${problem}`, "provide what it needs, or stop it")
        : cannotStart(workloadLabel(container), problem);
    }),
  );
}

/** Refuses device requests that Skein cannot serve. It finds GPUs only through CDI; Docker also calls NVIDIA's hook. */
export async function rehearseDevices(
  { containers, tasks }: Inventory,
  config: DaemonConfig,
): Promise<TakeoverFinding[]> {
  const asking = [...containers, ...tasks].filter(({ HostConfig }) => HostConfig.DeviceRequests.length > 0);
  if (asking.length === 0) return [];
  const registry = await scanCdi(config.containers.cdiSpecDirs);
  const remedy = "write a CDI spec for the device; for NVIDIA: nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml";
  return asking.flatMap((container) => {
    const problem = rejection(() => resolveDeviceRequests(container.HostConfig.DeviceRequests, registry));
    return problem ? refuse(workloadLabel(container), problem, remedy) : [];
  });
}

const listedService = struct({
  Spec: struct({
    Name: str,
    TaskTemplate: struct({
      ContainerSpec: struct({ Image: str, Mounts: list(struct({ Type: str, Source: str, ReadOnly: bool })) }),
    }),
  }),
});

export interface ServiceNeeds {
  readonly name: string;
  readonly image: string;
  readonly mounts: readonly HostMount[];
}

/** The services that a manager knows, whether or not they have tasks. */
export async function listServices(client: EngineClient, { info }: Inventory): Promise<ServiceNeeds[]> {
  if (!info.Swarm.ControlAvailable) return [];
  // The listing fails without a quorum. That needs no finding, because a swarm with other managers is refused anyway.
  const services = await client.get("/services", list(listedService)).catch(() => []);
  return services.map(({ Spec: { Name: name, TaskTemplate } }) => {
    const { Image: image, Mounts } = TaskTemplate.ContainerSpec;
    const binds = Mounts.filter(({ Type }) => Type === "bind");
    const mounts = binds.map(({ Source, ReadOnly }) => ({
      object: `service ${name}`,
      source: Source,
      isWritable: !ReadOnly,
    }));
    return { name, image, mounts };
  });
}

const isInRegistry = (client: EngineClient, image: string): Promise<boolean> =>
  client.send("GET", `/distribution/${image}/json`, undefined, AbortSignal.timeout(REGISTRY_TIMEOUT_MS)).then(
    (response) => Boolean(response.resume()),
    () => false,
  );

/**
 * Lists the services without a running task in a one-node swarm. In a larger swarm, they may never run on this node.
 */
const idleServices = ({ info, tasks }: Inventory, services: readonly ServiceNeeds[]): ServiceNeeds[] =>
  info.Swarm.Nodes === 1 ? services.filter(({ name }) => !tasks.some((task) => serviceOf(task) === name)) : [];

export const rehearseServiceMounts = (inventory: Inventory, services: readonly ServiceNeeds[]): TakeoverFinding[] =>
  idleServices(inventory, services)
    .flatMap(({ mounts }) => mounts)
    .flatMap(({ object, source }) => {
      const problem = source.includes("{{") ? undefined : rejection(() => provideSource(source, false));
      return problem ? cannotStart(object, problem) : [];
    });

/**
 * Reports services whose image is missing or has changed. A task's replacement gets its image by name, and that name
 * may have been removed or moved since the task started.
 */
export async function rehearseImages(
  client: EngineClient,
  inventory: Inventory,
  services: readonly ServiceNeeds[],
): Promise<TakeoverFinding[]> {
  const running = new Map(inventory.tasks.map((task) => [`${serviceOf(task)} ${task.Image}`, task]));
  const idle = idleServices(inventory, services);
  const wanted = [
    ...running.values().map((task) => ({ object: workloadLabel(task), name: task.Config.Image, id: task.Image })),
    ...idle
      .filter(({ image }) => image !== "")
      .map(({ name, image }) => ({ object: `service ${name}`, name: image, id: "" })),
  ];
  const findings = wanted.map(async ({ object, name, id }) => {
    const local = await client.find(`/images/${name}/json`, listedImage);
    if (local && id !== "" && local.Id !== id) {
      const problem = `${name} names another image than its task runs, and the task's replacement may get that one`;
      return confirm(object, problem, `update the service, or run docker tag ${id} ${shellWord(name)}`);
    }
    if (local || (await isInRegistry(client, name))) return [];
    const problem = `its image ${name} is not on this host, and no registry offers it without credentials`;
    return (id === "" ? warn : confirm)(object, problem, `run docker pull ${shellWord(name)}, or build it`);
  });
  return (await Promise.all(findings)).flat();
}
