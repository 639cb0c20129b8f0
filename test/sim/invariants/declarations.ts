/** What the user has said about a service's data, in its spec or with a command. It reads no record of the product. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { SimContainer } from "../fakes/machine.ts";
import { fullName, isGlobal, JOB } from "../scenario/workload.ts";
import type { Observer } from "./observer.ts";

export const nameOf = (object: Task | Service): string =>
  ("slot" in object ? object.serviceAnnotations : object.spec?.annotations)?.name ?? "";

export const labelsOf = (service: Service | undefined): Record<string, string> =>
  service?.spec?.annotations?.labels ?? {};

/** The name that the service had before it was renamed in the stack file. */
export function formerNameOf(swarm: Observer, service: Service): string | undefined {
  const { formerly } = swarm.operator.intentOf(labelsOf(service)).definition;
  return formerly && fullName(formerly);
}

/** The plain local named volumes that a container mounts. */
export const volumesOf = ({ mounts }: SimContainer) => mounts.filter(({ kind }) => kind === "volume");

/** How the service is certainly pinned, if it is. By default, a pin covers only plain local named volumes. */
export function pinOf(swarm: Observer, service: Service | undefined): "on request" | "by default" | undefined {
  if (!service) return undefined;
  const { name, definition } = swarm.operator.intentOf(labelsOf(service));
  if (name === JOB || isGlobal(definition)) return undefined;
  const { pinCommands } = swarm.operator;
  const command = pinCommands.get(nameOf(service));
  if (command) return command === "pin" ? "on request" : undefined;
  const label = labelsOf(service)["skein.placement.stay"];
  if (label === "true") return "on request";
  // A renamed service may have taken over the command.
  const mayBeUnpinned = (pinCommands.get(formerNameOf(swarm, service) ?? "") ?? "pin") !== "pin";
  return label === "false" || mayBeUnpinned ? undefined : "by default";
}

export const allowsSeveralWriters = (swarm: Observer, service: Service): boolean =>
  labelsOf(service)["skein.placement.writers"] === "multiple" ||
  [nameOf(service), formerNameOf(swarm, service) ?? ""].some((name) => swarm.operator.declaredSafe.has(name));
