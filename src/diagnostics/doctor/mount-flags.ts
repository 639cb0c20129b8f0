/** Finds the running containers in which crun before 1.31 has dropped flags of a mount's source. */
import { readFile, realpath, stat } from "node:fs/promises";
import { join } from "node:path";
import { orAbort } from "../../base/async.ts";
import { errnoOf, messageOf } from "../../base/errors.ts";
import { shellWord } from "../../base/quoting.ts";
import { shown } from "../../base/text.ts";
import { timeLimit } from "../../base/time/clock.ts";
import type { EngineContext } from "../../engine/context.ts";
import type { ContainerRecord, MountPoint } from "../../engine/store/container-record.ts";
import { bindMountOf, mountHolding } from "../../kernel/mounts/mount-table.ts";
import { problem } from "../health/findings.ts";
import type { HostProblem } from "../health/types.ts";

const TIMEOUT_MS = 5_000;
const restrictions = ["ro", "noexec", "nosuid", "nodev"];

/** The restrictions that a mount's source has in the mount table `ours`, and that it lacks in the container's. */
export async function lostFlags(mount: MountPoint, ours: string, theirs: string): Promise<string[]> {
  const source = await realpath(join(mount.source, mount.subpath));
  // Every runtime replaces the flags of a mount that it makes read-only without `rro`, so a restart would change nothing.
  if (!mount.rw && (mount.below === "writable" || !(await stat(source)).isDirectory())) return [];
  const wanted = mountHolding(source, ours)?.flags ?? [];
  const actual = bindMountOf(source, mount.target, ours, theirs)?.flags ?? wanted;
  return restrictions.filter((flag) => wanted.includes(flag) && !actual.includes(flag));
}

/** A process that has exited, or a source that has been deleted, has nothing to compare. */
function ignoreGone(error: unknown): undefined {
  if (!["ENOENT", "ENOTDIR", "ESRCH", "EINVAL"].includes(errnoOf(error) ?? "")) throw error;
}

async function inspect({ name, state, mounts, config }: ContainerRecord, ours: string): Promise<HostProblem[]> {
  const theirs = (await readFile(`/proc/${state.pid}/mountinfo`, "utf8").catch(ignoreGone)) ?? "";
  const losses: string[] = [];
  for (const mount of mounts.filter(({ type }) => type === "bind" || type === "volume")) {
    const lost = await lostFlags(mount, ours, theirs).catch(ignoreGone);
    if (lost?.length) losses.push(`${lost.join(",")} at ${mount.target}`);
  }
  if (losses.length === 0) return [];
  const service = config.Labels["com.docker.swarm.service.name"];
  const command = service ? `docker service update --force ${shellWord(service)}` : `docker restart ${shellWord(name)}`;
  return [
    problem("mount-flags-lost", { what: `container ${name} runs without ${shown(losses)}`, restart: `\`${command}\`` }),
  ];
}

/** A source on an unresponsive file server delays the report only until the time limit, and is then reported as unchecked. */
export async function mountFlagProblems({ registry, clock }: EngineContext): Promise<HostProblem[]> {
  // A record of an early release names no runtime, so its container got the default one.
  const suspects = [...registry.all()].filter(
    ({ up, record }) => up && ["crun", ""].includes(record.hostConfig.Runtime),
  );
  if (suspects.length === 0) return [];
  const ours = await readFile("/proc/self/mountinfo", "utf8");
  using limit = timeLimit(clock, TIMEOUT_MS);
  const problems: HostProblem[] = [];
  // One at a time, so that such a server blocks only one of Node's threads.
  for (const { record } of suspects) {
    try {
      problems.push(...(await orAbort(inspect(record, ours), limit.signal)));
    } catch (error) {
      const what = `failed to check the mount flags of container ${record.name}: ${messageOf(error)}`;
      problems.push(problem("check-failed", { what }));
      if (limit.signal.aborted) break;
    }
  }
  return problems;
}
