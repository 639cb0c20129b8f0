/** The configuration file of Skein's own containerd, and what it and its shims have around them. */

export interface OwnPaths {
  /** Images, snapshots, metadata: survives a reboot. */
  readonly root: string;
  /** Bundles of running tasks: gone after a reboot. */
  readonly state: string;
  readonly socket: string;
  readonly pidFile: string;
  readonly log: string;
  readonly config: string;
  /** Passing files, those of each `docker exec` among them. */
  readonly temp: string;
  /** One file for each blob that it keeps, and what is to become one. */
  readonly blobs: string;
  readonly incoming: string;
}

/** Where the own containerd keeps its things, below the runtime's `root` and `run`. */
export function ownPaths(options: { root: string; run: string }): OwnPaths {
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
  };
}

/** Everything Skein does not use: CRI and its servers, other snapshotters, tracing, metrics. Each version ignores the other's names. */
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
  // Its LD_LIBRARY_PATH would have every shim and runtime look for its libraries in a dozen wrong places, the current one too.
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

/** As dockerd gives its own: the kernel takes others first. */
const OOM_SCORE = -500;

/**
 * Shims have the same, for as long as their containers run. A session's directory, in which they would put the words of each exec,
 * goes with the session. No GOGC either: a start would take a tenth longer.
 */
export const containerdEnvironment = (): NodeJS.ProcessEnv => ({
  ...process.env,
  XDG_RUNTIME_DIR: undefined,
});

/**
 * The share of its time in which containerd may collect garbage, and by that how often it looks for some: with its own 0.02 twenty
 * times a second, also on a host that does nothing.
 */
const COLLECTING = 0.004;

const quote = (text: string): string => JSON.stringify(text);

/**
 * config.toml, version 2. `temp` goes to the shims as well: they would keep the TMPDIR of whoever started the daemon, which may be
 * gone long before them.
 */
export function containerdConfig(paths: OwnPaths): string {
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
  pause_threshold = ${COLLECTING}
`;
}
