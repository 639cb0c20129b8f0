/**
 * Finds the services, networks and secrets of a Docker swarm that Skein would refuse, with the daemon's own validators.
 */
import { create } from "@bufbuild/protobuf";
import type { Cluster, Network, Service } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState, VersionSchema } from "#proto/docker/swarmkit/types_pb.js";
import { serviceSpec, serviceSpecToJson, serviceSpecToProto } from "../../api/swarm/convert/service.ts";
import { notImplemented } from "../../base/errors.ts";
import { systemClock } from "../../base/time/clock.ts";
import { validateConfig } from "../../engine/containers/config/validate.ts";
import { containerCreate } from "../../engine/swarm/container.ts";
import { isPredefined } from "../../engine/swarm/network-spec.ts";
import { isNodeLocal } from "../../swarm/manager/deciding/allocator/drivers.ts";
import { AllocatorState } from "../../swarm/manager/deciding/allocator/state.ts";
import { checkNetwork, checkService } from "../../swarm/manager/deciding/validation/specs.ts";
import { isDirty, newTask } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import { ObjectTables, type Reader } from "../../swarm/store/memory.ts";
import { isServing, taskName } from "./convert.ts";
import { nameIn, refuse, rejection, warn } from "./findings.ts";
import type { TakeoverFinding } from "./types.ts";

/** The spec as it is stored after a client has read it and sent it back. */
const throughApi = (spec: ServiceSpec): ServiceSpec =>
  serviceSpecToProto(serviceSpec(JSON.parse(JSON.stringify(serviceSpecToJson(spec))), ""));

function validateService(service: Service, spec: ServiceSpec, objects: Reader, cluster: Cluster | undefined): void {
  const runtime = spec.task?.runtime;
  if (runtime?.case !== "container") throw notImplemented("the plugin runtime of services");
  throughApi(spec);
  checkService(spec, objects, service.id);
  const task = newTask({ service, slot: 1n, nodeId: "", desiredState: TaskState.RUNNING }, [], { cluster, wall: 0 });
  const { config, hostConfig } = containerCreate(task, runtime.value, { attachments: [], files: [] });
  // Log options without a driver belong to each node's default driver, which the manager does not know.
  const LogConfig = hostConfig.LogConfig.Type ? hostConfig.LogConfig : { Type: "none", Config: {} };
  validateConfig(config, { ...hostConfig, LogConfig });
}

function serviceFindings(service: Service, objects: Reader, cluster: Cluster | undefined): TakeoverFinding[] {
  const { spec } = service;
  if (!spec) return [];
  const object = `service ${nameIn(service)}`;
  const problem = rejection(() => validateService(service, spec, objects, cluster));
  if (problem) return [refuse(object, problem, "update the service to do without it, or remove the service")];
  // Simulate an unchanged update. No task has a spec version this high, so `isDirty` must compare the specs.
  const resent = { ...service, spec: throughApi(spec), specVersion: create(VersionSchema, { index: 2n ** 63n }) };
  const replaced = objects.tasksOfService(service.id).filter((task) => {
    const node = objects.get("node", task.nodeId);
    return isServing(task) && !isDirty(service, task, node) && isDirty(resent, task, node);
  });
  if (replaced.length === 0) return [];
  const consequence = `its next update, even an unchanged one, would replace ${replaced.map(taskName).join(", ")}`;
  return [warn(object, consequence, "plan that update like a real one")];
}

function networkFindings(network: Network): TakeoverFinding[] {
  const { spec } = network;
  if (!spec || isPredefined(network)) return [];
  const empty = new ObjectTables();
  const problem = rejection(() => {
    if (!isNodeLocal(spec) && spec.driverConfig?.options.dsr !== undefined)
      throw notImplemented("the overlay option dsr");
    checkNetwork(spec, empty, AllocatorState.of(empty, systemClock));
  });
  return problem
    ? [refuse(`network ${nameIn(network)}`, problem, "move its services to a network without it, and remove it")]
    : [];
}

export function unsupportedObjects(objects: Reader, cluster: Cluster | undefined): TakeoverFinding[] {
  return [
    ...objects.all("service").flatMap((service) => serviceFindings(service, objects, cluster)),
    ...objects.all("network").flatMap(networkFindings),
    ...objects.all("secret").flatMap((secret) => {
      const driver = secret.spec?.driver?.name;
      if (!driver) return [];
      const problem = notImplemented(`the secret plugin ${driver}`).message;
      return refuse(`secret ${nameIn(secret)}`, problem, "replace it with a secret that the swarm stores");
    }),
  ];
}
