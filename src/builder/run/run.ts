/** Executes a RUN step in a container on an open layer, which becomes an image layer if the command succeeds. */

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { orAbort } from "../../base/async.ts";
import { invalid, messageOf } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import type { Platform } from "../../base/platform.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { initFilePaths, lendInitFiles } from "../../runtime/init-files.ts";
import type { CommittedLayer, ContainerSpec, Mount, ProcessIo } from "../../runtime/types.ts";
import type { CacheMounts } from "../cache/cache-mounts.ts";
import { BuildFailure } from "../failure.ts";
import type { RunWork, StepPlan } from "../plan/types.ts";
import { missingEmulator } from "../../runtime/emulator.ts";
import type { BuildJob } from "./host.ts";
import { recordStubs } from "./mountpoint-stubs.ts";
import { prepareMounts } from "./mounts.ts";
import { buildHostname, joinNetwork } from "./network.ts";

const KILL = 9;

export interface RunEnvironment {
  /** The parent layer chain of a step. */
  readonly chain: string;
  readonly diffIds: readonly string[];
}

export async function runStep(
  job: BuildJob,
  caches: CacheMounts,
  step: StepPlan,
  work: RunWork,
  ground: RunEnvironment,
  platform: Platform,
): Promise<CommittedLayer> {
  const { host, request, signal } = job;
  const { runtime } = host.engine;
  const id = hexId();
  await using undo = new AsyncDisposableStack();
  // The step can write to its /etc/hosts, so these files must not be in the run directory, which is a small tmpfs.
  const dir = job.directory();
  undo.defer(() => removeTree(dir));
  const ready = await prepareMounts(job, caches, work.mounts, undo);
  const mounts = [...ready.mounts, ...scriptOf(work, dir)];
  const { etc, ...network } = await joinNetwork(job, id, work.network, dir, undo);
  // As in BuildKit, a mount at /etc hides the generated hosts and resolv.conf.
  const place = { ...network, ...(etc && !mounts.some(({ target }) => target === "/etc") && { etc }) };
  signal.throwIfAborted();
  const layer = await job.work.open(ground.chain, id);
  undo.defer(() => job.work.discard(layer));
  const clear = await recordStubs(layer, signal, [
    ...mounts.map(({ target }) => target),
    ...(request.hasInitFiles ? initFilePaths : []),
  ]);
  const removeInitFiles = request.hasInitFiles ? lendInitFiles([layer.upper, ...layer.lower]) : undefined;
  undo.use(host.engine.containers.claim(id));
  const spec = {
    ...specOf(job, work, id),
    ...place,
    chain: ground.chain,
    env: [...work.env, ...proxies(request.buildArgs), ...ready.env],
    mounts,
  };
  const process = await runtime.start(spec).catch((error) => {
    const why = /exec format error/.test(messageOf(error)) ? missingEmulator(platform) : undefined;
    throw why === undefined ? error : invalid(why);
  });
  job.emit({ kind: "container", step: step.id, id });
  forwardOutput(job, step, process.io);
  const kill = () => void runtime.kill(id, KILL, { all: true }).catch(() => {});
  signal.addEventListener("abort", kill, { once: true });
  if (signal.aborted) kill();
  const { exitCode } = await process.exit;
  signal.removeEventListener("abort", kill);
  signal.throwIfAborted();
  await process.io.drained;
  if (exitCode !== 0) {
    const why = missingEmulator(platform);
    throw new BuildFailure({ step: step.id, command: work.args, exitCode, lines: step.lines, ...(why && { why }) });
  }
  removeInitFiles?.();
  await clear();
  return await job.work.commit(layer, ground.diffIds);
}

/** Forwards the command's output. A slow client applies backpressure, as a slow terminal would. */
function forwardOutput({ request, signal, emit }: BuildJob, step: StepPlan, io: ProcessIo): void {
  let isHeld = false;
  const release = () => {
    isHeld = false;
    io.resume?.();
  };
  io.onOutput(({ stream, data, at }) => {
    emit({ kind: "output", step: step.id, stream, data, at });
    const room = isHeld || signal.aborted ? undefined : request.drained?.();
    if (!room) return;
    isHeld = true;
    io.pause?.();
    orAbort(room, signal).then(release, release);
  });
}

function specOf({ host, request }: BuildJob, work: RunWork, id: string): Omit<ContainerSpec, "env" | "mounts"> {
  const { limits } = request;
  const { cgroupnsMode } = host.engine.defaults;
  const { shmSize, ulimits, cgroupParent, ...resources } = limits;
  return {
    id,
    imageId: "",
    hostname: buildHostname(request),
    args: [...work.args],
    cwd: work.cwd,
    user: work.user,
    tty: false,
    openStdin: false,
    labels: {},
    privileged: work.insecure,
    resources,
    ...(cgroupnsMode && { cgroupnsMode }),
    ...(shmSize !== undefined && { shmSize }),
    ...(ulimits && { ulimits: [...ulimits] }),
    ...(cgroupParent && { cgroupParent }),
  };
}

function scriptOf({ script }: RunWork, dir: string): Mount[] {
  if (!script) return [];
  const source = join(dir, "script");
  writeFileSync(source, script.content, { mode: 0o755 });
  return [{ type: "bind", source, target: script.path, readonly: true, options: [] }];
}

/**
 * Proxy variables are passed to every step without a declaration, in upper and lower case, and are not part of the
 * cache key.
 */
function proxies(args: ReadonlyMap<string, string | undefined>): string[] {
  return [...args].flatMap(([name, value]) =>
    /^(?:https?|ftp|no|all)_proxy$/i.test(name) && value
      ? [`${name.toUpperCase()}=${value}`, `${name.toLowerCase()}=${value}`]
      : [],
  );
}
