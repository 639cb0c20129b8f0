/**
 * Resolves a container's device requests (`--device vendor/class=name`, `--gpus`) through the Container Device
 * Interface (CDI). The result is the list of edits, such as device nodes and mounts, to apply to the container. Pure.
 */
import { isCdiDevice } from "../../../base/device-name.ts";
import { invalid } from "../../../base/errors.ts";
import type { CdiRegistry } from "../../../runtime/cdi/registry.ts";
import type { CdiEdits } from "../../../runtime/cdi/spec-file.ts";
import type { HostConfig } from "../../request-schemas.ts";

type Request = HostConfig["DeviceRequests"][number];

/** Docker's GPU drivers, in its order of preference. */
const gpuKinds = new Map([
  ["nvidia", "nvidia.com/gpu"],
  ["amd", "amd.com/gpu"],
]);
/** The capabilities that mark a request as a GPU request. They select nothing, because a CDI device has all of them. */
const gpuCapabilities = ["gpu", "nvidia", "amd", "compute", "compat32", "graphics", "utility", "video", "display"];

const kindOf = (device: string): string => device.slice(0, device.indexOf("="));

/** Appends the errors of CDI spec files that were skipped, which are the usual reason for a missing device. */
const withProblems = (message: string, { problems }: CdiRegistry) => invalid([message, ...problems].join("; "));

function gpuKind({ Capabilities, Driver }: Request, registry: CdiRegistry): string {
  const kinds = [...new Set([...registry.devices.keys()].map(kindOf))].filter((kind) => kind.endsWith("/gpu")).sort();
  const isGpu = Capabilities.some(
    (all) => all.length > 0 && all.every((capability) => gpuCapabilities.includes(capability)),
  );
  const wanted = Driver !== "" ? [gpuKinds.get(Driver)] : isGpu ? [...gpuKinds.values(), ...kinds] : [];
  const kind = wanted.find((candidate) => candidate !== undefined && kinds.includes(candidate));
  if (kind !== undefined) return kind;
  const capabilities = Capabilities.map((all) => `[${all.join(" ")}]`).join(" ");
  const message = `could not select device driver "${Driver}" with capabilities: [${capabilities}]`;
  throw withProblems(
    isGpu || gpuKinds.has(Driver) ? `${message}: no CDI spec on this host lists such a GPU` : message,
    registry,
  );
}

function devicesOf(request: Request, registry: CdiRegistry): string[] {
  const { Count, DeviceIDs, Driver, Options } = request;
  if (Driver === "cdi") {
    if (Count !== 0) throw invalid("unexpected count in CDI device request");
    if (Object.keys(Options).length > 0) throw invalid("unexpected options in CDI device request");
    return DeviceIDs;
  }
  const kind = gpuKind(request, registry);
  if (Count !== 0 && DeviceIDs.length > 0) throw invalid("cannot set both Count and DeviceIDs on device request");
  if (DeviceIDs.length > 0) return DeviceIDs.map((id) => (isCdiDevice(id) ? id : `${kind}=${id}`));
  const all = `${kind}=all`;
  const listed = [...registry.devices.keys()].filter((device) => kindOf(device) === kind && device !== all);
  if (Count < 0) return registry.devices.has(all) ? [all] : listed;
  // Vendors list each GPU both by index and by UUID, so count only the entries with an index if there are any.
  const indexed = listed
    .filter((device) => /=\d+$/.test(device))
    .sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  const distinct = indexed.length > 0 ? indexed : listed;
  if (Count > distinct.length) throw invalid(`${Count} GPUs were requested, but ${kind} has ${distinct.length}`);
  return distinct.slice(0, Count);
}

export function resolveDeviceRequests(requests: readonly Request[], registry: CdiRegistry): CdiEdits[] {
  const names = [...new Set(requests.flatMap((request) => devicesOf(request, registry)))];
  const missing = names.filter((name) => !registry.devices.has(name));
  if (missing.length > 0) {
    throw withProblems(`CDI device injection failed: unresolvable CDI devices ${missing.join(", ")}`, registry);
  }
  const devices = names.flatMap((name) => registry.devices.get(name) ?? []);
  // The devices of one spec file share its common edits. The set applies them once, before the first device's edits.
  return [...new Set(devices.flatMap(({ common, own }) => (common ? [common, own] : [own])))];
}
