/**
 * Readiness and connection draining for a task. It receives traffic once it is listening and all nodes know about it.
 * It is stopped once no node sends it new connections, and its existing ones have finished or the drain timeout has
 * expired.
 */
import { create } from "@bufbuild/protobuf";
import { timestampMs } from "@bufbuild/protobuf/wkt";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type PortConfig,
  PortConfig_Protocol,
  PortConfig_PublishMode,
  PortConfigSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { messageOf, SkeinError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { NetworkController } from "../../network/types.ts";
import { isComposeTask } from "../../swarm/specs/compose-services.ts";
import { servedPorts } from "../../swarm/specs/served-ports.ts";
import { isStateful } from "../../swarm/volumes/storage.ts";
import type { Containers } from "../types.ts";
import { isPredefined } from "./network-spec.ts";
import { labelValue } from "../../base/labels/values.ts";

export interface TrafficHost {
  readonly containers: Pick<Containers, "setActivity">;
  readonly network: Pick<
    NetworkController,
    | "acknowledged"
    | "closedPorts"
    | "busyConnections"
    | "hasListener"
    | "hasPeers"
    | "sharesSlot"
    | "hasSubstitute"
    | "publishedPorts"
  >;
  readonly clock: Clock;
  readonly log: Logger;
}

/** How long to wait for a task to listen on its published ports before adding it to the load balancers anyway. */
const LISTEN_TIMEOUT_MS = 5_000;
/** How long a task may take to listen on the ports on which its predecessor serves. */
const SUCCESSOR_TIMEOUT_MS = 300_000;
const MAX_SHOWN_PORTS = 5;
/** The poll interval for sockets and connections. */
const POLL_INTERVAL_MS = 50;
/** The poll interval during a long drain or start: each poll walks the machine's socket table. */
const SLOW_POLL_MS = 200;
/**
 * A withdrawn task must be idle for this many consecutive polls before it stops, because packets may still be in
 * flight.
 */
const IDLE_POLLS = 3;
/** Docker signals a task this long after withdrawing it. Clients that have cached its address rely on that. */
const BRIEF_MS = 2_000;
/**
 * The default drain limit for a stateless task that has connections to its peers. It is a compromise: a web server
 * benefits from a long drain, but clients cannot reach a cluster's leader while it drains.
 */
const CLUSTER_MS = 10_000;

/** Whether the task has a network with service discovery. The default bridge has no DNS. */
export const hasServiceDiscovery = (task: Task): boolean =>
  task.networks.some(({ network }) => network !== undefined && !isPredefined(network));

/** Whether the task can receive connections through its service's load balancer. */
export const isBalanced = (task: Task): boolean =>
  task.serviceId !== "" && task.networks.some(({ network }) => network?.driverState?.name === "overlay");

/** Adds the task to DNS and the load balancers. A stateful task supersedes the earlier tasks of its slot. */
export function announce({ containers }: TrafficHost, task: Task, id: string): Promise<void> {
  const createdAt = isStateful(task) ? task.meta?.createdAt : undefined;
  // Docker's managers do not send the update order, so an undefined `startFirst` must not count as stop-first.
  const generation = createdAt && { createdAt: timestampMs(createdAt), isFinal: task.startFirst === false };
  return containers.setActivity(id, "active", generation);
}

/**
 * Gives a Compose project's task its names before it is healthy, as Compose does. The members of a cluster may be healthy
 * only once they have found each other. Stack files are written for Docker's rule, so their tasks get none.
 */
export async function announceStarting({ containers, log }: TrafficHost, task: Task, id: string): Promise<void> {
  if (!isComposeTask(task) || !hasServiceDiscovery(task)) return;
  try {
    await containers.setActivity(id, "starting");
  } catch (error) {
    if (hasLeft(error)) return;
    log.warn("failed to announce a starting task; its names resolve only once it is healthy", {
      task: task.id,
      error: messageOf(error),
    });
  }
}

/** Waits until the container `id` is ready, then announces it. `isRunning` reports whether it is still running. */
export async function announceWhenReady(
  host: TrafficHost,
  task: Task,
  id: string,
  isRunning: () => boolean,
  signal: AbortSignal,
): Promise<void> {
  await listening(host, task, id, isRunning, signal);
  await announce(host, task, id);
  if (isBalanced(task)) await acknowledged(host, id, signal);
}

interface StoppingContainer {
  readonly id: string;
  readonly hostname: string;
  readonly graceMs: number;
  readonly isRunning: () => boolean;
  readonly isUnhealthy: () => boolean;
}

/**
 * Withdraws the task from all nodes, then drains it if it listens. Does nothing for a task without service discovery.
 */
export async function withdraw(
  host: TrafficHost,
  task: Task,
  container: StoppingContainer,
  signal: AbortSignal,
): Promise<void> {
  if (!hasServiceDiscovery(task)) return;
  const { containers, network, clock, log } = host;
  const { id } = container;
  try {
    await containers.setActivity(id, "draining");
    const began = clock.steady();
    if (isBalanced(task)) await acknowledged(host, id, signal);
    const publishesSctp = task.endpoint?.ports.some(({ protocol }) => protocol === PortConfig_Protocol.SCTP);
    if (publishesSctp || network.hasListener(id)) await drain(host, task, container, began, signal);
  } catch (error) {
    if (signal.aborted) throw error;
    if (hasLeft(error)) return;
    log.warn("failed to withdraw a task before stopping it", { task: task.id, error: messageOf(error) });
  }
}

/** Waits for clients' cached addresses to expire and for busy connections to end, within the task's limit. */
async function drain(
  { network, clock }: TrafficHost,
  task: Task,
  { id, hostname, graceMs, isRunning, isUnhealthy }: StoppingContainer,
  began: number,
  signal: AbortSignal,
): Promise<void> {
  const elapsed = () => clock.steady() - began;
  const labelledMs = labelValue(task.serviceAnnotations?.labels, "skein.drain.timeout");
  const briefMs = Math.min(BRIEF_MS, labelledMs ?? BRIEF_MS);
  const hasState = isStateful(task);
  // Other nodes resolved the task's names until they acknowledged, so clients' caches expire counting from now.
  const cachedMs = elapsed() + BRIEF_MS;
  let hasPeers = false;

  /** The drain timeout. By default it is brief unless another task can serve the clients meanwhile. */
  function limitMs(): number {
    if (isUnhealthy() || (hasState && network.sharesSlot(id))) return briefMs;
    if (labelledMs !== undefined) return labelledMs;
    if (!isBalanced(task) || !network.hasSubstitute(id, hostname)) return briefMs;
    hasPeers ||= network.hasPeers(id);
    if (!hasPeers) return graceMs;
    return hasState ? briefMs : Math.min(CLUSTER_MS, graceMs);
  }

  while (elapsed() < briefMs && isRunning()) await sleep(clock, Math.min(SLOW_POLL_MS, briefMs - elapsed()), signal);
  for (let quiet = 0; isRunning();) {
    const leftMs = limitMs() - elapsed();
    if (leftMs <= 0) return;
    quiet = elapsed() < cachedMs || network.busyConnections(id) > 0 ? 0 : quiet + 1;
    if (quiet === IDLE_POLLS) return;
    await sleep(clock, Math.min(quiet > 0 ? POLL_INTERVAL_MS : SLOW_POLL_MS, leftMs), signal);
  }
}

/** Waits until the task listens on its published TCP ports and those of its domains, but not for ever. */
async function listening(
  host: TrafficHost,
  task: Task,
  id: string,
  isRunning: () => boolean,
  signal: AbortSignal,
): Promise<void> {
  const ports = servedPorts(task);
  const until = host.clock.steady() + LISTEN_TIMEOUT_MS;
  while (closedPortsOf(host, id, ports).length > 0 && host.clock.steady() < until && isRunning())
    await sleep(host.clock, POLL_INTERVAL_MS, signal);
}

/** If the check fails, the ports count as open, so that it holds up no task. */
export function closedPortsOf({ network, log }: TrafficHost, id: string, ports: readonly number[]): number[] {
  try {
    return ports.length > 0 ? network.closedPorts(id, ports) : [];
  } catch (error) {
    log.warn("failed to check whether a task is listening; assuming that it is", { error: messageOf(error) });
    return [];
  }
}

interface StartingContainer {
  readonly id: string;
  readonly isRunning: () => boolean;
  /** The ports on which the predecessor serves. */
  readonly awaitedPorts: () => readonly number[];
  readonly report: (wait: string) => void;
}

/** Waits until the container listens where its predecessor does, or has exited. Returns why it has failed, if it has. */
export async function awaitPredecessorPorts(
  host: TrafficHost,
  task: Task,
  { id, isRunning, awaitedPorts, report }: StartingContainer,
  signal: AbortSignal,
): Promise<string | undefined> {
  const began = host.clock.steady();
  for (let isAnnounced = false; isRunning(); isAnnounced = true) {
    const closed = closedPortsOf(host, id, awaitedPorts());
    if (closed.length === 0) break;
    const shown = `${closed.slice(0, MAX_SHOWN_PORTS).join(", ")}${closed.length > MAX_SHOWN_PORTS ? ", …" : ""}`;
    const ports = `${closed.length > 1 ? "ports" : "port"} ${shown}`;
    const waitedMs = host.clock.steady() - began;
    if (waitedMs >= SUCCESSOR_TIMEOUT_MS)
      return (
        `it did not listen on ${ports} within five minutes, as the task that it replaces does; ` +
        "it must listen on more than loopback, and needs the order stop-first if it waits for that task"
      );
    if (!isAnnounced) await announceStarting(host, task, id);
    const isSlow = waitedMs >= LISTEN_TIMEOUT_MS;
    if (isSlow) report(`waiting until it listens on ${ports}, as the task that it replaces does`);
    await sleep(host.clock, isSlow ? SLOW_POLL_MS : POLL_INTERVAL_MS, signal);
  }
  return undefined;
}

/** Waits until the other nodes have applied the task's new activity. */
async function acknowledged({ network, log }: TrafficHost, id: string, signal: AbortSignal): Promise<void> {
  try {
    const unresponsive = await network.acknowledged(id, signal);
    if (unresponsive.length > 0)
      log.warn("some nodes did not confirm a task's start or stop in time; continuing without them", {
        nodes: unresponsive,
      });
  } catch (error) {
    if (signal.aborted) throw error;
    if (hasLeft(error)) return;
    log.warn("failed to request confirmation of a task's start or stop from other nodes", { error: messageOf(error) });
  }
}

/** The host-mode ports that are actually bound. */
export function boundHostPorts({ network }: Pick<TrafficHost, "network">, task: Task, id: string): PortConfig[] {
  if (!task.endpoint?.ports.some(({ publishMode }) => publishMode === PortConfig_PublishMode.HOST)) return [];
  const protocols = { tcp: PortConfig_Protocol.TCP, udp: PortConfig_Protocol.UDP, sctp: PortConfig_Protocol.SCTP };
  const seen = new Map<string, PortConfig>();
  for (const { protocol, containerPort, hostPort } of network.publishedPorts(id)) {
    seen.set(
      `${protocol}/${containerPort}/${hostPort}`,
      create(PortConfigSchema, {
        protocol: protocols[protocol],
        targetPort: containerPort,
        publishedPort: hostPort,
        publishMode: PortConfig_PublishMode.HOST,
      }),
    );
  }
  return [...seen.values()];
}

/** Whether the error means that the task has already exited and left its networks. */
const hasLeft = (error: unknown): boolean => error instanceof SkeinError && error.code === "notFound";
