/** The service label for devices that tasks share, and the node features that stand for those devices. Pure. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { isCdiDevice, isDevicePath } from "../base/device-name.ts";

export const DEVICES_LABEL = "skein.devices";

export interface SharedDevice {
  /** A path on the host, or a CDI name. */
  readonly name: string;
  /** For a path: the path in the container, and the access. Empty for the default. */
  readonly target: string;
  readonly permissions: string;
}

/** The syntax of `docker run --device`. */
function parseDevice(text: string): SharedDevice | undefined {
  if (isCdiDevice(text)) return { name: text, target: "", permissions: "" };
  const [, name = "", target = "", permissions = ""] = /^([^:]+)(?::(\/[^:]+))?(?::([rwm]{1,3}))?$/.exec(text) ?? [];
  return isDevicePath(name) ? { name, target, permissions } : undefined;
}

/** Undefined if the value is invalid. */
export function parseDevices(value: string): SharedDevice[] | undefined {
  const devices = value === "" ? [] : value.split(",").map((entry) => parseDevice(entry.trim()));
  return devices.every((device) => device !== undefined) ? devices : undefined;
}

export const sharedDevicesOf = (labels: Readonly<Record<string, string>> = {}): SharedDevice[] =>
  parseDevices(labels[DEVICES_LABEL] ?? "") ?? [];

export const devicesRule = {
  expected: "a list of /dev/PATH[:PATH][:rwm] or VENDOR/CLASS=NAME, separated by commas",
  accepts: (value: string) => parseDevices(value) !== undefined,
};

export const deviceFeature = (name: string): string => `device:${name}`;

export const deviceRequirements = ({ serviceAnnotations }: Task) =>
  sharedDevicesOf(serviceAnnotations?.labels).map(({ name }) => ({
    feature: deviceFeature(name),
    reason: `device ${name} missing or not allowed (--allow-device)`,
  }));
