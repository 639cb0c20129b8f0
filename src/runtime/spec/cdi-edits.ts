/** Applies the edits of CDI devices to an OCI spec. Pure, except that it reads device nodes. */
import { statSync } from "node:fs";
import { invalid, notImplemented } from "../../base/errors.ts";
import type { CdiEdits } from "../cdi/spec-file.ts";
import { deviceNumbers } from "./devices.ts";
import type { OciDevice, OciMount, OciSpec, OciUser } from "./oci.ts";

/** Records the groups that CDI devices added, so that a later exec gets them too, even as another user. */
const GROUPS_ANNOTATION = "skein.cdi.gids";

export function withDeviceGroups<User extends OciUser>({ annotations }: OciSpec, user: User): User {
  const gids = annotations?.[GROUPS_ANNOTATION]?.split(",").map(Number);
  return gids ? { ...user, additionalGids: [...new Set([...(user.additionalGids ?? []), ...gids])] } : user;
}

/** Converts a CDI device node to an OCI device. Values that the CDI spec omits are read from the host's device node. */
function deviceFor(node: CdiEdits["deviceNodes"][number], user: OciUser): OciDevice {
  const source = node.hostPath || node.path;
  const stat = statSync(source, { bigint: true, throwIfNoEntry: false });
  const type = stat?.isBlockDevice() ? "b" : stat?.isCharacterDevice() ? "c" : stat?.isFIFO() ? "p" : undefined;
  const wanted = node.type === "u" ? "c" : node.type;
  const fileMode = node.fileMode ?? (stat && type && Number(stat.mode));
  // By default the container's user owns the device node, so that a process that is not root can open it.
  const common = {
    path: node.path,
    ...(fileMode !== undefined && { fileMode: fileMode & 0o7777 }),
    uid: node.uid ?? user.uid,
    gid: node.gid ?? user.gid,
  };
  const given = { major: node.major, minor: node.minor };
  if (wanted !== "" && (node.major !== 0 || wanted === "p")) return { ...common, type: wanted, ...given };
  const failure = (why: string) => invalid(`CDI device injection failed: host device ${source}: ${why}`);
  if (!stat) throw failure("no such file or directory");
  if (!type) throw failure("not a device node");
  if (wanted !== "" && wanted !== type) throw failure(`its type is ${type}, not ${wanted}`);
  return { ...common, type, ...(node.major === 0 ? deviceNumbers(stat.rdev) : given) };
}

function mountFor({ containerPath, hostPath, options, type }: CdiEdits["mounts"][number]): OciMount {
  const isBind = options.includes("bind") || options.includes("rbind");
  const mount = { destination: containerPath, source: hostPath };
  if (isBind) return { ...mount, type: "bind", options };
  return type === "" || type === "bind"
    ? { ...mount, type: "bind", options: ["rbind", ...options] }
    : { ...mount, type, options };
}

/** A later edit replaces an earlier variable, device node or mount of the same name, including the container's own. */
export function applyCdiEdits(spec: OciSpec, all: readonly CdiEdits[]): void {
  const { linux, process } = spec;
  const nameOf = (entry: string) => entry.slice(0, entry.indexOf("="));
  for (const edits of all) {
    if (edits.intelRdt) throw notImplemented("intelRdt in CDI specs");
    if (edits.netDevices.length > 0) throw notImplemented("netDevices in CDI specs");
    for (const entry of edits.env) process.env = [...process.env.filter((old) => nameOf(old) !== nameOf(entry)), entry];
    for (const node of edits.deviceNodes) {
      const device = deviceFor(node, process.user);
      linux.devices = [...linux.devices.filter(({ path }) => path !== device.path), device];
      const { type, major, minor } = device;
      if (type === "p" || node.permissions === "none") continue;
      linux.resources.devices?.push({ allow: true, type, major, minor, access: node.permissions || "rwm" });
    }
    for (const mount of edits.mounts.map(mountFor)) {
      spec.mounts = [...spec.mounts.filter(({ destination }) => destination !== mount.destination), mount];
    }
    for (const { hookName, path, args, env, timeout } of edits.hooks) {
      const hook = {
        path,
        args: args.length > 0 ? args : [path],
        ...(env.length > 0 && { env }),
        ...(timeout && { timeout }),
      };
      spec.hooks = { ...spec.hooks, [hookName]: [...(spec.hooks?.[hookName] ?? []), hook] };
    }
  }
  const depth = ({ destination }: OciMount) => destination.split("/").filter(Boolean).length;
  spec.mounts.sort((a, b) => depth(a) - depth(b));
  const gids = all.flatMap(({ additionalGids }) => additionalGids).filter((gid) => gid !== 0);
  if (gids.length === 0) return;
  spec.annotations = { ...spec.annotations, [GROUPS_ANNOTATION]: gids.join(",") };
  process.user = withDeviceGroups(spec, process.user);
}
