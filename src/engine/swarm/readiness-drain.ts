/**
 * Readiness and connection draining for a task. It receives traffic once it is listening and all nodes know about it.
 * It is stopped once no node sends it new connections, and its existing ones have finished or the drain timeout has
 * expired.
 */
import { create } from "@bufbuild/protobuf";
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
import type { Containers } from "../types.ts";
import { isPredefined } from "./network-spec.ts";
import { labelValue } from "../../base/labels/values.ts";

export interface TrafficHost {
  readonly containers: Pick<Containers, "setActivity">;
  readonly network: Pick<
    NetworkController,
    "acknowledged" | "isListening" | "busyConnections" | "mayHaveClients" | "hasSubstitute" | "publishedPorts"
  >;
  readonly clock: Clock;
  readonly log: Logger;
}

/** How long to wait for a task to listen on its published ports before adding it to the load balancers anyway. */
const LISTEN_TIMEOUT_MS = 5_000;
/** The poll interval for sockets and connections. */
const POLL_INTERVAL_MS = 50;
/** The poll interval during a long drain: each poll walks the machine's socket table. */
const DRAIN_POLL_MS = 200;
/**
 * A withdrawn task must be idle for this many consecutive polls before it stops, because packets may still be in
 * flight.
 */
const IDLE_POLLS = 3;
/** Docker signals a task this long after withdrawing it. No client gets less time here, and no outage gets longer. */
const BRIEF_MS = 2_000;

/** Whether the task has a network with service discovery. The default bridge has no DNS. */
export const isNamed = (task: Task): boolean =>
  task.networks.some(({ network }) => network !== undefined && !isPredefined(network));

/** Whether the task can receive connections through its service's load balancer. */
export const isBalanced = (task: Task): boolean =>
  task.serviceId !== "" && task.networks.some(({ network }) => network?.driverState?.name === "overlay");

/** Waits until the container `id` is ready, then announces it. `isRunning` reports whether it is still running. */
export async function admit(
  host: TrafficHost,
  task: Task,
  id: string,
  isRunning: () => boolean,
  signal: AbortSignal,
): Promise<void> {
  await listening(host, task, id, isRunning, signal);
  await host.containers.setActivity(id, "active");
  if (isBalanced(task)) await acknowledged(host, id, signal);
}

/**
 * Withdraws the task from all nodes, then drains its connections while it `isRunning`: for `BRIEF_MS` if it has any
 * client, and up to the drain timeout while connections are busy and other tasks take the new ones. Does nothing for a
 * task that is not load-balanced.
 */
export async function withdraw(
  host: TrafficHost,
  task: Task,
  { id, hostname, graceMs }: { id: string; hostname: string; graceMs: number },
  isRunning: () => boolean,
  signal: AbortSignal,
): Promise<void> {
  if (!isBalanced(task)) return;
  const { containers, network, clock, log } = host;
  try {
    await containers.setActivity(id, "draining");
    const began = clock.steady();
    await acknowledged(host, id, signal);
    const timeoutMs = labelValue(task.serviceAnnotations?.labels, "skein.drain.timeout") ?? Math.max(graceMs, BRIEF_MS);
    const elapsed = () => clock.steady() - began;
    const isBrief = () => elapsed() < BRIEF_MS;
    const mayWait = () => elapsed() < timeoutMs && isRunning() && (isBrief() || network.hasSubstitute(id, hostname));
    for (let quiet = 0; quiet < IDLE_POLLS && mayWait(); ) {
      const pollMs = isBrief() || quiet > 0 ? POLL_INTERVAL_MS : DRAIN_POLL_MS;
      await sleep(clock, Math.min(pollMs, timeoutMs - elapsed()), signal);
      const isInUse = isBrief() ? network.mayHaveClients(id) : network.busyConnections(id) > 0;
      quiet = isInUse ? 0 : quiet + 1;
    }
  } catch (error) {
    if (signal.aborted) throw error;
    if (hasLeft(error)) return;
    log.warn("failed to withdraw a task before stopping it", { task: task.id, error: messageOf(error) });
  }
}

/** Waits until the task listens on its published TCP ports. The wait is bounded, because it may never listen. */
async function listening(
  { clock, network, log }: TrafficHost,
  task: Task,
  id: string,
  isRunning: () => boolean,
  signal: AbortSignal,
): Promise<void> {
  const ports = (task.endpoint?.ports ?? [])
    .filter(({ protocol, targetPort }) => protocol === PortConfig_Protocol.TCP && targetPort > 0)
    .map(({ targetPort }) => targetPort);
  if (ports.length === 0) return;
  const until = clock.steady() + LISTEN_TIMEOUT_MS;
  try {
    while (!network.isListening(id, ports) && clock.steady() < until && isRunning())
      await sleep(clock, POLL_INTERVAL_MS, signal);
  } catch (error) {
    if (signal.aborted) throw error;
    log.warn("failed to check whether a task is listening; announcing it immediately", { error: messageOf(error) });
  }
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
export function hostPorts({ network }: Pick<TrafficHost, "network">, task: Task, id: string): PortConfig[] {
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
