/** Paths, configuration file and environment of the containerd that Skein manages. */
import { dirname } from "node:path";
import { findProgram } from "../../base/process/programs.ts";

export interface ContainerdPaths {
  /** Images, snapshots, metadata: survives a reboot. */
  readonly root: string;
  /** Bundles of running tasks: gone after a reboot. */
  readonly state: string;
  readonly socket: string;
  readonly pidFile: string;
  readonly log: string;
  readonly config: string;
  /** Temporary files, including those of each `docker exec`. */
  readonly temp: string;
  /** The content store's blob directory, and the staging directory for new blobs. */
  readonly blobs: string;
  readonly incoming: string;
  /** Private copies of the host's containerd and runtimes. */
  readonly programs: string;
}

/** The managed containerd's paths below the runtime's `root` and `run`. */
export function containerdPaths(options: { root: string; run: string }): ContainerdPaths {
  return {
    root: `${options.root}/containerd`,
    state: `${options.run}/containerd/state`,
    socket: `${options.run}/containerd/containerd.sock`,
    pidFile: `${options.run}/containerd/containerd.pid`,
    log: `${options.root}/containerd.log`,
    config: `${options.run}/containerd/config.toml`,
    temp: `${options.run}/containerd/tmp`,
    blobs: `${options.root}/containerd/io.containerd.content.v1.content/blobs/sha256`,
    incoming: `${options.root}/containerd/incoming`,
    programs: `${options.root}/programs`,
  };
}

/**
 * The plugins that Skein does not use: CRI and its servers, other snapshotters, tracing and metrics. The list has the
 * names of containerd 1 and 2, each of which ignores names that it does not know.
 */
const disabled = [
  // containerd 2 split CRI into these, and renamed the two monitors.
  "io.containerd.cri.v1.images",
  "io.containerd.cri.v1.runtime",
  "io.containerd.podsandbox.controller.v1.podsandbox",
  "io.containerd.grpc.v1.sandbox-controllers",
  "io.containerd.nri.v1.nri",
  "io.containerd.monitor.container.v1.restart",
  "io.containerd.monitor.task.v1.cgroups",
  "io.containerd.grpc.v1.cri",
  // This plugin sets LD_LIBRARY_PATH, which makes every shim and runtime search a dozen wrong directories, including
  // the current one.
  "io.containerd.internal.v1.opt",
  "io.containerd.internal.v1.restart",
  "io.containerd.internal.v1.tracing",
  "io.containerd.monitor.v1.cgroups",
  "io.containerd.snapshotter.v1.aufs",
  "io.containerd.snapshotter.v1.btrfs",
  "io.containerd.snapshotter.v1.devmapper",
  "io.containerd.snapshotter.v1.native",
  "io.containerd.snapshotter.v1.zfs",
  "io.containerd.tracing.processor.v1.otlp",
];

/** The same score that dockerd gives its containerd, so that the OOM killer prefers other processes. */
const OOM_SCORE = -500;

/**
 * Shims inherit this environment for the lifetime of their containers. They would write each exec's process spec to
 * XDG_RUNTIME_DIR, which disappears with the login session. GOGC is not lowered, because container starts would take 10
 * % longer.
 */
export const containerdEnvironment = (binary: string): NodeJS.ProcessEnv => ({
  ...process.env,
  // containerd looks for its shim in PATH first, so its own directory must precede a shim of another version.
  ...(binary.startsWith("/") &&
    binary !== findProgram("containerd") && { PATH: `${dirname(binary)}:${process.env.PATH ?? ""}` }),
  XDG_RUNTIME_DIR: undefined,
});

/**
 * The fraction of time that containerd may spend on garbage collection, which also determines how often it polls. With
 * the default, 0.02, it polls 20 times per second even on an idle host.
 */
const GC_PAUSE_THRESHOLD = 0.004;

const quote = (text: string): string => JSON.stringify(text);

/**
 * Renders config.toml, version 2. `temp` also applies to shims, which would otherwise inherit the daemon's TMPDIR and
 * might outlive that directory.
 */
export function containerdConfig(paths: ContainerdPaths): string {
  return `version = 2
root = ${quote(paths.root)}
state = ${quote(paths.state)}
temp = ${quote(paths.temp)}
oom_score = ${OOM_SCORE}
disabled_plugins = [${disabled.map(quote).join(", ")}]

[grpc]
  address = ${quote(paths.socket)}
  max_recv_message_size = 67108864
  max_send_message_size = 67108864

[debug]
  level = "warn"

[plugins."io.containerd.gc.v1.scheduler"]
  startup_delay = "10s"
  pause_threshold = ${GC_PAUSE_THRESHOLD}
`;
}
