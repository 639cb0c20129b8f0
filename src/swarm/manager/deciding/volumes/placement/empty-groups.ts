/**
 * A volume that never had files binds no service. If a service joins groups on different nodes, those whose volumes are all
 * empty follow the other. Their pins are marked and their tasks stopped; then their node is asked again, and the pins end.
 */
import { create } from "@bufbuild/protobuf";
import { type Node, type Service, type Task, TaskSchema, type VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { Mount_Type } from "#proto/docker/swarmkit/types_pb.js";
import type { Logger } from "../../../../../base/log.ts";
import type { Clock } from "../../../../../base/time/clock.ts";
import { hasFeature } from "../../../../specs/features.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { ObjectStore, StoreChange } from "../../../../store/store.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { anonymousPaths, isBindPath } from "../../../../volumes/storage.ts";
import { type NodeCallers, searchVolumes } from "../../../../volumes/volume-search.ts";
import { timestampMs } from "../../../common/defaults.ts";
import { ReconcileLoop } from "../../../common/loop.ts";
import { isDesiredRunning, isJob, isLost, isOnNode } from "../../../common/tasks.ts";
import {
  allPins,
  allPinsInForce,
  changePins,
  knowsDatabases,
  pinAfter,
  pinRecordOf,
  placeOfPin,
  placeOfTask,
  sourcesOf,
  stateOfPin,
} from "../../records/volume.ts";
import { evict } from "../evict.ts";
import { memberOf } from "../moves/members.ts";
import { targetRefusals } from "../moves/plan.ts";
import { allMoves, blocksAccess } from "../../records/move.ts";
import { hostDirectories } from "../pins/directories.ts";
import { groupVolumes } from "../pins/groups.ts";
import { modelTask, stays, uncoveredStorage } from "../../records/pinned.ts";
import { pinnedSources } from "../pins/pins.ts";
import { withGroup } from "../pins/release.ts";
import { separatesReplicas } from "../writers/replicas.ts";
import { bindingOf } from "./binding.ts";
import { memoize } from "../../../../../base/collections/memo.ts";

const DEBOUNCE_MS = 500;
const RETRY_MS = 2_000;

/** The pins of a group on its node. */
interface Site {
  readonly node: Node;
  readonly pins: readonly VolumePin[];
}

const usersOf = (site: Site, view: Reader): Task[] =>
  view
    .tasksOfNode(site.node.id)
    .filter((task) => isOnNode(task) && pinnedSources(task).some((it) => sourcesOf(site.pins).includes(it)));

/** Whether the service has several volumes, which are pinned on several nodes. */
function spansNodes(service: Service, view: Reader): boolean {
  const volumes = groupVolumes(modelTask(service), service);
  const homes = volumes.flatMap(({ source }) => pinRecordOf(source, view).pins.map(({ nodeId }) => nodeId));
  return volumes.length > 1 && new Set(homes).size > 1;
}

const vacatingPins = (view: Reader): VolumePin[] => allPins(view).filter((pin) => stateOfPin(pin) === "vacating");

/** For each slot that no node can take, the groups that it joins, oldest first. */
function splitGroups(view: Reader): Site[][] {
  const age = ({ pins }: Site) =>
    Math.min(
      ...pins.map(({ serviceName }) => timestampMs(view.byName("service", serviceName)?.meta?.createdAt) || Infinity),
    );
  return view.all("service").flatMap((service) => {
    if (!spansNodes(service, view)) return [];
    const task = view.tasksOfService(service.id).find(isDesiredRunning);
    const bound = task ? bindingOf({ ...modelTask(service), slot: task.slot }, service, view).bound : [];
    const byNode = Map.groupBy(bound.flat(), ({ nodeId }) => nodeId);
    if (byNode.size < 2 || bound.some((list) => list.some(({ nodeId }) => nodeId !== list[0]?.nodeId))) return [];
    const pins = allPinsInForce(view);
    const sites = [...byNode].flatMap(([nodeId, own]) => {
      const node = view.get("node", nodeId);
      const sources = new Set(withGroup(own, pins, view).map(({ source }) => source));
      const places = new Set(
        pins.flatMap((pin) => (sources.has(pin.source) && !isBindPath(pin.source) ? placeOfPin(pin) : [])),
      );
      const isOfGroup = (pin: VolumePin) =>
        pin.nodeId === nodeId && sources.has(pin.source) && places.has(placeOfPin(pin));
      return node && !isLost(node) ? { node, pins: pins.filter(isOfGroup) } : [];
    });
    return sites.length === byNode.size ? [sites.sort((a, b) => age(a) - age(b) || 0)] : [];
  });
}

/** Whether the task may have written files on its node that no pin covers. */
const hasOtherFiles = (task: Task, service: Service): boolean =>
  anonymousPaths(task).length > 0 ||
  uncoveredStorage(task, service).some(({ source }) => !hostDirectories.test(source));

/** Whether the group's slots would all start on the target, and leave nothing behind. */
function canFollow(site: Site, target: Node, view: Reader): boolean {
  const sources = sourcesOf(site.pins);
  if (sources.some(isBindPath) || allMoves(view).some((move) => blocksAccess(move, sources))) return false;
  // The current copy of a displaced pin's data is elsewhere, and may have files.
  if (site.pins.some((pin) => stateOfPin(pin) === "displaced")) return false;
  const isOnlyHere = (source: string) => pinRecordOf(source, view).pins.every(({ nodeId }) => nodeId === site.node.id);
  const slots = new Map(site.pins.map((pin) => [placeOfPin(pin), pin]));
  const isMember = (task: Task) => {
    const service = view.get("service", task.serviceId);
    if (!service) return true;
    return stays(service) && !isJob(service) && slots.has(placeOfTask(task, view)) && !hasOtherFiles(task, service);
  };
  if (!sources.every(isOnlyHere) || !usersOf(site, view).every(isMember)) return false;
  const members = [...slots.values()].flatMap(({ serviceName, slot }) => {
    const service = view.byName("service", serviceName);
    return service ? memberOf(service, slot, view) : [];
  });
  if (members.some(({ service }) => separatesReplicas(service))) return false;
  return targetRefusals(target, members, sources, new Map(), view).length === 0;
}

const keyOf = (site: Site): string => `${site.node.id} ${sourcesOf(site.pins).sort()}`;

/** Stops the empty groups of the first split that this resolves. `empty` has their keys. */
function vacate(tx: Transaction, empty: ReadonlySet<string>, wall: number): void {
  for (const sites of vacatingPins(tx).length > 0 ? [] : splitGroups(tx)) {
    const follows = (site: Site, home: Site) =>
      site === home || (empty.has(keyOf(site)) && canFollow(site, home.node, tx));
    const home = sites.find((candidate) => sites.every((site) => follows(site, candidate)));
    if (!home) continue;
    const leaving = sites.filter((site) => site !== home);
    changePins(
      tx,
      leaving.flatMap(({ pins }) => pins),
      pinAfter.vacancy,
    );
    const reason = `its volumes are empty, and it joins ${home.pins[0]?.serviceName} on ${home.pins[0]?.hostname}`;
    for (const task of leaving.flatMap((site) => usersOf(site, tx)).filter(isDesiredRunning))
      evict(tx, task, "eviction", wall, reason);
    return;
  }
}

const mountedSources = memoize((service: Service) => new Set(pinnedSources(modelTask(service))));

/** While there are groups to join, any member's spec or pin may allow that. Otherwise only the changed services are read. */
function mayChangeSplits(changes: readonly StoreChange[], hasSplits: boolean, view: Reader): boolean {
  const sources = new Set<string>();
  const serviceIds = new Set<string>();
  for (const { kind, action, object, old } of changes) {
    if ((kind === "node" || kind === "cluster") && allPins(view).length > 1) return true;
    if (kind === "pin") sources.add(object.source);
    else if (kind === "service" && object.spec !== old?.spec) serviceIds.add(object.id);
    else if (kind === "task" && action === "create" && !hasSplits) serviceIds.add(object.serviceId);
  }
  if (hasSplits) return sources.size + serviceIds.size > 0;
  const users = sources.size > 0 ? view.all("service").filter((it) => !mountedSources(it).isDisjointFrom(sources)) : [];
  const changed = [...serviceIds].flatMap((id) => view.get("service", id) ?? []);
  return [...changed, ...users].some((service) => spansNodes(service, view));
}

export function watchEmptyGroups(
  store: ObjectStore,
  clock: Clock,
  log: Logger,
  callers: NodeCallers,
): { close(): void } {
  const { view } = store;
  /** Whether the last pass found groups to join. */
  let hasSplits = false;

  /** Whether the group's volumes never had files; undefined if its node did not answer. */
  async function neverHadFiles(site: Site): Promise<boolean | undefined> {
    const names = sourcesOf(site.pins);
    const mounts = names.flatMap((source) => (isBindPath(source) ? [] : { type: Mount_Type.VOLUME, source }));
    const task = create(TaskSchema, { spec: { runtime: { case: "container", value: { mounts } } } });
    const [answer] = (await searchVolumes([task], [site.node], callers, clock)).answers;
    return answer && names.every((name) => answer.volumes.get(name)?.neverHadFiles);
  }

  async function begin(): Promise<void> {
    const sites = new Map((knowsDatabases(view) ? splitGroups(view).flat() : []).map((site) => [keyOf(site), site]));
    hasSplits = sites.size > 0;
    const empty = new Set<string>();
    for (const [key, site] of sites) {
      const isEmpty = hasFeature(site.node, "database-check") && (await neverHadFiles(site));
      if (isEmpty) empty.add(key);
      if (isEmpty === undefined) loop.markIn(RETRY_MS);
    }
    if (empty.size > 0) await store.update((tx) => vacate(tx, empty, clock.now()));
    if (vacatingPins(view).length > 0) loop.mark();
  }

  async function finish(): Promise<void> {
    loop.markIn(DEBOUNCE_MS);
    for (const [nodeId, pins] of Map.groupBy(vacatingPins(view), (pin) => pin.nodeId)) {
      const node = view.get("node", nodeId);
      const site = node && !isLost(node) ? { node, pins } : undefined;
      const users = site ? usersOf(site, view) : [];
      if (users.length > 0 && !users.some(isDesiredRunning)) continue;
      // Without the node's word, the slots stay.
      const isEmpty = site !== undefined && users.length === 0 && (await neverHadFiles(site)) === true;
      await store.update((tx) => {
        const hasEnded = isEmpty && usersOf(site, tx).length === 0;
        const marked = vacatingPins(tx).filter((pin) => pin.nodeId === nodeId);
        changePins(tx, marked, (pin) => (hasEnded ? undefined : pinAfter.occupancy(pin)));
      });
    }
  }

  const work = () => (vacatingPins(view).length > 0 ? finish() : begin());
  const loop = new ReconcileLoop({ name: "joining empty volumes", clock, log, debounceMs: DEBOUNCE_MS, work });
  loop.watch(store, (changes) => mayChangeSplits(changes, hasSplits, view) && loop.mark());
  if (allPins(view).length > 0) loop.mark();
  return loop;
}
