/** Starts additional processes in running containers, for `docker exec` and health checks, and cleans up after them. */
import { KeyedSemaphore } from "../../base/async.ts";
import type { Logger } from "../../base/log.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { withCgroupWarmup } from "../../kernel/process/cgroup-migration-warmup.ts";
import type { Containerd } from "../containerd/client.ts";
import { isTimeout, translateStart } from "../containerd/errors.ts";
import { withDeviceGroups } from "../spec/cdi-edits.ts";
import { execProcess } from "../spec/generate.ts";
import type { ExecSpec, StartedProcess } from "../types.ts";
import { processAny } from "./encode.ts";
import { type Exits, exitStatus } from "./exits.ts";
import { OrphanedExecs } from "./crash-cleanup.ts";
import { restoreNullDevice } from "./null-device.ts";
import { DRAIN_MS, makeFifos, outputsIn, removeFifos, START_TIMEOUT_MS, type Stdio, taskIo } from "./stdio.ts";
import type { StoredContainers } from "./stored.ts";
import { raiseOomScore } from "../../kernel/process/oom.ts";

/**
 * Limits concurrent exec starts per container. The shim queues up to 32 child exits, of runtimes and execs alike, and
 * dequeues none while the first belongs to an exec that is still starting. Each exit that finds the queue full stalls
 * the shim for a second, including the one that this exec is waiting for.
 */
const MAX_CONCURRENT_STARTS = 4;
const DELETE_TIMEOUT_MS = 10_000;

export interface ExecsOptions {
  readonly containerd: Containerd;
  readonly exits: Exits;
  readonly stored: StoredContainers;
  readonly log: Logger;
  /** The parent of a container's exec directories. */
  readonly dirOf: (id: string) => string;
}

export class Execs implements Disposable {
  readonly #options: ExecsOptions;
  readonly #left: OrphanedExecs;
  /** The open FIFO ends of execs that are running or not yet drained, with their container ids. */
  readonly #open = new Map<Stdio, string>();
  readonly #starts = new KeyedSemaphore(MAX_CONCURRENT_STARTS);

  constructor(options: ExecsOptions) {
    this.#options = options;
    const { containerd, exits, log } = options;
    const open = (id: string, execId: string, dir: string) => taskIo(containerd, id, execId, outputsIn(dir));
    this.#left = new OrphanedExecs({ containerd, exits, log, open });
    // An earlier daemon may have exited during an exec that had changed /dev/null.
    restoreNullDevice();
  }

  /** @throws containerd's error. After a timeout the exec may run regardless, and its output is then discarded. */
  start(id: string, spec: ExecSpec): Promise<StartedProcess> {
    const start = () => this.#start(id, spec);
    return this.#starts.run(id, spec.isBackground ? start : () => withCgroupWarmup(start));
  }

  /** Runs `job` while no exec of the container is starting. */
  between(id: string, job: () => Promise<unknown>): Promise<unknown> {
    return this.#starts.runExclusive(id, job);
  }

  async #start(id: string, spec: ExecSpec): Promise<StartedProcess> {
    const { containerd, dirOf, exits, stored } = this.#options;
    const { execId } = spec;
    const command = { containerId: id, execId };
    const record = await stored.specOf(id);
    const user = spec.user ? await stored.userOf(id, spec.user, spec.groups) : record.process.user;
    const process = execProcess(record.process, spec, withDeviceGroups(record, user));
    const dir = `${dirOf(id)}/${execId}`;
    const fifos = makeFifos(dir, { stdin: spec.stdin, tty: spec.tty });
    const raw = exits.expect(id, execId);
    const io = taskIo(containerd, id, execId, fifos);
    const { tasks } = containerd;
    const call = (timeoutMs: number) => containerd.call({ timeoutMs });
    const discard = () => tasks.deleteProcess(command, call(DELETE_TIMEOUT_MS)).catch(() => {});
    try {
      await tasks.exec({ ...command, ...fifos, terminal: spec.tty, spec: processAny(process) }, call(START_TIMEOUT_MS));
      const { pid } = await tasks.start(command, call(START_TIMEOUT_MS)).finally(restoreNullDevice);
      exits.started(id, execId, pid);
      raiseOomScore(pid, process.oomScoreAdj ?? 0);
      this.#open.set(io, id);
      void raw.then(async () => {
        restoreNullDevice();
        // Drain before deleting: the shim drops pending output two seconds after the delete.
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

  /** Drains and cleans up the execs that an earlier daemon left in a container. */
  adopt(id: string): void {
    this.#left.adopt(id, this.#options.dirOf(id));
  }

  /** Removes the exec FIFOs of a removed container. */
  forget(id: string): void {
    for (const [io, of] of this.#open) if (of === id) io.discard();
    removeTree(this.#options.dirOf(id));
  }

  [Symbol.dispose](): void {
    this.#left[Symbol.dispose]();
    for (const io of this.#open.keys()) io.destroy();
  }
}
