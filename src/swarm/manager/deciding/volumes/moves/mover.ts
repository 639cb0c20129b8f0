/**
 * The leader's loop for volume moves. It starts the steps that `steps.ts` finds due and does not wait for them, so that
 * a node that hangs delays neither a cancellation nor the limit of the downtime. A new leader repeats the last request.
 */
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import {
  type Node,
  type Task,
  type VolumeMove,
  VolumeMove_Kind,
  VolumeMove_Phase,
} from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { messageOf } from "../../../../../base/errors.ts";
import type { Logger } from "../../../../../base/log.ts";
import type { Clock } from "../../../../../base/time/clock.ts";
import { hasFeature } from "../../../../specs/features.ts";
import type { ObjectStore, StoreChange } from "../../../../store/store.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { reportsCopies } from "../../../../volumes/copies.ts";
import type { MoveNodes } from "../../../../volumes/move-status.ts";
import { wasRestored } from "../../allocator/holdings.ts";
import { ReconcileLoop } from "../../../common/loop.ts";
import { allPins } from "../../records/volume.ts";
import { CopyTracker } from "../copies/tracker.ts";
import { surveyObstacle, unmanagedUser } from "./access.ts";
import { endingOf, identitySetOf } from "./leftovers.ts";
import { tasksToPrepare } from "./plan.ts";
import { allMoves, hasEnded, isMove, isReinstate, isUnderWay, nodeIdOf } from "../../records/move.ts";
import { type MoveStep, stepsOf } from "./steps.ts";
import { aborted, adopt, advance, afterPass, nextPass, recovered, sealed, stopped, toFinal } from "./transitions.ts";
import { sameList } from "../../../../../base/collections/list.ts";
import { preflightObstacle } from "./preflight.ts";
import { validPass, validTransfers } from "../../validation/reports.ts";

const DEBOUNCE_MS = 1;
const POLL_MS = 500;
const UNDECIDED_POLL_MS = 2_000;
/** How long a request may keep failing before the move is aborted. It outlasts a restart of the node's daemon. */
const RETRY_TIMEOUT_MS = 15_000;
const MAX_RETRY_MS = 30_000;
/** Progress is stored so that every manager can report it. During a long copy pass, it is written at this interval. */
const MAX_PROGRESS_MS = 10_000;

/** What the leader remembers of one move. */
interface Run {
  readonly since: Map<string, number>;
  /** The steps in flight, and when each may be retried, by name. */
  readonly busy: Set<string>;
  readonly failures: Map<string, { readonly since: number; readonly retryAt: number }>;
  /** Aborted once the move has an outcome. */
  readonly underWay: AbortController;
}

type Change = (move: VolumeMove, tx: Transaction) => VolumeMove;

const isReady = (node: Node | undefined): boolean => node?.status?.state === NodeStatus_State.READY;

const versionsOf = (tasks: readonly Task[]): string[] =>
  tasks.map(({ serviceId, specVersion }) => `${serviceId}@${specVersion?.index}`).sort();

export class VolumeMover {
  readonly #store: ObjectStore;
  readonly #nodes: MoveNodes;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #loop: ReconcileLoop;
  readonly #copies: CopyTracker;
  /** The leader's in-memory state of each unfinished move, by its ID. */
  readonly #runs = new Map<string, Run>();
  /** The nodes to ask for moves that the store has forgotten, with the time of the next attempt. */
  readonly #unasked = new Map<string, number>();

  constructor(store: ObjectStore, nodes: MoveNodes, clock: Clock, log: Logger) {
    this.#store = store;
    this.#nodes = nodes;
    this.#clock = clock;
    this.#log = log;
    this.#copies = new CopyTracker(store, nodes, clock, log);
    this.#loop = new ReconcileLoop({
      name: "volume mover",
      clock,
      log,
      debounceMs: DEBOUNCE_MS,
      work: () => this.#tick(),
    });
    this.#loop.watch(store, (changes) => this.#onCommit(changes));
    for (const node of store.view.all("node")) this.#consider(node);
    this.#onCommit([]);
  }

  close(): void {
    this.#loop.close();
    this.#copies.close();
    for (const { underWay } of this.#runs.values()) underWay.abort();
  }

  #onCommit(changes: StoreChange[]): void {
    for (const { kind, object, old } of changes) if (kind === "node" && !isReady(old)) this.#consider(object);
    if (this.#runs.size + this.#unasked.size > 0 || !allMoves(this.#store.view).every(hasEnded)) this.#loop.mark();
  }

  /**
   * Schedules a check of the node for forgotten moves. Only a swarm with pins or moves, or a restored one, can have
   * any.
   */
  #consider(node: Node): void {
    const [cluster] = this.#store.view.all("cluster");
    const mayHaveMoved =
      cluster && (allPins(this.#store.view).length + cluster.volumeMoves.length > 0 || wasRestored(cluster));
    if (mayHaveMoved && isReady(node) && (hasFeature(node, "volume-move") || reportsCopies(node)))
      this.#unasked.set(node.id, 0);
  }

  #tick(): void {
    const { view } = this.#store;
    const now = this.#clock.steady();
    const moves = allMoves(view).filter((move) => !hasEnded(move));
    for (const [id, { underWay }] of this.#runs) {
      const move = moves.find((candidate) => candidate.id === id);
      if (!move || !isUnderWay(move)) underWay.abort();
      if (!move) this.#runs.delete(id);
    }
    for (const move of moves) {
      const run = this.#runs.get(move.id) ?? this.#newRun(move.id);
      const elapsed = (what: string, stamp = this.#clock.now()) => {
        const since = run.since.get(what) ?? now - Math.max(0, this.#clock.now() - stamp);
        run.since.set(what, since);
        this.#loop.markIn(POLL_MS);
        return now - since;
      };
      for (const step of stepsOf(move, { view, elapsed })) void this.#attempt(move, step, run);
    }
    for (const [id, at] of this.#unasked) {
      if (at > now) this.#loop.markIn(at - now);
      else void this.#findForgotten(id);
    }
  }

  #newRun(id: string): Run {
    const run: Run = { since: new Map(), busy: new Set(), failures: new Map(), underWay: new AbortController() };
    this.#runs.set(id, run);
    return run;
  }

  async #attempt(move: VolumeMove, step: MoveStep, run: Run): Promise<void> {
    const name = "role" in step ? `${step.do} on the ${step.role}` : step.do;
    const failure = run.failures.get(name);
    if (run.busy.has(name) || !nodesOf(move, step).every((id) => isReady(this.#store.view.get("node", id)))) return;
    if (failure && failure.retryAt > this.#clock.steady())
      return this.#loop.markIn(failure.retryAt - this.#clock.steady());
    run.busy.add(name);
    const write = (change: Change) =>
      this.#store.update((tx) => advance(tx, move, this.#clock.now(), (stored) => change(stored, tx)));
    try {
      const change = await this.#perform(move, step, run);
      if (change) await write(change);
      run.failures.delete(name);
    } catch (error) {
      const now = this.#clock.steady();
      const since = failure?.since ?? now;
      run.failures.set(name, { since, retryAt: now + Math.min(POLL_MS + (now - since) / 4, MAX_RETRY_MS) });
      if (!failure)
        this.#log.warn("a step of a volume move failed; retrying", {
          move: move.id,
          step: name,
          error: messageOf(error),
        });
      if (isUnderWay(move) && now - since >= RETRY_TIMEOUT_MS) {
        await write((stored) => aborted(stored, `failed to ${name}: ${messageOf(error)}`)).catch(() => {});
      }
    } finally {
      run.busy.delete(name);
      this.#loop.mark();
    }
  }

  /** Makes the step's requests, and returns what to store. */
  async #perform(move: VolumeMove, step: MoveStep, run: Run): Promise<Change | undefined> {
    const { id, volumes, sourceNodeId, targetNodeId, targetName: movedTo } = move;
    const on = (nodeId: string) => this.#nodes.transfers(nodeId);
    const check = (tasks: readonly Task[]) =>
      preflightObstacle({ move, tasks, view: this.#store.view, nodes: this.#nodes, signal: run.underWay.signal });
    switch (step.do) {
      case "prepare": {
        const { view } = this.#store;
        const refusal = await check(tasksToPrepare(move, view));
        if (refusal) return (stored) => aborted(stored, refusal);
        if (isReinstate(move)) {
          await on(targetNodeId).prepare({
            id,
            volumes,
            sourceNodeId: targetNodeId,
            labels: {},
            oldCopyId: move.oldCopyId,
          });
          return nextPass;
        }
        const found = await on(sourceNodeId).survey(volumes, { measure: false });
        const obstacle = isMove(move) ? undefined : (unmanagedUser(move, view) ?? surveyObstacle(move, found));
        if (obstacle) return (stored) => aborted(stored, obstacle);
        if (move.kind === VolumeMove_Kind.STOP) return nextPass;
        const labels = Object.fromEntries(found.volumes.map((volume) => [volume.name, volume.labels]));
        await on(targetNodeId).prepare({ id, volumes, sourceNodeId, labels });
        return nextPass;
      }
      case "copy": {
        const isFinal = move.phase === VolumeMove_Phase.FINAL;
        const verify = move.verifyFull ? "full" : "quick";
        const status = validPass(
          await on(sourceNodeId).copy({ id, volumes, pass: move.pass, targetNodeId, isFinal, verify }),
        );
        const isRecent = status.elapsedMs - Number(move.passMs) < Math.min(status.elapsedMs / 10, MAX_PROGRESS_MS);
        return status.state === "running" && isRecent ? undefined : (stored, tx) => afterPass(tx, stored, status);
      }
      case "check and stop": {
        const tasks = tasksToPrepare(move, this.#store.view);
        const refusal = await check(tasks);
        return (stored, tx) => {
          if (refusal) return aborted(stored, refusal);
          // If a service was updated during the check, store nothing, so that the step is repeated.
          const isChecked = sameList(versionsOf(tasks), versionsOf(tasksToPrepare(stored, tx)));
          return isChecked ? stopped(tx, stored, this.#clock.now()) : stored;
        };
      }
      case "show wait":
        return (stored) => ({ ...stored, awaitedJob: step.awaitedJob });
      case "seal":
        await on(isMove(move) ? sourceNodeId : targetNodeId).seal({ id, volumes });
        return sealed;
      case "admit":
        return toFinal;
      case "complete":
        return (stored) => ({ ...stored, phase: VolumeMove_Phase.COMMITTED });
      case "abort":
        return (stored) => aborted(stored, step.reason);
      case "recover": {
        const outcome = await on(targetNodeId).end({ id, volumes, outcome: "aborted", role: "target", movedTo });
        return (stored, tx) => recovered(tx, stored, outcome);
      }
      case "end":
      case "skip end": {
        const { role } = step;
        const outcome = move.phase === VolumeMove_Phase.COMMITTED ? "committed" : "aborted";
        const identities = identitySetOf(move.identities, role, this.#store.view);
        if (step.do === "end") await on(nodeIdOf(move, role)).end({ id, volumes, outcome, role, movedTo, identities });
        return (stored) => ({ ...stored, ...(role === "source" ? { sourceEnded: true } : { targetEnded: true }) });
      }
      case "resume":
        return (stored) => ({ ...stored, startError: step.error, resumedAt: timestampFromMs(this.#clock.now()) });
    }
  }

  /**
   * Resolves the transfers that a node has left open. One that the store does not know is stored first and then ended
   * like any other move, so that a deposed leader cannot end a current one.
   */
  async #findForgotten(nodeId: string): Promise<void> {
    this.#unasked.delete(nodeId);
    if (!isReady(this.#store.view.get("node", nodeId))) return;
    try {
      const node = this.#nodes.transfers(nodeId);
      // The record of a job may be dropped while the node is being asked.
      const before = allMoves(this.#store.view);
      for (const found of validTransfers(await node.unfinished(), this.#store.view)) {
        const { view } = this.#store;
        const move = [...allMoves(view), ...before].find(({ id }) => id === found.id);
        const ending = endingOf(found, nodeId, move, view);
        if (ending === "undecided") this.#askAgain(nodeId, UNDECIDED_POLL_MS);
        if (typeof ending === "object")
          await node.end({ ...found, ...ending }).finally(() => this.#copies.refresh(nodeId));
        if (ending !== "forgotten") continue;
        const { volumes } = await node.survey(found.volumes, { measure: false });
        const isSealed = found.role === "source" && volumes.some(({ state }) => state === "sealed");
        await this.#store.update((tx) => adopt(tx, nodeId, found, isSealed, this.#clock.now()));
      }
    } catch (error) {
      this.#log.debug("failed to list a node's volume transfers; retrying", { node: nodeId, error: messageOf(error) });
      this.#askAgain(nodeId, RETRY_TIMEOUT_MS);
    }
  }

  #askAgain(nodeId: string, ms: number): void {
    this.#unasked.set(nodeId, this.#clock.steady() + ms);
    this.#loop.mark();
  }
}

/** The nodes that must be connected for a step. */
function nodesOf(move: VolumeMove, step: MoveStep): string[] {
  if (step.do === "end") return [nodeIdOf(move, step.role)];
  if (step.do === "recover") return [move.targetNodeId];
  if (!["prepare", "copy", "check and stop", "seal"].includes(step.do)) return [];
  return isMove(move) ? [move.sourceNodeId, move.targetNodeId] : [move.targetNodeId];
}
