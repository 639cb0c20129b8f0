/** The progress of a drain or a rebalance, and the dialog that previews a rebalance. */
import { useEffect, useState } from "preact/hooks";
import type { ApplyOutcome, CheckedPlan } from "../../src/console-server/types.ts";
import { apiRequest, ONCE, useApi } from "../api.ts";
import { PLAN_CHANGED } from "../plan.ts";
import { useStaleNotice } from "../loading.tsx";
import { count } from "../format.ts";
import { Action } from "./action.tsx";
import { Failure, Reason, Table } from "./common.tsx";

const MOVING_MS = 1_000;
const IDLE_MS = 10_000;

interface Move {
  readonly task: string;
  readonly from: string;
  readonly to: string;
}

/** The tone of each state of a move. States without one are in progress. */
const tones = {
  waiting: "",
  starting: "",
  stopping: "",
  moved: "good",
  stopped: "soft",
  pending: "warn",
  cancelled: "warn",
  failed: "bad",
} as const;

interface MoveState {
  readonly state: keyof typeof tones;
  readonly detail: string;
}

interface Progress {
  /** A task on a node that is down has failed to stop, and `replacement` has the rest. */
  readonly moves: readonly (Move & MoveState & { readonly replacement?: MoveState })[];
  readonly finished: boolean;
  readonly outcome?: "waiting" | "succeeded" | "failed";
  readonly deadline?: string;
}

const isUnderWay = ({ finished, moves }: Progress): boolean =>
  !finished || moves.some(({ replacement }) => replacement?.state === "starting");

/** Like `useApi`, but quick while something moves. */
export function useMoving<T>(path: string, when: unknown, isMoving: (value: T) => boolean) {
  const [everyMs, setEveryMs] = useState(IDLE_MS);
  const result = useApi<T>(path, when, everyMs);
  const moves = result.value !== undefined && isMoving(result.value);
  useEffect(() => setEveryMs(moves ? MOVING_MS : IDLE_MS), [moves]);
  return result;
}

/** `when` changes with each run, so that the result of the previous one is not shown for it. */
function useProgress(path: string, when: unknown): Progress | undefined {
  const { value, isCurrent, error, at } = useMoving<Progress>(path, when, isUnderWay);
  useStaleNotice(0, at === 0 ? error : "");
  return isCurrent ? value : undefined;
}

export function DrainProgress({ node }: { readonly node: string }) {
  const progress = useProgress(`/api/drains/${node}`, 0);
  return progress ? <Moves title="Drain" progress={progress} /> : null;
}

/** `runs` counts the rebalances that this page started. An earlier one is shown only if it is seen in progress. */
export function RebalanceProgress({ runs }: { readonly runs: number }) {
  const progress = useProgress("/api/rebalance", runs);
  const [wasMoving, setWasMoving] = useState(false);
  useEffect(() => setWasMoving((was) => was || progress?.finished === false), [progress]);
  return progress && (runs > 0 || wasMoving) ? <Moves title="Rebalance" progress={progress} /> : null;
}

function Moves({ title, progress }: { readonly title: string; readonly progress: Progress }) {
  const { finished, outcome, deadline } = progress;
  const moves = progress.moves.map((move) => ({ ...move, ...move.replacement }));
  const isNodeDown = moves.some(({ replacement }) => replacement);
  const result = outcome === "failed" ? "Failed" : finished ? "Finished" : "In progress";
  const states = [...Map.groupBy(moves, ({ state }) => state)].map(
    ([state, { length }]) => `${count(length, "task")} ${state}`,
  );
  return (
    <section class="moves">
      <h2>{title}</h2>
      <p role="status">
        {isNodeDown ? "Not confirmed" : result}: {states.join(", ") || "no task had to move"}.
        {isNodeDown && " The old tasks on a node that is down may still be running."}
        {!finished &&
          deadline &&
          ` Tasks that have not moved by ${new Date(deadline).toLocaleTimeString()} are stopped.`}
      </p>
      {moves.length > 0 && (
        <Table
          heads={["Task", "State", "Nodes"]}
          rows={moves}
          row={({ task, from, to, state, detail }) => (
            <tr key={task}>
              <td class="name">{task}</td>
              <td>
                <span class={tones[state]}>{state}</span>
                {detail && (
                  <span class={`why ${state === "failed" ? "bad" : "warn"}`}>
                    <Reason text={detail} />
                  </span>
                )}
              </td>
              <td class="soft">{to ? `from ${from} to ${to}` : `on ${from}`}</td>
            </tr>
          )}
        />
      )}
    </section>
  );
}

interface RebalancePlan {
  readonly moves: readonly (Move & { readonly interrupts: boolean })[];
  readonly kept: readonly { readonly service: string; readonly reason: string }[];
}

export function Rebalance({ close, done }: { readonly close: () => void; readonly done: () => void }) {
  const { value, error, refresh } = useApi<CheckedPlan<RebalancePlan>>("/api/rebalance/plan", 0, ONCE);
  const run = async () => {
    const { preview } = await apiRequest<ApplyOutcome<RebalancePlan>>("/api/rebalance", { effects: value?.effects });
    if (!preview) return done();
    refresh();
    throw new Error(PLAN_CHANGED);
  };
  const { moves = [], kept = [] } = value ?? {};
  return (
    <Action
      title="Rebalance the tasks"
      verb="Rebalance"
      close={close}
      command="skein rebalance"
      disabled={moves.length === 0}
      run={run}
    >
      <Failure text={error} />
      {value && (
        <p class="verdict" role="status">
          {moves.length === 0
            ? "No move would improve the spread."
            : `${count(moves.length, "task moves", "tasks move")}.`}
        </p>
      )}
      <ul class="steps">
        {moves.map(({ task, from, to, interrupts }) => (
          <li key={task}>
            <b>{task}</b> moves{" "}
            <span class="soft">
              from {from} to {to}
            </span>
            {interrupts && (
              <span class="why warn">The service is down meanwhile: it has one replica, which stops first.</span>
            )}
          </li>
        ))}
        {kept.map(({ service, reason }) => (
          <li key={service}>
            <b>{service}</b> stays <span class="soft">{reason}</span>
          </li>
        ))}
      </ul>
    </Action>
  );
}
