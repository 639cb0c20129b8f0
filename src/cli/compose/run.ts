/** `skein compose run`: creates a one-off, attaches to it, and returns its exit status. */
import { constants } from "node:os";
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { messageOf, SkeinError, unavailable } from "../../base/errors.ts";
import { type Decoded, int, list, str, struct } from "../../base/go-json.ts";
import { printableLine } from "../../base/quoting.ts";
import { systemClock } from "../../base/time/clock.ts";
import { pollUntil, retryOnError } from "../../base/time/repeat.ts";
import { valueAt } from "../../base/collections/object.ts";
import { DockerClients } from "../deploy/clients.ts";
import type { ComposeFlags } from "../deploy/compose.ts";
import { filterQuery, readDecoded } from "../deploy/survey.ts";
import { closedStdout, writeStderr, writeStdout } from "../output.ts";
import { namedMembers, withDependencies } from "./members.ts";
import { findProject, isStoppable, requireDeployed, withoutWithdrawnJobs } from "./project.ts";
import { type RunFlags, runRequest } from "./run-request.ts";
import { callService, serviceControl } from "./service-control.ts";
import { OneOffTerminal } from "./terminal.ts";
import { startDependencies } from "./transitions.ts";

const POLL_MS = 100;
/** While the command runs, only a failure to start it is left to notice. */
const SLOW_POLL_MS = 500;
/** How long the scheduler may find no node. */
const UNPLACED_MS = 10_000;
/** How long a container may still count as running after its output has ended. */
const EXIT_MS = 3_000;
/** A minute's worth of attempts to reach a manager, as in an election. */
const MAX_READ_ATTEMPTS = 60;
const forwardedSignals = ["SIGINT", "SIGTERM"] as const;

const oneOffTask = struct({
  NodeID: str,
  DesiredState: str,
  Status: struct({ State: str, Err: str, ContainerStatus: struct({ ContainerID: str, ExitCode: int }) }),
});
type OneOffTask = Decoded<typeof oneOffTask>;

const hasEnded = ({ Status }: OneOffTask) =>
  ["complete", "failed", "rejected", "shutdown", "orphaned"].includes(Status.State);

class OneOff {
  readonly #target: EngineAddress;
  readonly #id: string;
  readonly name: string;

  constructor(target: EngineAddress, { ID, Name }: { ID: string; Name: string }) {
    this.#target = target;
    this.#id = ID;
    this.name = Name;
  }

  /** Polls the task until it has ended, or `isMet` holds. */
  async until(isMet: (task: OneOffTask) => boolean | Promise<boolean>, delayMs = POLL_MS): Promise<OneOffTask> {
    const read = () => readDecoded(this.#target, `/tasks?${filterQuery({ service: [this.#id] })}`, list(oneOffTask));
    const shouldRetry = (error: unknown, attempt: number) =>
      attempt < MAX_READ_ATTEMPTS && !(error instanceof SkeinError && error.code === "notFound");
    let task = oneOffTask({}, "");
    const check = async () => {
      task = (await retryOnError(read, { clock: systemClock, delayMs: 1_000, shouldRetry }))[0] ?? task;
      return hasEnded(task) || (await isMet(task));
    };
    await pollUntil(check, { clock: systemClock, delayMs });
    return task;
  }

  /** Waits until a node has brought the task to one of these states. */
  reach(states: readonly string[], signal: AbortSignal): Promise<OneOffTask> {
    const deadline = systemClock.steady() + UNPLACED_MS;
    return this.until(({ DesiredState, Status }) => {
      signal.throwIfAborted();
      if (Status.State === "pending" && Status.Err && systemClock.steady() > deadline) throw unavailable(Status.Err);
      if (DesiredState === "shutdown") throw unavailable(`${this.name} has lost its node`);
      return states.includes(Status.State);
    });
  }

  /** The leader removes it later if this fails. */
  async remove(): Promise<void> {
    await call(this.#target, { method: "DELETE", path: `/services/${this.#id}` }).catch(() => {});
  }
}

/** The command's exit status. Says why the task ended, unless the command has exited by itself. */
function exitStatus({ Status: { State, Err, ContainerStatus } }: OneOffTask): number {
  if (State === "complete") return 0;
  const isPlainExit = Err.startsWith("task: non-zero exit") && !Err.includes("out of memory");
  if (!isPlainExit) writeStderr(`skein: ${printableLine(Err || "the swarm has stopped the command")}\n`);
  return ContainerStatus.ExitCode > 0 ? ContainerStatus.ExitCode : 1;
}

/** Copies the output, and returns the ended task. Throws if the connection ends before the command does. */
async function followCommand(oneOff: OneOff, terminal: OneOffTerminal, node: EngineAddress, container: string) {
  let hasOutputEnded = false;
  const copying = terminal.copyOutput().finally(() => {
    hasOutputEnded = true;
  });
  // A command that fails to start has no output that could end.
  const early = await oneOff.until(({ Status }) => hasOutputEnded || Status.State === "running", SLOW_POLL_MS);
  if (early.Status.Err.startsWith("starting container failed")) return early;
  const isWhole = await copying;
  const deadline = systemClock.steady() + EXIT_MS;
  const isRunning = () =>
    call(node, { path: `/containers/${container}/json` }).then(
      (found) => valueAt(found, ["State", "Running"]) === true,
      () => true,
    );
  const task = await oneOff.until(async () => systemClock.steady() > deadline && (await isRunning()));
  if (!hasEnded(task)) {
    const hint = `follow it with docker service logs -f ${oneOff.name}, or end it with docker service rm ${oneOff.name}`;
    throw new SkeinError("unavailable", `no longer attached to ${oneOff.name}, which may still be running`, { hint });
  }
  if (!isWhole && !closedStdout.aborted)
    throw unavailable(`lost the connection to ${oneOff.name}; the output is incomplete`);
  return task;
}

export async function runOneOff(
  target: EngineAddress,
  key: string,
  words: readonly string[],
  flags: ComposeFlags & RunFlags,
): Promise<number> {
  using clients = new DockerClients(target);
  const project = await findProject(target, clients, flags, [key]);
  const hasTerminal = process.stdin.isTTY && process.stdout.isTTY;
  const client = { env: process.env, hasTerminal: hasTerminal === true, isRemote: target.kind !== "unix" };
  const body = runRequest(project.source, key, words, flags, client);
  const [member] = namedMembers(project.members, [key]);
  if (!member) return 1;
  requireDeployed(project, member);
  if (flags.deps !== false) {
    const dependencies = withDependencies(project.members, [member]).slice(1);
    const deployed = dependencies.filter((dependency) => isStoppable(project, dependency));
    const control = serviceControl(target, flags);
    await startDependencies(control, member, await withoutWithdrawnJobs(project, deployed, [], control.say));
  }

  const interrupted = new AbortController();
  let onSignal = (signal: NodeJS.Signals) => interrupted.abort(signal);
  using cleanup = new DisposableStack();
  for (const signal of forwardedSignals) {
    const listener = () => onSignal(signal);
    process.on(signal, listener);
    clients.outlast(signal);
    cleanup.defer(() => process.off(signal, listener));
  }
  const created = await callService(target, member.name, { method: "POST", path: "run", body });
  const oneOff = new OneOff(target, struct({ ID: str, Name: str })(created, ""));
  let follow: () => Promise<OneOffTask>;
  try {
    const task = await oneOff.reach(flags.detach ? ["running"] : ["starting"], interrupted.signal);
    if (flags.detach && (task.Status.State === "running" || task.Status.Err.startsWith("task: ") || !task.Status.Err)) {
      writeStdout(`${oneOff.name}\n`);
      return 0;
    }
    follow = async () => task;
    if (!hasEnded(task)) {
      const node: EngineAddress = { kind: "node", via: target, node: task.NodeID };
      const container = task.Status.ContainerStatus.ContainerID;
      const terminal = cleanup.use(new OneOffTerminal(node, container, body.Tty));
      await terminal.attach(body.OpenStdin);
      interrupted.signal.throwIfAborted();
      onSignal = (signal) => terminal.signal(signal);
      follow = () => followCommand(oneOff, terminal, node, container);
    }
  } catch (error) {
    await oneOff.remove();
    const signal = forwardedSignals.find((name) => name === error);
    if (signal) return 128 + constants.signals[signal];
    throw unavailable(`failed to start ${oneOff.name}: ${messageOf(error)}`);
  }
  const ended = await follow();
  if (flags.rm) await oneOff.remove();
  return exitStatus(ended);
}
