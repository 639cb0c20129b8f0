/** Translates when a service starts, restarts and is replaced. */

import { stackServiceKey } from "../../../base/compose-names.ts";
import { domainsOf } from "../../../base/net/https-labels.ts";
import {
  becomesJob,
  hasHealthCheck,
  isSocketMount,
  mustComplete,
  type ServiceDraft,
  type StackDraft,
  type StackFields,
} from "./draft.ts";

/** The engine's default monitoring period. The CLI sends 0 instead for any `update_config` that does not set one. */
const DEFAULT_MONITOR = "5s";
const EXPOSE_LABEL = "skein.expose";

/** Runs after the mounts and ports have been translated. */
export function translateLifecycle(service: ServiceDraft, stack: StackDraft): void {
  const { source, deploy, existing, getsDefaults } = service;
  const isJob = becomesJob(service, stack);
  if (isJob) deploy.mode = "replicated-job";
  if (isJob && existing && !mustComplete(service, stack))
    stack.findings.note(
      service.place,
      `remains a job; to make it a server, first run docker service rm ${existing.Name}`,
    );
  if (source.scale !== undefined) deploy.replicas = service.replicas;

  const runsOnce = getsDefaults && (mustComplete(service, stack) || isJob);
  const policy = source.deploy.restart_policy ?? restartPolicy(service, runsOnce, stack);
  deploy.restart_policy = policy;
  if (getsDefaults && !runsOnce && hasHealthCheck(service) && (policy?.condition === "none" || policy?.max_attempts))
    stack.findings.note(
      `${service.place}.restart`,
      "warning: unlike Compose, a swarm stops an unhealthy task, and with limited restarts the service may then stay " +
        "down; for a server, use unless-stopped without a restart_policy",
    );

  const names = [...prerequisites(service, policy?.condition === "none", stack)]
    .map((name) => stackServiceKey(stack.project, name))
    .sort();
  const entries = names.map((name) => serviceListEntry(name, stack));
  if (entries.length > 0) service.labels["skein.after"] = entries.join(",");

  if (!getsDefaults || runsOnce || source.deploy.mode.endsWith("-job")) return;
  const exposed = source.expose.flatMap((entry) => /^(\d+(?:-\d+)?)(?:\/tcp)?$/i.exec(entry)?.[1] ?? []);
  if (exposed.length > 0 && (service.takesNewDefaults || existing?.Labels[EXPOSE_LABEL] !== undefined))
    service.labels[EXPOSE_LABEL] = exposed.join(",");
  const order = source.deploy.update_config?.order ?? "start-first";
  if (canOverlap(service) && getsUpdateOrder(service, order)) {
    for (const key of ["update_config", "rollback_config"] as const)
      deploy[key] = { order, ...(source.deploy[key] ?? { monitor: DEFAULT_MONITOR }) };
  }
}

/** A label's list of services would take a name that begins with the stack's prefix as a full name, so qualify it as STACK/NAME. */
export const serviceListEntry = (name: string, { project }: StackDraft): string =>
  name.startsWith(`${project.name}_`) ? `${project.name}/${name}` : name;

function restartPolicy(service: ServiceDraft, runsOnce: boolean, { findings }: StackDraft): StackFields | undefined {
  const { restart } = service.source;
  const place = `${service.place}.restart`;
  if (restart === "always" || restart === "unless-stopped") return { condition: runsOnce ? "on-failure" : "any" };
  const onFailure = /^on-failure(?::(\d+))?$/.exec(restart);
  if (onFailure) return { condition: "on-failure", ...(onFailure[1] && { max_attempts: Number(onFailure[1]) }) };
  if (restart !== "" && restart !== "no")
    findings.fail(place, `expected no, always, unless-stopped or on-failure[:N], not ${restart}`);
  if (!service.getsDefaults) return undefined;
  if (runsOnce) return { condition: "none" };
  // The loss or the reboot of a node counts as a failure, whatever the exit status.
  if (restart === "") return { condition: "on-failure" };
  findings.note(place, 'with "no", the service neither fails over nor returns after a reboot');
  return { condition: "none" };
}

/**
 * Returns the services to list in `skein.after`. They include indirect dependencies, because under Compose a service
 * also waits for whatever delays the start of its `service_started` dependencies.
 */
function prerequisites(service: ServiceDraft, hasOneAttempt: boolean, stack: StackDraft): Set<string> {
  const names = new Set<string>();
  const startedFirst = new Set([service]);
  for (const dependent of startedFirst) {
    for (const [name, { condition, required }] of Object.entries(dependent.source.depends_on)) {
      const dependency = stack.services.find((candidate) => candidate.name === name);
      if (!dependency || dependency.replicas === 0) continue;
      if (condition !== "service_started") {
        names.add(name);
        if (required === false)
          stack.findings.note(`${dependent.place}.depends_on.${name}`, "is awaited although it is optional");
      } else if (service.getsDefaults) {
        startedFirst.add(dependency);
        // A service that is never restarted cannot recover from starting too early.
        if (hasOneAttempt && !hasHealthCheck(dependency)) names.add(name);
        if (mustFillVolumeFirst(dependency, service, stack)) names.add(name);
      }
    }
  }
  return names;
}

/**
 * Whether the two services would race to fill a new volume. It gets its files and its owner from the image of the first
 * container, which under Compose is the dependency's. The wait remains afterwards, so the next deploy changes nothing.
 */
function mustFillVolumeFirst(dependency: ServiceDraft, service: ServiceDraft, stack: StackDraft): boolean {
  const filledBy = ({ source: { volumes } }: ServiceDraft) =>
    volumes.flatMap(
      ({ type, source, volume }) => (type === "volume" && !volume.nocopy && stack.project.volumes[source]?.name) || [],
    );
  const alreadyWaits = service.existing?.Labels["skein.after"]
    ?.split(",")
    .includes(serviceListEntry(stackServiceKey(stack.project, dependency.name), stack));
  return filledBy(service).some(
    (name) => filledBy(dependency).includes(name) && (alreadyWaits || !stack.swarm.volumeNodes.has(name)),
  );
}

/** Whether an old and a new task can run in parallel, and clients gain from that. */
function canOverlap(service: ServiceDraft): boolean {
  const { ports, expose, devices, deploy } = service.source;
  const isStateless = service.storage.every((mount) => !mount.isWritable || isSocketMount(mount));
  const needsItsPlace =
    service.usesHostNetwork ||
    ports.some(({ mode }) => mode === "host") ||
    devices.length > 0 ||
    deploy.placement.raw.max_replicas_per_node !== undefined;
  const isServer = ports.length + expose.length + domainsOf(deploy.labels).length > 0;
  return isStateless && isServer && !needsItsPlace;
}

/** A second task may find no room for its reservation. A service whose tasks keep running keeps the order that it has. */
function getsUpdateOrder({ source, existing, takesNewDefaults }: ServiceDraft, order: unknown): boolean {
  const rollbackOrder = source.deploy.rollback_config?.order ?? order;
  if (!takesNewDefaults)
    return existing?.UpdateConfig.Order === order && existing?.RollbackConfig.Order === rollbackOrder;
  const { cpus, memory, raw } = source.deploy.resources.reservations;
  return !(cpus || memory || source.mem_reservation || raw.generic_resources);
}
