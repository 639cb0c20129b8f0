/**
 * The connections of one task: it gets its first one when it listens and everybody knows of it, and is told to stop when
 * nobody sends it another one and those that it has are done, or have had their time.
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
import { serviceOptions } from "../../swarm/labels.ts";
import type { Containers } from "../types.ts";
import { isPredefined } from "./network-spec.ts";

export interface TrafficHost {
  readonly containers: Pick<Containers, "setActivity">;
  readonly network: Pick<
    NetworkController,
    "acknowledged" | "isListening" | "busyConnections" | "mayHaveClients" | "hasSubstitute" | "publishedPorts"
  >;
  readonly clock: Clock;
  readonly log: Logger;
}

/** Published ports that nobody listens on yet keep a task out of the balancers for so long. */
const LISTEN_MS = 5_000;
/** How often connections are looked at. */
const LOOK_MS = 50;
/** The same during a long drain: each poll walks the machine's socket table. */
const DRAIN_POLL_MS = 200;
/** A withdrawn task whose connections were quiet at so many looks in a row may stop: packets are still on their way. */
const QUIET_LOOKS = 3;
/** Docker signals a task this long after withdrawing it. No client gets less time here, and no outage gets longer. */
const BRIEF_MS = 2_000;

/** True when there is a network on which others can find this task; on the default bridge there are no names. */
export const isNamed = (task: Task): boolean =>
  task.networks.some(({ network }) => network !== undefined && !isPredefined(network));

/** True when others may have connections to this task by way of its service. */
export const isBalanced = (task: Task): boolean =>
  task.serviceId !== "" && task.networks.some(({ network }) => network?.driverState?.name === "overlay");

/** Lets the world in to the running container `id`. `goesOn` tells whether it still runs. */
export async function admit(
  host: TrafficHost,
  task: Task,
  id: string,
  goesOn: () => boolean,
  signal: AbortSignal,
): Promise<void> {
  await listening(host, task, id, goesOn, signal);
  await host.containers.setActivity(id, "active");
  if (isBalanced(task)) await acknowledged(host, id, signal);
}

/**
 * Withdraws the task everywhere, then drains its connections while it `goesOn`: for `BRIEF_MS` if it has any client, and up
 * to the drain timeout while connections are busy and other tasks take the new ones. Does nothing where nobody can have any.
 */
export async function withdraw(
  host: TrafficHost,
  task: Task,
  { id, hostname, graceMs }: { id: string; hostname: string; graceMs: number },
  goesOn: () => boolean,
  signal: AbortSignal,
): Promise<void> {
  if (!isBalanced(task)) return;
  const { containers, network, clock, log } = host;
  try {
    await containers.setActivity(id, "draining");
    const began = clock.steady();
    await acknowledged(host, id, signal);
    const timeoutMs =
      serviceOptions(task.serviceAnnotations?.labels ?? {}).drainTimeoutMs ?? Math.max(graceMs, BRIEF_MS);
    const elapsed = () => clock.steady() - began;
    const isBrief = () => elapsed() < BRIEF_MS;
    const mayWait = () => elapsed() < timeoutMs && goesOn() && (isBrief() || network.hasSubstitute(id, hostname));
    for (let quiet = 0; quiet < QUIET_LOOKS && mayWait(); ) {
      const pollMs = isBrief() || quiet > 0 ? LOOK_MS : DRAIN_POLL_MS;
      await sleep(clock, Math.min(pollMs, timeoutMs - elapsed()), signal);
      const isInUse = isBrief() ? network.mayHaveClients(id) : network.busyConnections(id) > 0;
      quiet = isInUse ? 0 : quiet + 1;
    }
  } catch (error) {
    if (signal.aborted) throw error;
    if (hasLeft(error)) return;
    log.warn("a task could not be withdrawn before its end", { task: task.id, error: messageOf(error) });
  }
}

/** Waits until the published TCP ports are listened on, but not for ever: it is not known whether they ever are. */
async function listening(
  { clock, network, log }: TrafficHost,
  task: Task,
  id: string,
  goesOn: () => boolean,
  signal: AbortSignal,
): Promise<void> {
  const ports = (task.endpoint?.ports ?? [])
    .filter(({ protocol, targetPort }) => protocol === PortConfig_Protocol.TCP && targetPort > 0)
    .map(({ targetPort }) => targetPort);
  if (ports.length === 0) return;
  const until = clock.steady() + LISTEN_MS;
  try {
    while (!network.isListening(id, ports) && clock.steady() < until && goesOn()) await sleep(clock, LOOK_MS, signal);
  } catch (error) {
    if (signal.aborted) throw error;
    log.warn("cannot see whether a task listens: it is announced at once", { error: messageOf(error) });
  }
}

/** Waits until other nodes act on the task's activity. */
async function acknowledged({ network, log }: TrafficHost, id: string, signal: AbortSignal): Promise<void> {
  try {
    const silent = await network.acknowledged(id, signal);
    if (silent.length > 0)
      log.warn("some nodes did not confirm in time that they know of a task's start or end: it goes on without them", {
        nodes: silent,
      });
  } catch (error) {
    if (signal.aborted) throw error;
    if (hasLeft(error)) return;
    log.warn("other nodes could not be asked whether they know of a task's start or end", { error: messageOf(error) });
  }
}

/** Host-mode ports that are really bound. */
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

/** The task has ended by itself, and left its networks. */
const hasLeft = (error: unknown): boolean => error instanceof SkeinError && error.code === "notFound";
