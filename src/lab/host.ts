/**
 * A lab host: network, mount, UTS and PID namespaces with their own `skeind`. PID 1 of the host only waits. Killing it
 * makes the kernel kill every process of the host and drop the mount namespace with all mounts, so nothing leaks.
 */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, isAbsolute, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { SkeinError } from "../base/errors.ts";
import { packageRoot } from "../base/installation.ts";
import { bundledProgram } from "../base/process/programs.ts";
import {
  childrenOf,
  isAlive,
  type ProcessRef,
  processRef,
  signal,
  startDetached,
  terminate,
} from "../base/process/process.ts";
import { type Clock, sleep, systemClock } from "../base/time/clock.ts";
import { inEngineCgroup } from "./cgroup.ts";
import { fakeClockArgs } from "./clock.ts";
import type { HostSpec } from "./spec.ts";
import type { EngineKind } from "./state.ts";
import { sendRequest } from "../base/engine-client.ts";

/** The factor for all timeouts on a slow machine, such as an emulated one. Set by `SKEIN_LAB_PATIENCE`. */
export const TIMEOUT_SCALE = Number(process.env.SKEIN_LAB_PATIENCE ?? 1);

const root = join(dirname(fileURLToPath(import.meta.url)), "..", "..");

export interface LabHostState {
  /** The parent process that holds the namespaces. */
  readonly holder: ProcessRef;
  /** The host's PID 1, identified by its PID in the outer namespace. */
  readonly init: ProcessRef;
  readonly daemon: ProcessRef | undefined;
}

/**
 * Returns the script that a host's PID 1 runs before it waits:
 * - /run becomes private and gets Docker's well-known paths. The host's run directory remains shared with this machine.
 * - /sys is remounted to show the host's own devices. The cgroup hierarchies, which OCI runtimes need, and AppArmor's
 *   securityfs are bind-mounted into it.
 * - On the hybrid cgroup layout only v1 is visible, because crun cannot start containers otherwise.
 * `mount -n` stops util-linux from writing its mount table under the new /run.
 */
function initScript(host: HostSpec): string {
  const shared = host.runDir.replace(/^\/run\//, "");
  return `set -e
hostname ${host.name}
fresh=${host.runDir}/.run
mkdir -p "$fresh"
mount -n -t tmpfs -o mode=755 skein-run "$fresh"
mkdir -p "$fresh/${shared}" "$fresh/docker" "$fresh/lock" ${host.runDir}/netns
mount -n --bind ${host.runDir} "$fresh/${shared}"
ln -s ${host.runDir}/netns "$fresh/docker/netns"
ln -s ${host.socket} "$fresh/docker.sock"
mkdir "$fresh/cgroup" "$fresh/security"
mount -n --rbind /sys/fs/cgroup "$fresh/cgroup"
mount -n --rbind /sys/kernel/security "$fresh/security" 2>/dev/null || :
mount -n -t sysfs sysfs /sys
mount -n --rbind "$fresh/cgroup" /sys/fs/cgroup
mount -n --rbind "$fresh/security" /sys/kernel/security 2>/dev/null || :
umount -n -l "$fresh/cgroup"
umount -n -l "$fresh/security" 2>/dev/null || :
if [ -e /sys/fs/cgroup/memory ]; then umount -n -l /sys/fs/cgroup/unified 2>/dev/null || :; fi
rmdir "$fresh/cgroup" "$fresh/security"
mount -n --move "$fresh" /run
${offline() ? withoutHub(host) : ""}: > ${host.runDir}/ready
exec '${bundledProgram("tini-static") ?? "tini"}' -- sleep infinity
`;
}

/**
 * Reports whether labs run offline, as in tests. Docker Hub's names then resolve to loopback, where connections are
 * refused.
 */
export const offline = (): boolean => process.env.SKEIN_LAB_OFFLINE === "1";
const withoutHub = (host: HostSpec): string => `hosts=${host.runDir}/hosts
{ cat /etc/hosts; echo 127.0.0.1 registry-1.docker.io auth.docker.io index.docker.io; } >"$hosts"
mount -n --bind "$hosts" /etc/hosts
`;

/** Creates a host's mount, UTS and PID namespaces inside its existing network namespace. */
export async function startHost(host: HostSpec, clock: Clock = systemClock): Promise<LabHostState> {
  mkdirSync(host.runDir, { recursive: true, mode: 0o711 });
  mkdirSync(host.stateDir, { recursive: true, mode: 0o711 });
  const bootLog = join(host.runDir, "boot.log");
  const unshare = ["unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"];
  const holder = startDetached(
    ["nsenter", `--net=${host.netnsPath}`, ...unshare, "--", "sh", "-c", initScript(host)],
    bootLog,
  );
  const deadline = clock.now() + 5000 * TIMEOUT_SCALE;
  while (!existsSync(join(host.runDir, "ready"))) {
    if (!isAlive(holder) || clock.now() > deadline) throw didNotStart(host, bootLog);
    await sleep(clock, 5);
  }
  const init = processRef(childrenOf(holder.pid)[0] ?? 0);
  if (!init) throw didNotStart(host, bootLog);
  return { holder, init, daemon: undefined };
}

function didNotStart(host: HostSpec, bootLog: string): SkeinError {
  const why = existsSync(bootLog) ? readFileSync(bootLog, "utf8").trim().split("\n").at(-1) : "";
  return new SkeinError("internal", `host ${host.name} did not start: ${why || "no message"}`, {
    hint: `see ${bootLog}`,
  });
}

/** Returns the command line that runs `command` inside a host. */
export function inside(state: LabHostState, command: readonly string[]): string[] {
  return ["nsenter", "-t", String(state.init.pid), "--mount", "--root", "--uts", "--net", "--pid", "--", ...command];
}

/** Returns the registry flags. A registry in the lab's subnet does not need TLS. */
function registries({ subnet, mirror }: HostSpec): string[] {
  return ["--insecure-registry", subnet, ...(mirror ? ["--registry-mirror", mirror] : [])];
}

/** Each engine has its own, initially empty, configuration file, so that it ignores this machine's settings in /etc. */
const configFile = (host: HostSpec): string => `${host.stateDir}/engine.json`;

/** Returns the command line of a host's `skeind`. The launcher script execs the daemon, so the PID does not change. */
export function daemonCommand(host: HostSpec): string[] {
  return [
    join(root, "bin/skeind"),
    "--host",
    `unix://${host.socket}`,
    "--data-root",
    host.stateDir,
    "--run-dir",
    host.runDir,
    "--cgroup-parent",
    host.cgroup,
    "--config-file",
    configFile(host),
    ...(process.env.SKEIN_LAB_RUNTIME ? ["--default-runtime", process.env.SKEIN_LAB_RUNTIME] : []),
    ...registries(host),
  ];
}

/** Returns the command line that runs Docker Engine in a host. */
function dockerdCommand(host: HostSpec): string[] {
  // An unpacked dockerd must find the containerd, runc and shim that are next to it.
  const given = process.env.SKEIN_LAB_DOCKERD;
  // The last directory has the dockerd that `bin/setup` unpacks for the tests.
  const searched = [
    ...(process.env.PATH?.split(":") ?? []),
    "/usr/sbin",
    "/usr/bin",
    join(packageRoot, ".cache/programs/bin"),
  ];
  const dockerd = (given ? [given] : searched.filter(isAbsolute).map((dir) => join(dir, "dockerd"))).find((path) =>
    existsSync(path),
  );
  if (!dockerd) {
    throw given
      ? new SkeinError("notFound", `SKEIN_LAB_DOCKERD names ${given}, which does not exist`)
      : new SkeinError("notFound", "dockerd is not installed", { hint: "apt-get install docker.io" });
  }
  const dirs = ["--data-root", `${host.stateDir}/docker`, "--exec-root", `${host.runDir}/docker`];
  const parent = [
    "--cgroup-parent",
    host.cgroup,
    "--pidfile",
    `${host.runDir}/dockerd.pid`,
    "--config-file",
    configFile(host),
  ];
  const pathEnv = given
    ? [`PATH=${resolve(dirname(given), "../bin")}:${dirname(given)}:${process.env.PATH ?? ""}`]
    : [`PATH=${process.env.PATH ?? ""}:${dirname(dockerd)}`];
  return ["env", ...pathEnv, dockerd, "--host", `unix://${host.socket}`, ...dirs, ...parent, ...registries(host)];
}

/** Starts a host's engine and waits until it responds to a ping. */
export async function startDaemon(
  host: HostSpec,
  state: LabHostState,
  engine: EngineKind = "skeind",
  clock: Clock = systemClock,
): Promise<LabHostState> {
  const command = engine === "dockerd" ? dockerdCommand(host) : [...fakeClockArgs(host), ...daemonCommand(host)];
  if (!existsSync(configFile(host))) writeFileSync(configFile(host), "{}\n");
  const logged = () => (existsSync(host.logFile) ? readFileSync(host.logFile, "utf8") : "");
  // The engine must become a child of the host's PID 1, which reaps it immediately. The outer init may not, and a PID
  // namespace lasts until all of its processes are reaped. So an intermediate process starts the engine and is then
  // killed.
  const args = inside(state, ["setsid", "--fork", "--wait", ...inEngineCgroup(host, command)]);
  let before = logged().length;
  let outer = startDetached(args, host.logFile);
  // skeind starts in about a second; the timeout allows for a stalled machine. In a swarm, dockerd responds only after
  // it has found a manager, or after 20 s without one.
  const timeoutMs = (engine === "dockerd" ? 60_000 : 30_000) * TIMEOUT_SCALE;
  const deadline = clock.now() + timeoutMs;
  for (;;) {
    const [intermediate] = childrenOf(outer.pid).map(processRef);
    const [daemon] = intermediate ? childrenOf(intermediate.pid).map(processRef) : [];
    if (intermediate && daemon && (await respondsToPing(host.socket))) {
      signal(intermediate, "SIGKILL");
      return { ...state, daemon };
    }
    const timedOut = clock.now() > deadline;
    // Check once: the process could exit between two checks.
    const exited = !isAlive(outer);
    if (!timedOut && exited && logged().includes("timeout waiting for containerd to start", before)) {
      // dockerd waits only 15 s for containerd and relies on systemd to restart it. On a busy machine, retry here.
      before = logged().length;
      outer = startDetached(args, host.logFile);
    } else if (timedOut || exited) {
      const lastLines = logged().trim().split("\n").slice(-3).filter(Boolean);
      const why = [exited ? "it exited" : `it did not respond within ${timeoutMs / 1000} s`, ...lastLines].join("\n");
      throw new SkeinError("internal", `failed to start ${engine} on ${host.name}: ${why}`, {
        hint: `see ${host.logFile}`,
      });
    }
    await sleep(clock, 15);
  }
}

/** Reports whether an engine responds to `/_ping` on a socket. */
export const respondsToPing = (path: string): Promise<boolean> =>
  sendRequest({ kind: "unix", path }, { path: "/_ping", timeoutMs: 2_000 }).then(
    (response) => Boolean(response.resume()),
    () => false,
  );

/** Kills all processes of a host. */
export async function stopHost(state: LabHostState): Promise<void> {
  await terminate(state.init, "SIGKILL", 10_000);
  await terminate(state.holder, "SIGKILL", 2000);
}
