/** SwarmKit's defaults, and converters for protobuf durations and timestamps. */
import type { Duration, Timestamp } from "@bufbuild/protobuf/wkt";

/** Milliseconds of a duration; `fallback` when there is none. */
export function durationMs(duration: Duration | undefined, fallback: number): number {
  return duration ? Number(duration.seconds) * 1000 + duration.nanos / 1e6 : fallback;
}

/** Milliseconds since the epoch; 0 when there is none. */
export function timestampMs(timestamp: Timestamp | undefined): number {
  return timestamp ? Number(timestamp.seconds) * 1000 + timestamp.nanos / 1e6 : 0;
}

export const RESTART_DELAY_MS = 5_000;
export const UPDATE_MONITOR_MS = 5_000;
/** A moved task that still exits after this long is not just waiting for another service to move. */
export const MOVE_RECOVERY_MS = 30_000;
export const TASK_HISTORY = 5;
export const HEARTBEAT_PERIOD_MS = 5_000;

/** How long a node that has reconnected gets to report its tasks. It is READY before it has done so. */
export const TASK_REPORT_MS = 5_000;

/** The label of networks that every node has. */
export const PREDEFINED_LABEL = "com.docker.swarm.predefined";
