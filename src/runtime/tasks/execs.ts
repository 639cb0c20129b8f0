/**
 * Commands that run in a container beside its first process. Each has FIFOs in a directory of its own, which outlives the
 * daemon: by it the next one finds what still runs (`crash-cleanup.ts`).
 */
import { writeFileSync } from "node:fs";
import { KeyedSemaphore } from "../../base/async.ts";
import type { Logger } from "../../base/log.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { withCgroupWarmup } from "../../kernel/process/cgroup-migration-warmup.ts";
import type { Containerd } from "../containerd/client.ts";
import { isTimeout, translateStart } from "../containerd/errors.ts";
import { execProcess } from "../spec/generate.ts";
import type { ExecSpec, StartedProcess } from "../types.ts";
import { processAny } from "./encode.ts";
import { type Exits, exitStatus } from "./exits.ts";
import { LeftExecs } from "./crash-cleanup.ts";
import { restoreNullDevice } from "./null-device.ts";
import { BEGIN_MS, DRAIN_MS, makeFifos, outputsIn, removeFifos, type Stdio, taskIo } from "./stdio.ts";
import type { StoredContainers } from "./stored.ts";

/**
 * Commands of one container that begin at the same time. Its shim queues the ends of 32 children, runtimes and commands alike, and
 * takes none out while the first belongs to a command that still begins. For each end that finds the queue full it stands still for
 * a second, also for the one that this command waits for.
 */
const AT_ONCE = 4;
const DELETE_TIMEOUT_MS = 10_000;

/** crun does that for a container's first process only. */
function adjustOomScore(pid: number, score = 0): void {
  try {
    if (score !== 0) writeFileSync(`/proc/${pid}/oom_score_adj`, String(score));
  } catch {
    // It has ended already.
  }
}

export interface ExecsOptions {
  readonly containerd: Containerd;
  readonly exits: Exits;
  readonly stored: StoredContainers;
  readonly log: Logger;
  /** Where the directories of a container's commands are. */
  readonly dirOf: (id: string) => string;
}

export class Execs implements Disposable {
  readonly #options: ExecsOptions;
  readonly #left: LeftExecs;
  /** Our ends of what runs, or is not read to its end, by container. */
  readonly #open = new Map<Stdio, string>();
  readonly #turns = new KeyedSemaphore(AT_ONCE);

  constructor(options: ExecsOptions) {
    this.#options = options;
    const { containerd, exits, log } = options;
    const open = (id: string, execId: string, dir: string) => taskIo(containerd, id, execId, outputsIn(dir));
    this.#left = new LeftExecs({ containerd, exits, log, open });
    // An earlier daemon may have ended in the middle of a start.
    restoreNullDevice();
  }

  /** @throws as containerd refuses it; where it says nothing, the command may run all the same and is read to its end. */
  start(id: string, spec: ExecSpec): Promise<StartedProcess> {
    return this.#turns.run(id, () => withCgroupWarmup(() => this.#start(id, spec)));
  }

  /** Runs `job` while no command of the container begins. */
  between(id: string, job: () => Promise<unknown>): Promise<unknown> {
    return this.#turns.alone(id, job);
  }

  async #start(id: string, spec: ExecSpec): Promise<StartedProcess> {
    const { containerd, dirOf, exits, stored } = this.#options;
    const { execId } = spec;
    const command = { containerId: id, execId };
    const record = await stored.specOf(id);
    const user = spec.user ? await stored.userOf(id, spec.user, spec.groups) : record.process.user;
    const process = execProcess(record.process, spec, user);
    const dir = `${dirOf(id)}/${execId}`;
    const fifos = makeFifos(dir, { stdin: spec.stdin, tty: spec.tty });
    const raw = exits.expect(id, execId);
    const io = taskIo(containerd, id, execId, fifos);
    const { tasks } = containerd;
    const call = (timeoutMs: number) => containerd.call({ timeoutMs });
    const discard = () => tasks.deleteProcess(command, call(DELETE_TIMEOUT_MS)).catch(() => {});
    try {
      await tasks.exec({ ...command, ...fifos, terminal: spec.tty, spec: processAny(process) }, call(BEGIN_MS));
      const { pid } = await tasks.start(command, call(BEGIN_MS)).finally(restoreNullDevice);
      exits.started(id, execId, pid);
      adjustOomScore(pid, process.oomScoreAdj);
      this.#open.set(io, id);
      void raw.then(async () => {
        // In this order: the shim gives what is still on its way two seconds, and then drops it.
        await io.finish(DRAIN_MS);
        this.#open.delete(io);
        await discard();
        removeFifos(dir, fifos);
      });
      return { pid, io, exit: raw.then((end) => exitStatus(end, false)) };
    } catch (error) {
      exits.forget(id, execId);
      if (isTimeout(error)) {
        void this.#left.follow(id, execId, dir, io);
        throw translateStart(error, process.args[0] ?? "");
      }
      await discard();
      io.destroy();
      removeTree(dir);
      throw translateStart(error, process.args[0] ?? "");
    }
  }

  /** Those that an earlier daemon left in a container are read to their end. */
  adopt(id: string): void {
    this.#left.adopt(id, this.#options.dirOf(id));
  }

  /** What lies on the host for commands of a container that is gone. */
  forget(id: string): void {
    for (const [io, of] of this.#open) if (of === id) io.discard();
    removeTree(this.#options.dirOf(id));
  }

  [Symbol.dispose](): void {
    this.#left[Symbol.dispose]();
    for (const io of this.#open.keys()) io.destroy();
  }
}
