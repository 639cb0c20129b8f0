/** A service's pinned slots, the dialog that previews the move of one, and the progress of its moves. */
import { useEffect, useState } from "preact/hooks";
import type { ServiceRow } from "../../src/diagnostics/rows/types.ts";
import type { PinnedSlotView, VolumeMovePlan, VolumeMoveView } from "../../src/swarm/volumes/move-views.ts";
import { apiRequest, useApi } from "../api.ts";
import { usePermission } from "../capabilities.ts";
import { byName, bytes, count, duration, list, reasonIn } from "../format.ts";
import { nodeAt } from "../router.ts";
import { useTopic } from "../subscriptions.ts";
import { Action, CheckField, Opener, TextField } from "./action.tsx";
import { Command, Failure, Reason, Table } from "./common.tsx";
import { useMoveRefresh } from "./moves.tsx";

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

export function PinnedVolumes({ service }: { readonly service: ServiceRow }) {
  const owns = usePermission("own");
  const { tick, refresh, setMoving } = useMoveRefresh();
  const when = `${tick}/${service.running}/${service.version}`;
  const all = useApi<{ moves: VolumeMoveView[] }>("/api/volume-moves", when).value?.moves ?? [];
  const moves = all.filter((move) => move.service === service.name);
  const states = moves.map(({ state }) => state).join();
  const pins = useApi<{ slots: PinnedSlotView[] }>("/api/pins", `${when}/${states}`).value?.slots ?? [];
  const slots = pins.filter(({ serviceId }) => serviceId === service.id).sort((a, b) => a.slot - b.slot);
  useEffect(() => setMoving(moves.some(({ finished }) => !finished)), [states]);
  if (slots.length === 0) return null;
  return (
    <section class="moves">
      <h2>Pinned data</h2>
      <Table
        heads={["Slot", "Data", "Node", "Move"]}
        rows={slots}
        row={(pinned) => {
          const move = moves.findLast(({ slot }) => slot === pinned.slot);
          return (
            <tr key={`${pinned.slot} ${pinned.nodeId}`}>
              <td class="tight">{pinned.slot}</td>
              <td class="mono">{pinned.sources.join(", ")}</td>
              <td class="tight">
                <a href={nodeAt(pinned.node)}>{pinned.node}</a>
              </td>
              <td>
                {move && <MoveProgress key={move.id} move={move} mayCancel={owns} refresh={refresh} />}
                {owns && (move?.finished ?? true) && (
                  <Opener
                    label={
                      <>
                        Move<span class="unseen"> slot {pinned.slot}</span> …
                      </>
                    }
                    dialog={(close) => <MoveDialog service={service} pinned={pinned} close={close} done={refresh} />}
                  />
                )}
              </td>
            </tr>
          );
        }}
      />
    </section>
  );
}

function MoveProgress({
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
  readonly service: ServiceRow;
  readonly pinned: PinnedSlotView;
  readonly close: () => void;
  readonly done: () => void;
}

function MoveDialog({ service, pinned: { slot, nodeId }, close, done }: DialogProps) {
  const nodes = [...useTopic("nodes").rows.values()].filter(({ id }) => id !== nodeId).sort(byName);
  const [chosen, choose] = useState("");
  const [maxDowntime, setMaxDowntime] = useState("");
  const [verifiesFully, setVerifiesFully] = useState(false);
  const path = `/api/services/${service.id}/move`;
  const { value, error } = useApi<VolumeMovePlan>(
    `${path}/plan?${new URLSearchParams({ slot: `${slot}`, node: chosen })}`,
  );
  // The plan for the previous choice stays until the new one has arrived.
  const plan = chosen === "" || value?.toId === chosen ? value : undefined;
  const flags = `${maxDowntime && ` --max-downtime ${maxDowntime}`}${verifiesFully ? " --verify full" : ""}`;
  const verify = verifiesFully ? "full" : "quick";
  return (
    <Action
      title={`Move ${service.name}.${slot} with its volumes`}
      verb="Move"
      close={close}
      command={`skein service move${flags} ${service.name}.${slot} ${plan?.to || "NODE"}`}
      disabled={!plan || plan.refusals.length > 0}
      run={() => apiRequest(path, { slot, node: plan?.toId, maxDowntime, verify }).then(done)}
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
          {nodes.map(({ id, name }) => (
            <option key={id} value={id}>
              {name}
            </option>
          ))}
        </select>
      </div>
      <TextField label="Longest downtime" hint="5m" value={maxDowntime} set={setMaxDowntime} />
      <CheckField label="Verify by checksums" value={verifiesFully} set={setVerifiesFully} />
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
