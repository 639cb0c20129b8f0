/** The old copies of volumes, and the dialogs that delete one or make it current again. */
import { useEffect, useState } from "preact/hooks";
import type { ListedOldCopies, ListedOldCopy } from "../../src/console-server/types.ts";
import type { VolumeMoveView } from "../../src/swarm/volumes/move-views.ts";
import { apiRequest, useApi } from "../api.ts";
import { usePermission, useSwarmAdmin } from "../capabilities.ts";
import { lastCopyWarning, type VolumeUse } from "../copies.ts";
import { bytes, list } from "../format.ts";
import { nodeAt } from "../router.ts";
import { Action, Opener } from "./action.tsx";
import { Ago, Failure, Table } from "./common.tsx";
import { useMoving } from "./moves.tsx";
import { UnlistedCopies } from "./stateful-slots.tsx";
import { STORAGE_REFRESH_MS } from "./storage.tsx";
import { shellWord } from "../../src/base/quoting.ts";

interface OldCopiesProps {
  readonly uses: ReadonlyMap<string, readonly VolumeUse[]>;
  /** Whether the page's filter selects it. */
  readonly isShown: (volume: string, node: { id: string; name: string }, user: string) => boolean;
  /** Changes when the lists must be fetched again. */
  readonly tick: string;
  readonly refresh: () => void;
}

const shortId = ({ id }: ListedOldCopy) => id.slice(0, 12);

export function OldCopies({ uses, isShown, tick, refresh }: OldCopiesProps) {
  const [mayDelete, mayRestore] = [usePermission("admin"), useSwarmAdmin()];
  const { value, error } = useApi<ListedOldCopies>("/api/old-copies", tick, STORAGE_REFRESH_MS);
  const [restore, setRestore] = useState<VolumeMoveView>();
  const { copies = [], unreachable = [] } = value ?? {};
  const rows = copies.toReversed().flatMap((copy) => {
    const owners = (uses.get(copy.volume) ?? []).filter(({ volume }) =>
      volume.oldCopies.some(({ id }) => id === copy.id),
    );
    const slots = list(owners.map(({ slot }) => slot.name));
    return isShown(copy.volume, { id: copy.nodeId, name: copy.node }, slots) ? { copy, owners, slots } : [];
  });
  if (rows.length + unreachable.length === 0 && !restore) return <Failure text={error} />;
  return (
    <section aria-label="Old copies">
      <h2>Old copies</h2>
      <p class="soft">What a volume contained before a move or a restore. It stays until you delete it.</p>
      <Failure text={error} />
      <UnlistedCopies nodes={unreachable} />
      {restore && <RestoreProgress key={restore.id} begun={restore} changed={refresh} />}
      {rows.length > 0 && (
        <Table
          heads={["Volume", "Node", "Slot", "Replaced", "Size", "ID"]}
          last="Actions"
          rows={rows}
          row={({ copy, owners, slots }) => {
            const { id, volume, node, nodeId, movedTo } = copy;
            const label = (verb: string) => (
              <>
                {verb}
                <span class="unseen">
                  {" "}
                  the old copy {shortId(copy)} of {volume}
                </span>{" "}
                …
              </>
            );
            const volumes = copies.filter((one) => one.id === id && one.nodeId === nodeId).map((one) => one.volume);
            const subject = { copy, owners, volumes };
            return (
              <tr key={`${nodeId} ${id} ${volume}`}>
                <td class="name" title={copy.path}>
                  {volume}
                </td>
                <td>{node ? <a href={nodeAt(nodeId)}>{node}</a> : "this node"}</td>
                <td>{slots}</td>
                <td class="soft">
                  {movedTo && (movedTo === node ? "by a restore, " : `by the copy on ${movedTo}, `)}
                  <Ago at={Date.parse(copy.movedAt) || 0} />
                </td>
                <td class="tight">{bytes(copy.bytes)}</td>
                <td class="mono soft">{shortId(copy)}</td>
                <td class="actions">
                  {mayRestore && (
                    <Opener
                      className="plain"
                      label={label("Restore")}
                      dialog={(close) => <Restore {...subject} close={close} done={setRestore} />}
                    />
                  )}
                  {mayDelete && (
                    <Opener
                      className="plain"
                      label={label("Delete")}
                      dialog={(close) => <Deletion {...subject} close={close} done={refresh} />}
                    />
                  )}
                </td>
              </tr>
            );
          }}
        />
      )}
    </section>
  );
}

interface DialogProps {
  readonly copy: ListedOldCopy;
  /** The slots whose data it may have been. */
  readonly owners: readonly VolumeUse[];
  /** All volumes of its move or restore. They are consistent only with each other, so they are handled together. */
  readonly volumes: readonly string[];
  readonly close: () => void;
}

function Deletion({ copy, owners, volumes, close, done }: DialogProps & { readonly done: () => void }) {
  const warning = lastCopyWarning(owners);
  const run = async () => {
    for (const volume of volumes) {
      await apiRequest(`/api/old-copies/${encodeURIComponent(copy.id)}/${encodeURIComponent(volume)}/remove`, {
        node: copy.nodeId,
      });
    }
    done();
  };
  return (
    <Action
      title={`Delete the old copy of ${list(volumes)} on ${copy.node || "this node"}`}
      verb="Delete"
      danger={true}
      confirm={copy.volume}
      run={run}
      close={close}
      command={`skein old-copy rm ${shellWord(shortId(copy))}`}
    >
      <p>Its files are deleted and cannot be recovered.</p>
      {warning && <p class="warn">{warning}</p>}
    </Action>
  );
}

function Restore({
  copy,
  owners,
  volumes,
  close,
  done,
}: DialogProps & { readonly done: (move: VolumeMoveView) => void }) {
  const [task, setTask] = useState("");
  const isAmbiguous = new Set(owners.map(({ volume }) => volume.node?.id)).size > 1;
  return (
    <Action
      title={`Make the old copy of ${list(volumes)} on ${copy.node} current`}
      verb="Restore"
      danger={true}
      confirm={copy.volume}
      disabled={isAmbiguous && task === ""}
      run={() =>
        apiRequest<VolumeMoveView>(`/api/old-copies/${encodeURIComponent(copy.id)}/restore`, {
          node: copy.nodeId,
          task,
        }).then(done)
      }
      close={close}
      command={`skein old-copy restore ${task && `--slot ${task} `}${shellWord(shortId(copy))}`}
    >
      <p>
        The tasks that use the data stop, and start on {copy.node} without what they have written
        {copy.movedAt ? ` since ${new Date(copy.movedAt).toLocaleString()}` : " since"}. The present data is kept as an
        old copy.
      </p>
      {isAmbiguous && (
        <label class="field">
          <span>Replace the data of</span>
          <select value={task} onChange={(event) => setTask(event.currentTarget.value)}>
            <option value="" disabled>
              a slot …
            </option>
            {owners.map(({ slot }) => (
              <option key={slot.name}>{slot.name}</option>
            ))}
          </select>
        </label>
      )}
    </Action>
  );
}

function RestoreProgress({ begun, changed }: { readonly begun: VolumeMoveView; readonly changed: () => void }) {
  const [isOver, setOver] = useState(false);
  const { value: move = begun, error } = useMoving<VolumeMoveView>(
    isOver ? "" : `/api/volume-moves/${begun.id}`,
    0,
    () => true,
  );
  useEffect(() => {
    setOver(move.finished);
    changed();
  }, [move.state]);
  const copy = `old copy of ${list(move.volumes)} on ${move.to}`;
  if (move.error) return <Failure text={`Failed to restore the ${copy}: ${move.error}`} />;
  return (
    <>
      <p role="status" class={move.finished ? "good" : ""}>
        {move.finished ? `The ${copy} is now current.` : `Restoring the ${copy} …`}
      </p>
      <Failure text={error || (move.startError && `A task has not started: ${move.startError}`)} />
    </>
  );
}
