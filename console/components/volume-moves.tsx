/** The dialog that previews the move of a slot's volumes, and the progress of such moves. */
import { useState } from "preact/hooks";
import type { DrainVolumes, VolumeMovePlan, VolumeMoveView } from "../../src/swarm/volumes/move-views.ts";
import { apiRequest, ONCE, useApi } from "../api.ts";
import { byName, bytes, count, duration, list, reasonIn } from "../format.ts";
import { useStaleNotice } from "../loading.tsx";
import { useNodeNames } from "../node-states.ts";
import { useTopic } from "../subscriptions.ts";
import { Action, CheckField, TextField } from "./action.tsx";
import { Command, Failure, Reason } from "./common.tsx";
import { useMoving } from "./moves.tsx";
import { shellWord } from "../../src/base/quoting.ts";

const seconds = (ms: number) => duration(Math.ceil(ms / 100) * 100);

const descriptions = {
  preparing: "Fetching the image",
  copying: "Copying while the task runs",
  stopping: "Stopping the task",
  final: "Copying the rest and verifying",
  starting: "Starting the task",
  moved: "Moved",
  aborting: "Aborting",
  aborted: "Aborted",
  recovering: "Asking the target whether the move was committed",
} as const;

function detailOf(move: VolumeMoveView): string {
  const { state, pass, expectedDowntimeMs, downtimeMs } = move;
  const total = pass === 1 ? ` of ${bytes(move.totalBytes)}` : "";
  return [
    (state === "copying" || state === "final") &&
      `Pass ${pass}: ${bytes(move.bytes)}${total} at ${bytes(move.bytesPerSecond)}/s.`,
    move.cancellable && expectedDowntimeMs !== undefined && `Expected downtime: ${seconds(expectedDowntimeMs)}.`,
    state === "moved" && !move.startError && `${move.from} keeps the old copy until you delete it.`,
    state === "aborted" && `The data remains on ${move.from}.`,
    downtimeMs !== undefined && `It was down for ${seconds(downtimeMs)}.`,
  ]
    .filter(Boolean)
    .join(" ");
}

/** Polls the moves, quickly while a selected one is under way. `states` changes with their progress. */
export function useVolumeMoves(select: (move: VolumeMoveView) => boolean, when: unknown) {
  const { value, refresh, error, at } = useMoving<{ moves: VolumeMoveView[] }>("/api/volume-moves", when, ({ moves }) =>
    moves.some((move) => select(move) && !move.finished),
  );
  useStaleNotice(0, at === 0 ? error : "");
  const moves = value?.moves.filter(select) ?? [];
  return { moves, states: moves.map(({ id, state }) => `${id} ${state}`).join(), refresh };
}

export function MoveProgress({
  move,
  mayCancel,
  refresh,
}: {
  readonly move: VolumeMoveView;
  readonly mayCancel: boolean;
  readonly refresh: () => void;
}) {
  const [failure, setFailure] = useState("");
  const cancel = () =>
    apiRequest(`/api/volume-moves/${move.id}/cancel`, {}).then(refresh, (error) => setFailure(reasonIn(error)));
  const tone = move.startError ? "bad" : move.error ? "warn" : move.state === "moved" ? "good" : "";
  return (
    <>
      <p role="status">
        <span class={tone}>{descriptions[move.state]}</span>{" "}
        <span class="soft">
          from {move.from} to {move.to}
        </span>
        {move.error && <span class="why warn">{move.error}</span>}
        {move.startError && (
          <span class="why bad">
            A task has not started: <Reason text={move.startError} />
          </span>
        )}
        <span class="why soft">{detailOf(move)}</span>
      </p>
      {mayCancel && move.cancellable && (
        <button type="button" onClick={() => void cancel()}>
          Cancel the move
        </button>
      )}
      <Failure text={failure} />
    </>
  );
}

interface DialogProps {
  readonly subject: DrainVolumes["slots"][number];
  /** The node that it leaves. */
  readonly nodeId: string | undefined;
  readonly close: () => void;
  readonly done: (move: VolumeMoveView) => void;
}

export function MoveDialog({ subject: { service, serviceId, slot }, nodeId, close, done }: DialogProps) {
  const nodes = [...useTopic("nodes").rows.values()].filter(({ id }) => id !== nodeId).sort(byName);
  const { label, reference } = useNodeNames();
  const [chosen, choose] = useState("");
  const [maxDowntime, setMaxDowntime] = useState("");
  const [verifiesFully, setVerifiesFully] = useState(false);
  const [discardNested, setDiscardNested] = useState(false);
  const path = `/api/services/${serviceId}/move`;
  const { value, error } = useApi<VolumeMovePlan>(
    `${path}/plan?${new URLSearchParams({ slot: `${slot}`, node: chosen, discardNested: `${discardNested}` })}`,
    0,
    ONCE,
  );
  // The plan for the previous choice stays until the new one has arrived.
  const plan = chosen === "" || value?.toId === chosen ? value : undefined;
  const flags = `${maxDowntime && ` --max-downtime ${maxDowntime}`}${verifiesFully ? " --verify full" : ""}${discardNested ? " --discard-nested" : ""}`;
  const verify = verifiesFully ? "full" : "quick";
  return (
    <Action
      title={`Move ${service}.${slot} with its volumes`}
      verb="Move"
      close={close}
      command={`skein service move${flags} ${service}.${slot} ${shellWord(plan?.to ? reference({ id: plan.toId, name: plan.to }) : "NODE")}`}
      disabled={!plan || plan.refusals.length > 0}
      run={() =>
        apiRequest<VolumeMoveView>(path, {
          slot,
          node: plan?.toId,
          maxDowntime: maxDowntime.trim(),
          verify,
          discardNested,
        }).then(done)
      }
    >
      <div class="field">
        <label for="move-target">To node</label>
        <select
          id="move-target"
          value={chosen || value?.toId || ""}
          onChange={(event) => choose(event.currentTarget.value)}
        >
          <option value="" disabled>
            a node …
          </option>
          {nodes.map((node) => (
            <option key={node.id} value={node.id}>
              {label(node)}
            </option>
          ))}
        </select>
      </div>
      <TextField label="Longest downtime" hint="5m" value={maxDowntime} set={setMaxDowntime} />
      <CheckField label="Verify by checksums" value={verifiesFully} set={setVerifiesFully} />
      {value?.nestedVolumes && (
        <CheckField
          label={`Start without the data in ${list(value.nestedVolumes.map((one) => one.path))}`}
          value={discardNested}
          set={setDiscardNested}
        />
      )}
      <Failure text={error} />
      <div role="status">{plan ? <Preview plan={plan} /> : !error && <p class="soft">Measuring the volumes …</p>}</div>
    </Action>
  );
}

function Preview({ plan }: { readonly plan: VolumeMovePlan }) {
  const { from, to, freeBytes, refusals, restarts } = plan;
  const free = freeBytes === undefined ? "" : `, which has ${bytes(freeBytes)} free`;
  return (
    <>
      <p class={refusals.length > 0 ? "verdict bad" : "verdict"}>
        {refusals.length > 0 ? "It cannot be moved." : `From ${from} to ${to}${free}.`}
      </p>
      <ul class="steps">
        {refusals.map(({ reason, commands }) => (
          <li key={reason}>
            {reason}
            {commands.map((command) => (
              <Command key={command} text={command} />
            ))}
          </li>
        ))}
        {plan.volumes.map(({ name, bytes: size, files = 0 }) => (
          <li key={name}>
            <b>{name}</b> <span class="soft">{size !== undefined && `${bytes(size)} in ${count(files, "file")}`}</span>
          </li>
        ))}
        {refusals.length === 0 && (
          <li>{restarts.length > 0 ? `Down during the last pass: ${list(restarts)}.` : "No task restarts."}</li>
        )}
        {plan.warnings.map((warning) => (
          <li key={warning} class="warn">
            {warning}
          </li>
        ))}
      </ul>
    </>
  );
}
