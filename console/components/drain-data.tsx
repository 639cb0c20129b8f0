/** The part of a drain's preview that offers to move the node's data first. */
import { useEffect, useState } from "preact/hooks";
import type { DrainVolumes } from "../../src/swarm/volumes/move-views.ts";
import { useApi } from "../api.ts";
import { usePermission } from "../capabilities.ts";
import { list } from "../format.ts";
import { useNodeNames } from "../node-states.ts";
import { Opener } from "./action.tsx";
import { Command, Failure } from "./common.tsx";
import { MoveDialog, MoveProgress, useVolumeMoves } from "./volume-moves.tsx";
import { shellWord } from "../../src/base/quoting.ts";

interface DrainDataProps {
  readonly node: { readonly id: string; readonly name: string };
  /** The effects of the drain's plan. The data is listed again when they change. */
  readonly effects: readonly string[] | undefined;
  /** Called when a move has changed what the drain would do. */
  readonly replan: () => void;
}

export function DrainData({ node, effects, replan }: DrainDataProps) {
  const isAdmin = usePermission("admin");
  const { reference } = useNodeNames();
  const [started, setStarted] = useState<readonly string[]>([]);
  const { moves, states, refresh } = useVolumeMoves(
    ({ id, from, finished }) => started.includes(id) || (from === node.name && !finished),
    started.length,
  );
  const { value, error } = useApi<DrainVolumes>(`/api/drains/${node.id}/volumes`, [states, effects]);
  // The cleanup runs on each change, but not for the first render.
  useEffect(() => replan, [states]);
  const { slots = [], left = [] } = value ?? {};
  if (slots.length + left.length + moves.length === 0) return <Failure text={error} />;
  const mayMove = isAdmin && moves.every(({ finished }) => finished);
  return (
    <section>
      <h3>Data on {node.name}</h3>
      {slots.length > 0 && (
        <p>
          A drain moves no data. Move {slots.length === 1 ? "this slot with its" : "these slots with their"} volumes
          first.
        </p>
      )}
      <ul class="steps">
        {moves.map((move) => (
          <li key={move.id}>
            <b>
              {move.service}.{move.slot}
            </b>
            <MoveProgress move={move} mayCancel={isAdmin} refresh={refresh} />
          </li>
        ))}
        {slots.map((subject) => {
          const name = `${subject.service}.${subject.slot}`;
          return (
            <li key={name}>
              <b>{name}</b>
              {mayMove && (
                <Opener
                  className="after"
                  label={
                    <>
                      Move<span class="unseen"> {name}</span> …
                    </>
                  }
                  dialog={(close) => (
                    <MoveDialog
                      subject={subject}
                      nodeId={node.id}
                      close={close}
                      done={({ id }) => setStarted([...started, id])}
                    />
                  )}
                />
              )}
            </li>
          );
        })}
        {left.map(({ task, data, reason }) => (
          <li key={`${task} ${reason}`}>
            <b>{task}</b>{" "}
            <span class="warn">
              {list(data)} cannot be moved: {reason}
            </span>
          </li>
        ))}
      </ul>
      {slots.length > 0 && <Command text={`skein node drain --move-volumes ${shellWord(reference(node))}`} />}
    </section>
  );
}
