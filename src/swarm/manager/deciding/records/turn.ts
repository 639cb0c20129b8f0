/**
 * A slot's part in an update (`SlotRecord.turn`). This module is pure.
 *
 *     state       event                                          next state
 *     any         a task of the new version is created           STARTING
 *     any         the first fetch or check fails                 REJECTED
 *     REJECTED    the failure is counted                         OVER
 *     STARTING    the task runs                                  MONITORED
 *     STARTING    it is stopped, and replaced by the spec's      STARTING
 *     STARTING    it exits, or is stopped without that           OVER
 *     MONITORED   it ends, or outlasts the monitor period        OVER
 */
import { create } from "@bufbuild/protobuf";
import { type SlotTurn, SlotTurn_State, SlotTurnSchema, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { UpdateFailure } from "#proto/docker/swarmkit/types_pb.js";
import type { SlotChange } from "./slot.ts";

const { STARTING, REJECTED, MONITORED, OVER } = SlotTurn_State;

export type TurnChange = Partial<SlotTurn>;

export const turnTransitions = {
  begun: ({ id }: Task, wasBroken: boolean) => ({
    state: STARTING,
    taskId: id,
    wasBroken,
    awaitsImage: false,
    wasDue: false,
  }),
  rejected: (rejection: UpdateFailure, wasBroken: boolean) => ({ state: REJECTED, rejection, wasBroken }),
  passedOn: ({ id }: Task) => ({ taskId: id }),
  running: (endedMs: number) => ({ state: MONITORED, endedMs }),
  over: ({ state, endedMs }: SlotTurn, wall: number) => ({
    state: OVER,
    endedMs: state === MONITORED ? endedMs : wall,
  }),
} satisfies Record<string, (...event: never[]) => TurnChange>;

/** The turn of an earlier update counts as none. */
export const turnDuring = (updateId: bigint, stored: SlotTurn | undefined): SlotTurn =>
  stored?.updateId === updateId ? stored : create(SlotTurnSchema, { updateId });

export const turnChanged =
  (updateId: bigint, change: TurnChange): SlotChange =>
  (record) => ({ ...record, turn: { ...turnDuring(updateId, record.turn), ...change } });
