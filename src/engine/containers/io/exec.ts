/** `docker exec`: runs an additional process in a running container. */
import { AsyncQueue } from "../../../base/async.ts";
import { conflict, messageOf, notFound, SkeinError } from "../../../base/errors.ts";
import { hexId } from "../../../base/id.ts";
import { signalSession } from "../../../base/process/process.ts";
import type { OutputChunk, StartedProcess } from "../../../runtime/types.ts";
import type { EngineContext } from "../../context.ts";
import type { ExecConfig } from "../../request-schemas.ts";
import type { AttachIo, AttachSession, Json } from "../../types.ts";
import { emitContainer } from "../event-attributes.ts";
import type { Container, Exec } from "../../store/container.ts";
import { parseDetachKeys } from "./detach.ts";
import { Backlog, CLIENT_HIGH_WATER_MARK, Backpressure } from "../../logs/backpressure.ts";
import { EXIT_EVENT_WAIT_MS, hasExited } from "../lifecycle/exit-race.ts";
import { processEnv } from "../config/merge-config.ts";
import { delegateNetwork, hostNames } from "../network/network-owner.ts";
import { runIoSession } from "./session.ts";

/** A container retains this many finished execs, and as many that were never started, regardless of their age. */
const RETAINED_EXECS = 100;
/** Execs beyond that number are kept this long, so that a burst cannot evict an exec that a client still needs. */
const RETENTION_MS = 10 * 60_000;

export function requireRunning(container: Container, doing: string): void {
  const { status } = container.record.state;
  if (container.frozen) throw conflict(`Container ${container.name} is paused, unpause the container before ${doing}`);
  if (status === "restarting")
    throw conflict(`Container ${container.id} is restarting, wait until the container is running`);
  if (status !== "running") throw conflict(`container ${container.id} is not running`);
}

export function createExec(ctx: EngineContext, container: Container, config: ExecConfig): Exec {
  requireRunning(container, "exec");
  if (config.Cmd.length === 0) throw new SkeinError("invalid", "No exec command specified");
  parseDetachKeys(config.DetachKeys);
  ctx.runtime.expectExec();
  const changedAt = ctx.clock.steady();
  const exec: Exec = { id: hexId(), config, state: "created", pid: 0, changedAt, exitCode: null, size: undefined };
  dropOldExecs(container.execs, changedAt);
  container.execs.set(exec.id, exec);
  emitContainer(ctx, container, `exec_create: ${config.Cmd.join(" ")}`, { execID: exec.id });
  return exec;
}

function dropOldExecs(execs: Map<string, Exec>, now: number): void {
  const all = [...execs.values()];
  const finished = all.filter(({ state }) => state === "exited");
  const unstarted = all.filter(({ state, pid }) => state !== "exited" && pid === 0);
  for (const group of [finished, unstarted]) {
    const surplus = group.sort((a, b) => a.changedAt - b.changedAt).slice(0, -RETAINED_EXECS);
    for (const { id, changedAt } of surplus) if (now - changedAt >= RETENTION_MS) execs.delete(id);
  }
}

export function findExec(ctx: EngineContext, id: string): { container: Container; exec: Exec } {
  for (const container of ctx.registry.all()) {
    const exec = container.execs.get(id);
    if (exec) return { container, exec };
  }
  throw notFound(`No such exec instance: ${id}`);
}

/**
 * Marks the exec as started and returns undefined the first time. As in Docker, a later start that attaches gets the
 * error in its stream rather than as an HTTP status: `docker compose watch` starts its execs twice.
 */
export function claimExec(exec: Exec, { detach, tty }: { detach: boolean; tty: boolean }): AttachSession | undefined {
  if (exec.state === "created") {
    exec.state = "running";
    return undefined;
  }
  const message = `exec command ${exec.id} ${exec.state === "running" ? "is already running" : "has already run"}`;
  if (detach) throw conflict(message);
  return { tty, run: async (io) => await io.write({ stream: "stdout", data: Buffer.from(`${message}\r\n`) }) };
}

/** Runs the process. Throws runc's message; the exec then has exit code 126 or 127. */
export async function launch(ctx: EngineContext, container: Container, exec: Exec): Promise<StartedProcess> {
  const { config, size } = exec;
  const { run } = container;
  const own = container.record.config;
  const finish = (exitCode: number) => {
    exec.state = "exited";
    exec.process = undefined;
    exec.exitCode = exitCode;
    exec.changedAt = ctx.clock.steady();
  };
  emitContainer(ctx, container, `exec_start: ${config.Cmd.join(" ")}`, { execID: exec.id });
  try {
    if (config.Privileged) delegateNetwork(ctx, container);
    const process = await ctx.runtime.exec(container.id, {
      execId: exec.id,
      args: config.Cmd,
      env: processEnv({ Env: [...own.Env, ...config.Env], Tty: config.Tty }, hostNames(ctx, container).Hostname),
      cwd: config.WorkingDir || own.WorkingDir || "/",
      user: config.User || own.User,
      groups: container.record.hostConfig.GroupAdd,
      tty: config.Tty,
      size,
      stdin: config.AttachStdin,
      privileged: config.Privileged,
    });
    exec.process = process;
    exec.pid = process.pid;
    void process.exit.then((status) => {
      finish(status.exitCode);
      emitContainer(ctx, container, "exec_die", { execID: exec.id, exitCode: String(status.exitCode) });
    });
    if (exec.size) await ctx.runtime.resize(container.id, exec.size.width, exec.size.height, exec.id).catch(() => {});
    return process;
  } catch (error) {
    finish(startExitCode(messageOf(error)));
    const isRuntimeError = error instanceof SkeinError && ["internal", "unavailable", "notFound"].includes(error.code);
    // The runtime's errors never say that the container has just exited, so check for that.
    if (isRuntimeError && (!run || (await hasExited(ctx, run, EXIT_EVENT_WAIT_MS)))) {
      throw conflict(`container ${container.id} is not running`);
    }
    throw error;
  }
}

/** Docker's exit code for a process that could not be started. */
export function startExitCode(message: string): number {
  if (/executable file not found|no such file or directory|system cannot find the file specified/i.test(message))
    return 127;
  if (/permission denied|is a directory|not a directory/i.test(message)) return 126;
  return 128;
}

/** Runs the process and discards its output. */
export async function launchDetached(ctx: EngineContext, container: Container, exec: Exec): Promise<void> {
  const { io } = await launch(ctx, container, exec);
  io.discard();
}

/**
 * As in dockerd, a failure to start the process is reported in the stream rather than as an HTTP error; the CLI then
 * gets the exit code from `exec inspect`. `tty` is the stream format that the client expects, whether or not the
 * process has a terminal.
 */
export function execSession(
  ctx: EngineContext,
  container: Container,
  exec: Exec,
  { tty, detachKeys, hangsUp }: { tty: boolean; detachKeys: string; hangsUp?: boolean },
): AttachSession {
  const keys = parseDetachKeys(detachKeys || exec.config.DetachKeys);
  return {
    tty,
    async run(io) {
      let process: StartedProcess;
      try {
        process = await launch(ctx, container, exec);
      } catch (error) {
        await io.write({ stream: "stdout", data: Buffer.from(`${messageOf(error)}\r\n`) });
        return;
      }
      try {
        await streamExec(exec, process, io, keys, hangsUp);
      } finally {
        if (hangsUp && exec.process) await hangUp(ctx, container, process);
      }
    },
  };
}

/** Closes the terminal and signals its whole session, because unlike bash, `sh` does not pass SIGHUP on to its jobs. */
async function hangUp(ctx: EngineContext, container: Container, { pid, io }: StartedProcess): Promise<void> {
  // The container may have stopped.
  signalSession(await ctx.runtime.pids(container.id).catch(() => []), pid, ["SIGHUP", "SIGCONT"]);
  await io.closeStdin().catch(() => {});
}

async function streamExec(
  exec: Exec,
  process: StartedProcess,
  io: AttachIo,
  keys: Buffer,
  endsWithInput = false,
): Promise<void> {
  const { config } = exec;
  const output = new AsyncQueue<OutputChunk>();
  const flow = new Backpressure(process.io);
  const backlog = new Backlog(() => flow, CLIENT_HIGH_WATER_MARK);
  const stop = process.io.onOutput((chunk) => {
    if (!(chunk.stream === "stdout" ? config.AttachStdout || config.Tty : config.AttachStderr)) return;
    backlog.add(chunk.data.length);
    output.push(chunk);
  });
  void Promise.all([process.exit, process.io.drained]).then(() => output.end());
  try {
    await runIoSession({
      io,
      output,
      backlog,
      stdin: config.AttachStdin ? Promise.resolve(process.io.stdin) : undefined,
      // Keep a terminal open on end of input: the client has detached, and closing would hang up the process.
      inputEnded: () => {
        if (!config.Tty) void process.io.closeStdin().catch(() => {});
        if (endsWithInput) output.end();
      },
      detachKeys: config.Tty && config.AttachStdin ? keys : undefined,
    });
  } finally {
    stop();
    backlog.close();
  }
}

export function execDocument(container: Container, exec: Exec): Json {
  const { config } = exec;
  const [entrypoint = "", ...args] = config.Cmd;
  return {
    ID: exec.id,
    Running: exec.state === "running",
    ExitCode: exec.exitCode,
    ProcessConfig: {
      tty: config.Tty,
      entrypoint,
      arguments: args,
      privileged: config.Privileged,
      ...(config.User && { user: config.User }),
    },
    OpenStdin: config.AttachStdin,
    OpenStderr: config.AttachStderr,
    OpenStdout: config.AttachStdout,
    CanRemove: exec.state === "exited",
    ContainerID: container.id,
    DetachKeys: config.DetachKeys,
    Pid: exec.pid,
  };
}
