/** The data of one service: its stateful slots, its pin, and their moves. */
import { useState } from "preact/hooks";
import type { ServicePinView } from "../../src/diagnostics/inspect/types.ts";
import type { ServiceRow } from "../../src/diagnostics/rows/types.ts";
import type { StatefulSlotList, StatefulSlotView } from "../../src/swarm/volumes/slot-views.ts";
import { apiRequest, useApi } from "../api.ts";
import { usePermission } from "../capabilities.ts";
import { withOldCopies } from "../copies.ts";
import { useNodeStates } from "../node-states.ts";
import { choose, useLocation } from "../router.ts";
import { Action, Opener } from "./action.tsx";
import { Failure } from "./common.tsx";
import { SlotTable, UnlistedCopies } from "./stateful-slots.tsx";
import { MoveDialog, MoveProgress, useVolumeMoves } from "./volume-moves.tsx";

const OLD_COPIES_REFRESH_MS = 30_000;

export function ServiceData({ service }: { readonly service: ServiceRow }) {
  const isAdmin = usePermission("admin");
  const { moves, states, refresh } = useVolumeMoves(
    (move) => move.service === service.name,
    `${service.running}/${service.version}`,
  );
  const nodeStates = useNodeStates();
  const path = `/api/slots?service=${service.id}`;
  const stored = useApi<StatefulSlotList>(path, `${states}/${service.running}/${service.version}/${nodeStates}`);
  const local = stored.value?.slots.flatMap(({ volumes }) => volumes.filter(({ kind }) => kind === "local")) ?? [];
  // This asks every node, so it is repeated rarely, and the table does not wait for it.
  const places = JSON.stringify(local.map(({ node, generation, otherCopies }) => [node, generation, otherCopies]));
  const complete = useApi<StatefulSlotList>(
    local.length > 0 ? `${path}&oldCopies` : "",
    `${states}/${places}/${nodeStates}`,
    OLD_COPIES_REFRESH_MS,
  );
  const slots = withOldCopies(stored.value?.slots ?? [], complete.value?.slots ?? []);
  const [warnings, setWarnings] = useState<readonly string[]>([]);
  const { query } = useLocation();
  if (slots.length === 0) return <Failure text={stored.error} />;

  const nodeToLeave = ({ volumes }: StatefulSlotView) => volumes.find(({ pin }) => pin === "pinned")?.node?.id;
  const moveDialog = (slot: StatefulSlotView, close: () => void) => (
    <MoveDialog subject={{ ...slot, pinned: true }} nodeId={nodeToLeave(slot)} close={close} done={() => refresh()} />
  );
  const moveCell = (slot: StatefulSlotView) => {
    const last = moves.findLast((one) => one.slot === slot.slot);
    // A restore or a release may have taken the slot to another node since.
    const leftOn = last?.state === "moved" ? last.to : last?.from;
    const move = last?.finished && !slot.volumes.some(({ node }) => node?.name === leftOn) ? undefined : last;
    return (
      <>
        {move && <MoveProgress key={move.id} move={move} mayCancel={isAdmin} refresh={refresh} />}
        {isAdmin && nodeToLeave(slot) && (move?.finished ?? true) && (
          <Opener
            label={
              <>
                Move<span class="unseen"> slot {slot.slot}</span> …
              </>
            }
            dialog={(close) => moveDialog(slot, close)}
          />
        )}
      </>
    );
  };
  // A finding links here to move the slot that waits.
  const waiting = query.has("move") && slots.find(({ slot }) => slot === service.dataWait?.slot);
  const pinnedBy = slots[0]?.pinnedBy ?? [];
  const canBePinned =
    !service.mode.startsWith("global") && slots.some(({ volumes }) => volumes.some(({ kind }) => kind !== "network"));
  return (
    <section class="moves">
      <div class="head">
        <h2>Data</h2>
        {isAdmin && (canBePinned || pinnedBy.length > 0) && (
          <PinButton service={service} pinnedBy={pinnedBy} done={setWarnings} />
        )}
      </div>
      <Failure text={stored.error || complete.error} />
      {warnings.map((warning) => (
        <p key={warning} class="warn" role="alert">
          {warning}
        </p>
      ))}
      <SlotTable slots={slots} {...((pinnedBy.length > 0 || moves.length > 0) && { move: moveCell })} />
      <UnlistedCopies nodes={complete.value?.unreachable} />
      {isAdmin && waiting && moveDialog(waiting, () => choose({ move: "" }))}
    </section>
  );
}

interface PinProps {
  readonly service: ServiceRow;
  readonly pinnedBy: StatefulSlotView["pinnedBy"];
  readonly done: (warnings: readonly string[]) => void;
}

function PinButton({ service: { id, name }, pinnedBy, done }: PinProps) {
  const [action, verb] = pinnedBy.length > 0 ? (["unpin", "Unpin"] as const) : (["pin", "Pin"] as const);
  const consequences = {
    pin: "Each slot then starts only on the node that has its data, and waits while that node is down or drained. No task restarts, and no deploy removes this pin.",
    unpin:
      "If a slot's node is down, drained or excluded by a constraint, now or later, the slot starts on another node without its data. No deploy brings the pin back.",
  };
  const run = async () => done((await apiRequest<ServicePinView>(`/api/services/${id}/${action}`, {})).warnings);
  return (
    // The key closes the dialog if another user gets there first, so that it does not turn into its opposite.
    <span key={action} class="push">
      <Opener
        label={`${verb} …`}
        dialog={(close) => (
          <Action
            title={`${verb} ${name}`}
            verb={verb}
            danger={action === "unpin"}
            run={run}
            close={close}
            command={`skein service ${action} ${name}`}
          >
            <p>{consequences[action]}</p>
          </Action>
        )}
      />
    </span>
  );
}
