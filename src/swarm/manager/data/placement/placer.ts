/**
 * Places tasks with regard to their data: pins (`pins.ts`), other services that write to the same storage
 * (`writers.ts`), volumes that nodes already have, and volume moves in progress. This module is pure.
 */
import { create } from "@bufbuild/protobuf";
import {
  DataLocationSchema,
  type Node,
  type Service,
  type Task,
  type VolumePin,
} from "#proto/docker/swarmkit/objects_pb.js";
import { KnownCopies } from "../../../volumes/copies.ts";
import { storageName } from "../../../volumes/storage.ts";
import type { Reader } from "../../../store/memory.ts";
import { isAccessTask } from "../../../volumes/access.ts";
import { isDrained, isInvalid, isLost } from "../../tasks.ts";
import { adviceFor } from "../copies/advice.ts";
import { awaitedNode } from "../copies/awaited.ts";
import { isHeldPin } from "../moves/access-site.ts";
import { withFirstRestorePins } from "../moves/first-restore.ts";
import { holdsAgainst, type VolumeHold, volumeHolds } from "../moves/holds.ts";
import { heldText, placeAccessJob } from "./access-placement.ts";
import { placeWithData } from "./predecessor.ts";
import { placeAvoidingPressure } from "../../scheduler/disk-pressure.ts";
import type { NodeInfo } from "../../scheduler/nodes.ts";
import { type Placed, placeTasks } from "../../scheduler/place.ts";
import { nodeNameOf } from "../../../status/names.ts";
import { dataNodeOf, placingMove } from "../moves/unpinned.ts";
import { constraintsOf, meets } from "../../scheduler/constraints.ts";
import { chooseFirstPin, type FirstPinChoice, needsVolumeSearch } from "./first-pin.ts";
import type { VolumeSearches } from "./volume-searches.ts";
import { hasEverStarted, twinWaits, writerInputs } from "../writers/writers.ts";
import { serviceName, stays, storedPins, boundBy, allows, withPins, withinLimit, PINS_FULL } from "../pins/pins.ts";

/** The pins that a job with `skein.volume.access` follows, including those that a first restore adds. */
export const pinsForJob = (job: Task, pins: readonly VolumePin[], view: Reader): readonly VolumePin[] =>
  withinLimit(withFirstRestorePins(job, pins, view, stays), view) ?? pins;

export interface PinnedPlacement extends Placed {
  /** The note and the warning to show with the task that was placed. */
  readonly remarks?: Pick<FirstPinChoice, "note" | "warning" | "unanswered">;
  /** Whether the task waits for another service or for a copy of its volume, rather than only for a suitable node. */
  readonly awaitsData?: boolean;
}

const awaitingData = (task: Task, explanation: string): PinnedPlacement => ({
  placements: [],
  unplaced: [task],
  explanation,
  awaitsData: true,
});

/** Schedules tasks. Those of pinned services are scheduled one at a time, so that each sees the earlier pins. */
export class PinnedPlacer {
  readonly #view: Reader;
  readonly #holds: readonly VolumeHold[];
  #pins: readonly VolumePin[];
  readonly #awaited: Node | undefined;
  #known: KnownCopies | undefined;
  readonly #searches: VolumeSearches | undefined;

  /** Without `searches`, as in a preview, a first pin disregards the volumes that nodes already have. */
  constructor(view: Reader, pins = storedPins(view), searches?: VolumeSearches) {
    this.#searches = searches;
    this.#view = view;
    this.#awaited = pins.length > 0 ? awaitedNode(view) : undefined;
    this.#holds = volumeHolds(view.all("cluster")[0]);
    this.#pins = pins;
  }

  /** Like `placeTasks`. `service` is the tasks' service. */
  placeAll(
    tasks: readonly Task[],
    all: NodeInfo[],
    now: number,
    service = this.#view.get("service", tasks[0]?.serviceId ?? ""),
  ): PinnedPlacement[] {
    if (this.#awaited && (tasks.some(isAccessTask) || (service && stays(service)))) {
      const explanation = `waiting for node ${nodeNameOf(this.#awaited)} to report its volumes to the restored managers`;
      return [{ placements: [], unplaced: [...tasks], explanation }];
    }
    if (tasks.some(isAccessTask)) return tasks.map((task) => this.#placeAccessJob(task, all, now));
    if (service && stays(service)) {
      // The lowest slots get the existing volumes, and must take them before the others spread.
      const bySlot = tasks.toSorted((a, b) => Number(a.slot - b.slot));
      return bySlot.map((task) => this.#placePinned(service, task, all, now));
    }
    const isHeld = tasks.some((task) => holdsAgainst(this.#holds, task).length > 0 || placingMove(task, this.#view));
    if (!isHeld) return [this.#placeByPreference(tasks, all, now, all)];
    return tasks.map((task) => this.#placeAfterMove(task, all, now));
  }

  #placeAccessJob(task: Task, all: NodeInfo[], now: number): Placed {
    return placeAccessJob(task, pinsForJob(task, this.#pins, this.#view), all, now, this.#view);
  }

  /**
   * Places a slot that a volume move has stopped. It waits for its data's node, unless that is drained, removed or
   * excluded.
   */
  #placeAfterMove(pending: Task, all: NodeInfo[], now: number): Placed {
    const move = placingMove(pending, this.#view);
    if (!move) return this.#placeUnpinned(pending, all, now);
    const nodeId = dataNodeOf(move);
    const moved = { nodeId, sources: move.volumes, writerCreatedAt: pending.meta?.createdAt };
    const task = { ...pending, dataLocation: create(DataLocationSchema, moved) };
    const home = all.find(({ node }) => node.id === nodeId);
    if (!home || isDrained(home.node) || !meets(home.node, constraintsOf(task.spec) ?? [])) {
      return this.#placeUnpinned(task, all, now);
    }
    const hold = holdsAgainst(this.#holds, task).find((candidate) => candidate.nodeId === nodeId);
    if (hold) return { placements: [], unplaced: [task], explanation: hold.reason };
    const placed = this.#placeByPreference([task], all, now, [home]);
    const waiting = `waiting for node ${nodeNameOf(home.node)}, which has volume ${move.volumes.join(", ")}`;
    const { explanation, cause = explanation } = placed;
    return { ...placed, explanation: `${waiting}: ${explanation}`, cause: `${waiting}: ${cause}` };
  }

  /** Avoids the nodes on which the task's volume is on hold. If its data is on such a node, the task waits instead. */
  #placeUnpinned(task: Task, all: NodeInfo[], now: number): Placed {
    const holds = holdsAgainst(this.#holds, task).filter(({ nodeId }) => !isLost(this.#view.get("node", nodeId)));
    const free = all.filter(({ node }) => !holds.some(({ nodeId }) => nodeId === node.id));
    const home = holds.find(({ nodeId }) => nodeId === task.dataLocation?.nodeId);
    const placed = this.#placeByPreference([task], all, now, home ? [] : free);
    const hold = home ?? holds[0];
    return hold ? { ...placed, explanation: hold.reason, cause: hold.reason } : placed;
  }

  #placeByPreference(tasks: readonly Task[], all: NodeInfo[], now: number, allowed: NodeInfo[]): Placed {
    const onPreferredNode = (task: Task) => {
      const info = task.preferredNodeId !== "" && allowed.find(({ node }) => node.id === task.preferredNodeId);
      return info ? placeTasks([task], all, now, [info]).placements : [];
    };
    const first = tasks.flatMap((task) => placeWithData(task, all, now, this.#view, allowed) ?? onPreferredNode(task));
    const placed = new Set(first.map(({ task }) => task));
    const others = tasks.filter((task) => !placed.has(task));
    const rest = placeAvoidingPressure(others, all, now, this.#view, allowed);
    return { ...rest, placements: [...first, ...rest.placements] };
  }

  #placePinned(service: Service, task: Task, all: NodeInfo[], now: number): PinnedPlacement {
    const swarm = writerInputs(this.#view, this.#pins);
    const waits = twinWaits(task, service, swarm);
    const [reason] = waits.values();
    if (reason === undefined) return this.#placeWithCopy(service, task, all, now, all);
    // A new service probably replaces its twin, and would lack the data on another node.
    if (!hasEverStarted(service, swarm)) return awaitingData(task, reason);
    const free = all.filter(({ node }) => !waits.has(node.id));
    const isHomeTaken = waits.has(task.dataLocation?.nodeId ?? "");
    const placed = isHomeTaken ? undefined : this.#placeWithCopy(service, task, all, now, free);
    return placed && (placed.unplaced.length === 0 || placed.awaitsData) ? placed : awaitingData(task, reason);
  }

  /** Before a slot's first pin, this looks for an existing copy of its volume. */
  #placeWithCopy(service: Service, task: Task, all: NodeInfo[], now: number, among: NodeInfo[]): PinnedPlacement {
    const wait = (explanation: string) => awaitingData(task, explanation);
    if (!this.#searches || !needsVolumeSearch(task, serviceName(service), this.#pins)) {
      return this.#place(service, task, all, now, among);
    }
    const result = this.#searches.resultFor(task);
    if (!result) {
      // During a search of the usual length, the task keeps its status.
      const reason = this.#searches.waitOf(task);
      return reason ? wait(reason) : { placements: [], unplaced: [], explanation: "" };
    }
    const choice = chooseFirstPin(task, service, result, this.#pins, this.#view);
    if (choice.wait) return wait(choice.wait);
    const { copy } = choice;
    const placed = this.#place(
      service,
      task,
      all,
      now,
      among.filter(({ node }) => !copy || node.id === copy.node.id),
    );
    if (!copy || placed.placements.length > 0) return { ...placed, remarks: choice };
    const volumes = copy.volumes.map(({ name }) => storageName(name)).join(" and ");
    return wait(
      `waiting for node ${nodeNameOf(copy.node)}, which has ${volumes}: ${placed.cause ?? placed.explanation}. ` +
        `To start without that data, run 'skein service repin --force ${serviceName(service)}.${task.slot} NODE'`,
    );
  }

  #place(service: Service, task: Task, all: NodeInfo[], now: number, among: NodeInfo[]): Placed {
    const name = serviceName(service);
    const refuse = (explanation: string): Placed => ({ placements: [], unplaced: [task], explanation });
    const bound = boundBy(this.#pins, name, task);
    const pinned = among.filter(({ node }) => allows(bound, node));
    const holds = holdsAgainst(this.#holds, task);
    const holdOn = ({ node }: NodeInfo) => holds.find(({ nodeId }) => nodeId === node.id);
    const allowed = pinned.filter((info) => !holdOn(info));
    const hold = pinned
      .filter(({ node }) => !isLost(node))
      .map(holdOn)
      .find(Boolean);
    const placed = this.#placeByPreference([task], all, now, allowed);
    const info = allowed.find(({ node }) => node.id === placed.placements[0]?.nodeId);
    if (!info && hold) return refuse(hold.reason);
    if (!info && bound.length === 0) return placed;
    if (!info) {
      const { explanation, cause = explanation } = placed;
      return { ...refuse(this.#explain(bound, allowed, explanation)), cause: this.#explain(bound, allowed, cause) };
    }
    const pins = withinLimit(withPins(this.#pins, name, task, info.node), this.#view);
    if (!pins) {
      info.remove(task.id);
      return refuse(PINS_FULL);
    }
    this.#pins = pins;
    return placed;
  }

  #explain(bound: readonly VolumePin[][], allowed: readonly NodeInfo[], explanation: string): string {
    const held = new Set(
      bound
        .flat()
        .filter(isHeldPin)
        .map(({ source }) => storageName(source)),
    );
    if (held.size > 0) return heldText([...held].join(" and "));
    this.#known ??= new KnownCopies(this.#view.all("node"), this.#pins);
    const known = this.#known;
    const displaced = bound.flat().find((pin) => pin.displaced);
    if (displaced) {
      const copy = `the current copy of volume ${displaced.source}, which is not on ${displaced.hostname}`;
      return `waiting for ${copy}: ${adviceFor(displaced, known, this.#view)}`;
    }
    const byNode = Map.groupBy(bound.flat(), ({ nodeId }) => nodeId);
    const places = [...byNode].map(([nodeId, pins]) => {
      const node = this.#view.get("node", nodeId);
      const name = node?.description?.hostname || pins[0]?.hostname || nodeId;
      const sources = [...new Set(pins.map(({ source }) => storageName(source)))].join(" and ");
      return `${node ? "" : "removed "}node ${name}, which has ${sources}`;
    });
    const waiting = `waiting for ${places.join(", and ")}`;
    const [advice] = bound.flat().flatMap((pin) => adviceFor(pin, known, this.#view) ?? []);
    if (advice) return `${waiting}; ${advice}`;
    if (allowed.some(({ node }) => !isInvalid(node))) return `${waiting}: ${explanation}`;
    return allowed.length === 0 && byNode.size > 1 ? `${waiting}: no node has them all` : waiting;
  }
}
