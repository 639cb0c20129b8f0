/**
 * Follows up on the nodes that did not answer the search before a first pin. If one turns out to have files in the slot's
 * volume, the slot's tasks carry a warning until the operator has chosen or removed that copy. No task is stopped or moved.
 */
import { create } from "@bufbuild/protobuf";
import {
  type LateAnswer,
  LateAnswerSchema,
  type Node,
  type Service,
  type Task,
  type VolumePin,
} from "#proto/docker/swarmkit/objects_pb.js";
import type { Logger } from "../../../../../base/log.ts";
import { shellWord } from "../../../../../base/quoting.ts";
import { shown } from "../../../../../base/text.ts";
import type { Clock } from "../../../../../base/time/clock.ts";
import { hasFeature } from "../../../../specs/features.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { ObjectStore } from "../../../../store/store.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import {
  candidateCopies,
  describeCandidate,
  type NodeCallers,
  searchedVolumes,
  searchVolumes,
  type VolumeSearchResult,
} from "../../../../volumes/volume-search.ts";
import { ReconcileLoop } from "../../../common/loop.ts";
import { nextTaskOf } from "../../plan/tasks/task.ts";
import { isDesiredRunning, isLost } from "../../../common/tasks.ts";
import { changePins, pinsOfName, pinsOn } from "../../records/volume.ts";
import { referenceTo } from "../copies/advice.ts";
import { stays } from "../../records/pinned.ts";
import { setLateCopyWarning } from "../../plan/requests.ts";

const DEBOUNCE_MS = 1_000;
const SEARCH_INTERVAL_MS = 15_000;
/** Bounds a pin's record. */
const MAX_NODES_PER_PIN = 20;

const canAnswer = (node: Node): boolean => hasFeature(node, "start-check");
const isOpen = ({ lateAnswers }: VolumePin): boolean => lateAnswers.length > 0;

/** Notes the nodes that did not answer in the slot's new pins. Those that need an upgrade to answer come last. */
export function noteUnanswered(tx: Transaction, name: string, task: Task, nodes: readonly Node[]): void {
  if (nodes.length === 0) return;
  const sources = searchedVolumes(task).flatMap(({ source, writable }) => (writable ? source : []));
  const ordered = nodes.toSorted((a, b) => Number(canAnswer(b)) - Number(canAnswer(a)));
  const own = pinsOfName(name, tx).filter((pin) => pin.slot === task.slot && sources.includes(pin.source));
  changePins(tx, own, (pin) => {
    const others = ordered.filter(({ id }) => id !== pin.nodeId).slice(0, MAX_NODES_PER_PIN);
    return { ...pin, lateAnswers: others.map(({ id }) => create(LateAnswerSchema, { nodeId: id })) };
  });
}

function pinnedService(pin: VolumePin, view: Reader): Service | undefined {
  const service = view.byName("service", pin.serviceName);
  return service && stays(service) ? service : undefined;
}

/** Returns the pin itself if the answers change nothing. `task` is the one whose volumes were searched for. */
function withAnswers(pin: VolumePin, task: Task, result: VolumeSearchResult, view: Reader): VolumePin {
  const mounts = searchedVolumes(task).filter(({ source }) => source === pin.source);
  const copies = candidateCopies(
    task,
    result,
    pinsOn([pin], view),
    view.all("cluster")[0]?.releasedVolumes ?? [],
    mounts,
  );
  const lateAnswers = pin.lateAnswers.flatMap((late): LateAnswer[] => {
    if (!result.answers.some(({ node }) => node.id === late.nodeId)) return [late];
    const copy = copies.find(({ node }) => node.id === late.nodeId);
    if (!copy) return [];
    return [late.copy ? late : { ...late, copy: describeCandidate(copy) }];
  });
  return pin.lateAnswers.every((late, index) => late === lateAnswers[index]) ? pin : { ...pin, lateAnswers };
}

function lateCopyWarning(task: Task, view: Reader): string {
  const service = view.get("service", task.serviceId);
  if (!service || !stays(service) || !isDesiredRunning(task)) return "";
  const name = nameOf(service);
  const found = pinsOfName(name, view)
    .filter((pin) => pin.slot === task.slot)
    .flatMap((pin) => pin.lateAnswers.filter(({ nodeId, copy }) => copy !== "" && nodeId !== pin.nodeId))
    .filter(({ nodeId }) => view.get("node", nodeId));
  const node = view.get("node", found[0]?.nodeId ?? "");
  if (!node) return "";
  const target = found.every(({ nodeId }) => nodeId === node.id) ? shellWord(referenceTo(node, view)) : "NODE";
  const repin = `'skein service repin --force ${name}.${task.slot} ${target}'`;
  const mode = service.spec?.mode;
  const commands =
    mode?.case === "replicated"
      ? `'docker service scale ${name}=0', then ${repin} once the task has stopped, and 'docker service scale ${name}=${mode.value.replicas}'`
      : `${repin} once the task has ended`;
  return (
    `the slot was pinned without the existing ${shown(found.map(({ copy }) => copy))}, whose node answered too late. ` +
    `To use that copy, run ${commands}; what the slot has written since stays behind. Otherwise remove that volume`
  );
}

export function watchLateAnswers(
  store: ObjectStore,
  clock: Clock,
  log: Logger,
  callers: NodeCallers,
): { close(): void } {
  const { view } = store;
  /** The IDs of the tasks that have a warning. */
  const warned = new Set(view.all("task").flatMap(({ id, lateCopyWarning }) => (lateCopyWarning ? id : [])));
  /** The IDs of the records that have a pin with an unanswered search or a late copy. */
  const openIds = new Set(view.all("pin").flatMap(({ id, pins }) => (pins.some(isOpen) ? id : [])));
  const openPins = (from: Reader) => [...openIds].flatMap((id) => from.get("pin", id)?.pins.filter(isOpen) ?? []);
  let nextSearchAt = -Infinity;

  async function search(): Promise<void> {
    const pins = openPins(view).filter((pin) => pinnedService(pin, view));
    const nodeIds = new Set(pins.flatMap(({ lateAnswers }) => lateAnswers.map(({ nodeId }) => nodeId)));
    const nodes = view.all("node").filter((node) => nodeIds.has(node.id) && !isLost(node) && canAnswer(node));
    if (nodes.length === 0) return;
    const waitMs = nextSearchAt - clock.steady();
    loop.markIn(waitMs > 0 ? Math.ceil(waitMs) : SEARCH_INTERVAL_MS);
    if (waitMs > 0) return;
    nextSearchAt = clock.steady() + SEARCH_INTERVAL_MS;
    const slotName = ({ serviceName, slot }: VolumePin) => `${serviceName}.${slot}`;
    const tasks = new Map<string, Task>();
    for (const pin of pins) {
      const service = pinnedService(pin, view);
      if (service) tasks.set(slotName(pin), nextTaskOf(service, pin.slot));
    }
    const result = await searchVolumes([...tasks.values()], nodes, callers, clock);
    await store.update((tx) =>
      changePins(tx, openPins(tx), (pin) => {
        const task = tasks.get(slotName(pin));
        return task ? withAnswers(pin, task, result, tx) : pin;
      }),
    );
  }

  async function warn(): Promise<void> {
    const ids = new Set(warned);
    for (const pin of openPins(view)) {
      const service = pin.lateAnswers.some(({ copy }) => copy !== "") && pinnedService(pin, view);
      if (service) for (const { id } of view.tasksOfService(service.id)) ids.add(id);
    }
    await store.batch([...ids], (tx, id) => {
      const task = tx.get("task", id);
      if (task) setLateCopyWarning(tx, task, lateCopyWarning(task, tx));
    });
  }

  const work = () => search().then(warn);
  const loop = new ReconcileLoop({ name: "searching for volumes", clock, log, debounceMs: DEBOUNCE_MS, work });
  loop.watch(store, (changes) => {
    for (const { kind, action, object } of changes) {
      if (kind === "pin" && action !== "remove" && object.pins.some(isOpen)) openIds.add(object.id);
      else if (kind === "pin") openIds.delete(object.id);
      if (kind !== "task") continue;
      if (action !== "remove" && object.lateCopyWarning) warned.add(object.id);
      else warned.delete(object.id);
    }
    if (warned.size + openIds.size > 0) loop.mark();
  });
  if (warned.size + openIds.size > 0) loop.mark();
  return loop;
}
