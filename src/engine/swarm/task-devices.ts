/**
 * Adds devices to a task's container. Exclusive devices are generic resources that the scheduler assigned to the task.
 * Shared devices are requested with the label `skein.devices`, and the node must allow them with `--allow-device`.
 */
import { existsSync } from "node:fs";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { isCdiDevice, isDevicePath } from "../../base/device-name.ts";
import { scanCdi } from "../../runtime/cdi/registry.ts";
import { deviceFeature } from "../../swarm/specs/devices.ts";
import { parseDevices, type SharedDevice } from "../../base/labels/values.ts";
import { TaskRejected } from "../../swarm/types.ts";
import type { ContainerDefaults } from "../defaults.ts";
import type { HostResource } from "../generic-resources.ts";
import type { ContainerCreate } from "../types.ts";

export interface DevicePolicy {
  readonly allowed: readonly string[];
  readonly resources: readonly HostResource[];
}

/** Returns a node feature for each allowed device that is present, which the scheduler matches against the label. */
export async function deviceFeatures({ allowedDevices, cdiSpecDirs }: ContainerDefaults): Promise<string[]> {
  const cdi = allowedDevices.some(isCdiDevice) ? (await scanCdi(cdiSpecDirs)).devices : undefined;
  return allowedDevices.filter((name) => (isCdiDevice(name) ? cdi?.has(name) : existsSync(name))).map(deviceFeature);
}

/**
 * Returns the task's devices, or rejects the task if this node does not permit one. The node must check this itself,
 * because Docker's managers ignore the label, and the node's settings may have changed since the task was scheduled.
 */
function devicesOf(task: Task, { allowed, resources }: DevicePolicy): SharedDevice[] {
  const label = task.serviceAnnotations?.labels["skein.devices"] ?? "";
  const shared = parseDevices(label);
  if (!shared) throw new TaskRejected(`invalid value of label skein.devices: '${label}'`);
  const refused = shared.find(({ name }) => !allowed.includes(name));
  if (refused) throw new TaskRejected(`device ${refused.name} is not allowed on this node (--allow-device)`);
  const exclusive = task.assignedGenericResources.flatMap(({ resource }) => {
    if (resource.case !== "namedResourceSpec") return [];
    const { kind, value: name } = resource.value;
    if (!isCdiDevice(name) && !isDevicePath(name)) return [];
    if (resources.some((own) => own.kind === kind && own.value === name))
      return [{ name, target: "", permissions: "" }];
    throw new TaskRejected(`generic resource ${kind}=${name} is not declared on this node`);
  });
  return [...exclusive, ...shared];
}

export function withDevices(request: ContainerCreate, task: Task, policy: DevicePolicy): ContainerCreate {
  const devices = devicesOf(task, policy);
  if (devices.length === 0) return request;
  const DeviceIDs = devices.map(({ name }) => name).filter(isCdiDevice);
  const Devices = devices
    .filter(({ name }) => !isCdiDevice(name))
    .map(({ name, permissions, target }) => ({
      PathOnHost: name,
      PathInContainer: target || name,
      CgroupPermissions: permissions || "rwm",
    }));
  const DeviceRequests =
    DeviceIDs.length > 0 ? [{ Driver: "cdi", Count: 0, DeviceIDs, Capabilities: [], Options: {} }] : [];
  return { ...request, hostConfig: { ...request.hostConfig, Devices, DeviceRequests } };
}
