/**
 * Generates the OCI runtime spec from a `ContainerSpec`, with Docker's defaults. Pure, except that it reads device
 * nodes.
 */
import { invalid } from "../../base/errors.ts";
import { scopeOf } from "../cgroups.ts";
import type { ContainerSpec, ExecSpec } from "../types.ts";
import { capabilitiesFor, kernelCapabilities } from "./capabilities.ts";
import { applyCdiEdits } from "./cdi-edits.ts";
import { ociDevices } from "./devices.ts";
import { maskedPaths, readonlyPaths } from "./masked.ts";
import { INIT_PATH, ociMounts, rootPropagation } from "./mounts.ts";
import type { OciProcess, OciSpec, OciUser } from "./oci.ts";
import { ociResources } from "./resources.ts";
import { scopeAnnotations } from "./systemd-scope.ts";
import { customSeccomp, defaultSeccomp } from "./seccomp.ts";
import { ALL_GROUPS } from "../../kernel/process/user-namespace.ts";

/** `home` is the default for HOME, which crun omits for an exec whose user has no passwd entry. */
type Account = OciUser & { readonly home?: string };

/** Inputs to the spec that come from the host rather than the user. */
export interface RunFacts {
  readonly user: Account;
  /** Absolute path of the container's cgroup below each hierarchy's root. */
  readonly cgroupsPath: string;
  /** One unified cgroup hierarchy, no v1 controllers. */
  readonly cgroup2: boolean;
  /** The kernel is known to run no programs of the x32 ABI. */
  readonly lacksX32?: boolean;
  /** The name of a profile that is loaded in the kernel. */
  readonly apparmorProfile?: string | undefined;
  /** A static init program of the host, if there is one. */
  readonly initBinary: string | undefined;
  /** The directory behind a /dev/shm that containers share. */
  readonly shmPath?: string | undefined;
}

/** Stops crun from creating a sub-cgroup in the systemd scope. runc creates none. */
const inScope = { "run.oci.systemd.subgroup": "" };
const DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

export function ociSpec(spec: ContainerSpec, facts: RunFacts): OciSpec {
  if (spec.args.length === 0) throw invalid("no command specified");
  if (spec.init && !facts.initBinary) throw invalid('exec: "docker-init": executable file not found in $PATH');
  const mounts = ociMounts(spec, { initBinary: spec.init ? facts.initBinary : undefined, shmPath: facts.shmPath });
  const { devices, rules } = ociDevices(spec);
  const capabilities = spec.privileged ? kernelCapabilities() : capabilitiesFor(spec.capAdd, spec.capDrop);
  const result: OciSpec = {
    ociVersion: "1.0.2",
    process: {
      ...terminalOf(spec),
      args: spec.init ? [INIT_PATH, "--", ...spec.args] : spec.args,
      ...asUser(environment(spec), facts.user, spec.umask),
      cwd: spec.cwd || "/",
      capabilities: processCapabilities(capabilities, facts.user),
      noNewPrivileges: spec.noNewPrivileges ?? false,
      // Always set, because the container would otherwise inherit the shim's score instead of 0.
      oomScoreAdj: spec.oomScoreAdj ?? 0,
      rlimits: (spec.ulimits ?? []).map(({ name, soft, hard }) => ({
        type: `RLIMIT_${name.toUpperCase()}`,
        soft: limit(soft),
        hard: limit(hard),
      })),
    },
    root: { path: "rootfs", readonly: spec.readonlyRootfs ?? false },
    mounts,
    linux: {
      cgroupsPath: facts.cgroupsPath,
      namespaces: namespaces(spec, facts.cgroup2),
      devices,
      resources: { ...ociResources(spec.resources ?? {}), devices: rules },
      sysctl: sysctls(spec),
      maskedPaths: spec.privileged ? [] : [...(spec.maskedPaths ?? maskedPaths)],
      readonlyPaths: spec.privileged ? [] : [...(spec.readonlyPaths ?? readonlyPaths)],
    },
  };
  if (facts.apparmorProfile !== undefined) result.process.apparmorProfile = facts.apparmorProfile;
  if (spec.utsMode !== "host") result.hostname = spec.hostname;
  const scope = scopeOf(facts.cgroupsPath) && {
    ...inScope,
    ...scopeAnnotations(spec.resources ?? {}, facts.cgroup2),
  };
  const annotations = { ...scope, ...spec.annotations };
  if (Object.keys(annotations).length > 0) result.annotations = annotations;
  if (spec.cdiEdits) applyCdiEdits(result, spec.cdiEdits);
  const propagation = rootPropagation(result.mounts);
  if (propagation) result.linux.rootfsPropagation = propagation;
  if (spec.seccompUnconfined) return result;
  if (spec.seccompProfile) result.linux.seccomp = customSeccomp(spec.seccompProfile, capabilities);
  else if (!spec.privileged) result.linux.seccomp = defaultSeccomp(capabilities, process.arch, facts.lacksX32);
  return result;
}

/** The process spec of an exec: the container's, overridden by the exec's options. */
export function execProcess(container: OciProcess, spec: ExecSpec, user: Account): OciProcess {
  if (spec.args.length === 0) throw invalid("No exec command specified");
  const capabilities = spec.privileged
    ? processCapabilities(kernelCapabilities(), { uid: 0, gid: 0 })
    : processCapabilities(container.capabilities.bounding, user);
  const { consoleSize, ...inherited } = container;
  return {
    ...inherited,
    ...terminalOf(spec),
    args: spec.args,
    ...asUser(
      mergeEnv([...container.env, spec.tty ? "TERM=xterm" : "TERM", ...(user.home ? ["HOME"] : [])], spec.env),
      user,
      container.user.umask,
    ),
    cwd: spec.cwd || "/",
    capabilities,
  };
}

function asUser(env: string[], { home, ...ids }: Account, umask?: number): Pick<OciProcess, "env" | "user"> {
  const user = { ...ids, ...(umask !== undefined && { umask }) };
  const isSet = home === undefined || env.some((entry) => /^HOME=./s.test(entry));
  return { user, env: isSet ? env : [...env.filter((entry) => entry !== "HOME="), `HOME=${home}`] };
}

const terminalOf = ({ tty, size }: Pick<ExecSpec, "tty" | "size">): Pick<OciProcess, "terminal" | "consoleSize"> => ({
  terminal: tty,
  ...(tty && size && { consoleSize: size }),
});

/** JSON has no 2^64-1: RLIM_INFINITY is the largest integer a double holds exactly. */
const limit = (value: number): number => (value < 0 ? Number.MAX_SAFE_INTEGER : value);

/** Only root starts with capabilities; other users can gain at most the bounding set. */
function processCapabilities(list: readonly string[], user: OciUser): OciProcess["capabilities"] {
  const held = user.uid === 0 ? [...list] : [];
  return { bounding: [...list], effective: held, permitted: held };
}

function environment(spec: ContainerSpec): string[] {
  const set = new Set(spec.env.map((entry) => entry.split("=", 1)[0]));
  const defaults: [string, string][] = [
    ["PATH", DEFAULT_PATH],
    ["HOSTNAME", spec.hostname],
  ];
  if (spec.tty) defaults.push(["TERM", "xterm"]);
  return [
    ...defaults.filter(([name]) => !set.has(name)).map(([name, value]) => `${name}=${value}`),
    ...spec.env.filter((entry) => entry.includes("=")),
  ];
}

/** Merges environments. A later value replaces an earlier one, and a name without "=" unsets the variable. */
export function mergeEnv(base: readonly string[], over: readonly string[]): string[] {
  const merged = new Map<string, string>();
  for (const entry of [...base, ...over]) {
    const name = entry.split("=", 1)[0] ?? "";
    if (entry.includes("=")) merged.set(name, entry);
    else merged.delete(name);
  }
  return [...merged.values()];
}

function namespaces(spec: ContainerSpec, cgroup2: boolean): { type: string; path?: string }[] {
  const result: { type: string; path?: string }[] = [{ type: "mount" }];
  if (spec.netnsPath) result.push({ type: "network", path: spec.netnsPath });
  else if (spec.hasEmptyNetwork) result.push({ type: "network" });
  if (spec.utsMode !== "host") result.push({ type: "uts" });
  if (typeof spec.pidMode === "object") result.push({ type: "pid", path: `/proc/${spec.pidMode.containerPid}/ns/pid` });
  else if (spec.pidMode !== "host") result.push({ type: "pid" });
  if (typeof spec.ipcMode === "object") result.push({ type: "ipc", path: `/proc/${spec.ipcMode.containerPid}/ns/ipc` });
  else if (spec.ipcMode !== "host") result.push({ type: "ipc" });
  const ownCgroups = spec.cgroupnsMode ? spec.cgroupnsMode === "private" : cgroup2 && !spec.privileged;
  if (ownCgroups) result.push({ type: "cgroup" });
  return result;
}

function sysctls(spec: ContainerSpec): Record<string, string> {
  const result: Record<string, string> = {};
  if (spec.netnsPath) {
    // As in Docker, allow unprivileged ports below 1024 and ping in the container's network namespace.
    result["net.ipv4.ip_unprivileged_port_start"] = "0";
    result["net.ipv4.ping_group_range"] = ALL_GROUPS;
  }
  if (spec.domainname && spec.utsMode !== "host") result["kernel.domainname"] = spec.domainname;
  return { ...result, ...spec.sysctls };
}
