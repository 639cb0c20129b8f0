/** Finds what only Skein has: Docker would accept these objects, and run them wrongly or unprotected. Pure. */
import type { Network, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { isCdiDevice, isDevicePath } from "../../base/device-name.ts";
import { findLabel } from "../../base/labels/table.ts";
import { labelFeatures } from "../../base/labels/values.ts";
import { domainsOf, HTTPS_PROXY } from "../../base/net/https-labels.ts";
import { shown } from "../../base/text.ts";
import { RECEIVER_PREFIX } from "../../swarm/alert-records.ts";
import { httpsSettings } from "../../swarm/https/records.ts";
import { networkDualStack } from "../../swarm/manager/deciding/allocator/ipv6.ts";
import { placesToFill } from "../../swarm/manager/deciding/jobs/outcome.ts";
import { isOfCurrentRun, recordOf, scheduleOf } from "../../swarm/manager/deciding/jobs/record.ts";
import { requiredEncryptionOf } from "../../swarm/manager/deciding/overlay/encryption.ts";
import { isDesiredRunning } from "../../swarm/manager/common/tasks.ts";
import { requiredFeatures } from "../../swarm/specs/features.ts";
import { containerOf } from "../../swarm/specs/image-pin.ts";
import { internalSecrets } from "../../swarm/store/internal-secrets.ts";
import type { Reader } from "../../swarm/store/memory.ts";
import { taskName } from "./convert.ts";
import { confirm, nameIn, refuse, warn } from "./findings.ts";
import type { TakeoverFinding } from "./types.ts";

/** Features that the checks of labels and images already report. */
const handledFeatures = new Set([...labelFeatures, "image-transfer"]);

const CONSTRAIN_FIRST = "constrain it to the node that has its data, and then ";

function labelFindings(
  object: string,
  labels: Record<string, string>,
  remedy: (label: string) => string,
): TakeoverFinding[] {
  const own = Object.keys(labels).filter((label) => label.startsWith("skein."));
  return own.sort().flatMap((label) => {
    // This value asks for what Docker does anyway.
    if (label === "skein.placement.stay" && labels[label] === "false") return [];
    const known = findLabel(label);
    // An unknown label may belong to a later version of Skein, so assume that it matters.
    const consequence = known ? known.underDocker : "would run it differently";
    if (!consequence) return warn(object, `Docker ignores its label ${label}`, "none is needed");
    return refuse(object, `Docker ignores its label ${label}, and ${consequence}`, remedy(label));
  });
}

/** Reports what a task needs that only Skein has. `remedy` replaces the default advice, to change the service. */
export function skeinOnlyInTask(task: Task, remedy?: string): TakeoverFinding[] {
  const { labels = {}, name } = task.serviceAnnotations ?? {};
  const object = `service ${name}`;
  const findings = labelFindings(
    object,
    labels,
    (label) =>
      remedy ??
      `${label === "skein.placement.stay" ? CONSTRAIN_FIRST : ""}run \`docker service update --label-rm ${label} ${name}\``,
  );
  if (findings.some(({ verdict }) => verdict === "refuse")) return findings;
  const container = containerOf(task.spec);
  if (container?.imagePin) {
    // Without `needsTransfer` the nodes may all have the tag, which only the user can know.
    const [make, alternative] = container.imagePin.needsTransfer
      ? [refuse, ""]
      : [confirm, "; or load it on every node, and accept this"];
    const problem = `its image ${container.image} is in no registry, and Docker's nodes cannot fetch it from each other`;
    findings.push(make(object, problem, remedy ?? `push the image to a registry and update the service${alternative}`));
  }
  for (const { feature } of requiredFeatures(task).filter(({ feature }) => !handledFeatures.has(feature))) {
    const problem = `it needs the feature "${feature}", which Docker lacks`;
    findings.push(refuse(object, problem, remedy ?? "update the service to do without it"));
  }
  return findings;
}

export function lostAlerts(objects: Reader): TakeoverFinding[] {
  if (internalSecrets(objects, RECEIVER_PREFIX).length === 0) return [];
  return [
    warn("swarm", "Docker sends no alerts or heartbeats, and their receivers are deleted", "use another monitor"),
  ];
}

export function httpsUnderDocker(objects: Reader): TakeoverFinding[] {
  if (objects.byName("service", HTTPS_PROXY)) {
    const domains = objects.all("service").flatMap(({ spec }) => domainsOf(spec?.annotations?.labels));
    const problem = `Docker would neither configure this proxy nor renew certificates, so HTTPS would stop working${domains.length > 0 ? ` for ${shown(domains)}` : ""}`;
    const remedy = "run `skein https disable`, and serve the domains with another proxy, such as Traefik";
    return [refuse(`service ${HTTPS_PROXY}`, problem, remedy)];
  }
  if (!httpsSettings({ internalSecrets: (prefix) => internalSecrets(objects, prefix) })) return [];
  return [warn("swarm", "Docker does not get the certificates and the account of `skein https`", "none is needed")];
}

export function pinByCommand(service: Service): TakeoverFinding[] {
  if (!service.pinned) return [];
  const problem = "Docker ignores its pin, and would move its tasks away from their volumes";
  const remedy = `${CONSTRAIN_FIRST}run \`skein service unpin ${nameIn(service)}\``;
  return [refuse(`service ${nameIn(service)}`, problem, remedy)];
}

/**
 * Reports a job that Docker would start. Docker completes a job's current iteration even if it was stopped or, under
 * `skein.schedule`, never started.
 */
export function jobThatWouldStart(service: Service, objects: Reader): TakeoverFinding[] {
  if (!recordOf(service) || scheduleOf(service.spec)) return [];
  const live = objects
    .tasksOfService(service.id)
    .filter((task) => isOfCurrentRun(task, service) && isDesiredRunning(task));
  if (placesToFill(service, live, objects.all("node")).length === 0) return [];
  const problem = "Docker may run this job at once, because it has no completed run";
  return [confirm(`service ${nameIn(service)}`, problem, "remove the service, or accept that")];
}

/**
 * Reports a task that gets devices through generic resources. Under Docker, such a resource only sets an environment
 * variable. The swarm may have relied on just that before the takeover, so the user can accept the finding.
 */
export function exclusiveDevices(task: Task, remedy = "remove the service, or accept that"): TakeoverFinding[] {
  const devices = task.assignedGenericResources
    .flatMap(({ resource }) => (resource.case === "namedResourceSpec" ? resource.value.value : []))
    .filter((name) => isDevicePath(name) || isCdiDevice(name));
  if (devices.length === 0) return [];
  return [confirm(`task ${taskName(task)}`, `Docker would start it without its devices ${devices.join(", ")}`, remedy)];
}

export function skeinOnlyInNetwork(
  network: Network,
  remedy = "move its services to a network without it, and remove it",
): TakeoverFinding[] {
  const object = `network ${nameIn(network)}`;
  const findings = labelFindings(object, network.spec?.annotations?.labels ?? {}, () => remedy);
  if (requiredEncryptionOf(network.spec) === "wireguard")
    findings.push(refuse(object, "Docker cannot encrypt it with WireGuard", remedy));
  if (networkDualStack(network))
    findings.push(refuse(object, "Docker's managers do not allocate its IPv6 addresses", remedy));
  return findings;
}
