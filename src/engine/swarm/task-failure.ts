/** Collects the facts about a failed task's container for `failure-reason.ts`. */

import type { ContainerSpec } from "#proto/docker/swarmkit/specs_pb.js";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { orAbort } from "../../base/async.ts";
import type { Logger } from "../../base/log.ts";
import { type Clock, timeLimit } from "../../base/time/clock.ts";
import { TaskFailed } from "../../swarm/types.ts";
import type { ContainerStatus, Containers } from "../types.ts";
import { failureReason, secretTexts, UNHEALTHY } from "./failure-reason.ts";
import { printableLine } from "../../base/quoting.ts";
import { TRACE_SEARCH_LINES } from "../../base/stack-trace.ts";
import { entrypointFault, mayBeExecError } from "./entrypoint-fault.ts";

/** The timeout for reading the last log lines. It is short, because the task is replaced only after its report. */
const READ_TIMEOUT_MS = 500;
/** The timeout for reading the entrypoint. A replacement would fail in the same way, so it can wait longer. */
const ENTRYPOINT_TIMEOUT_MS = 3_000;

export interface FailedTask {
  readonly task: Task;
  readonly spec: ContainerSpec;
  readonly container: ContainerStatus | undefined;
  readonly code: number;
  readonly cause: string;
  /** The health check's result that made the container unhealthy. */
  readonly probe: ContainerStatus["lastProbe"];
  readonly wasStarting?: boolean;
  /** Returns the contents of the task's secrets, for redaction. May throw. */
  readonly secrets: () => Uint8Array[];
}

interface FailureHost {
  readonly containers: Pick<Containers, "logs" | "inspect" | "archiveStat" | "archiveGet">;
  readonly clock: Clock;
  readonly log: Logger;
}

/** Never rejects. If the secrets are unknown, the container's output is left out, because it cannot be redacted. */
export async function taskFailure(host: FailureHost, failed: FailedTask): Promise<TaskFailed> {
  const { task, spec, container, code, cause, probe, wasStarting } = failed;
  const memoryLimit = container?.oomKilled ? (task.spec?.resources?.limits?.memoryBytes ?? 0n) : undefined;
  const exit = { code, cause, memoryLimit };
  try {
    const secrets = secretTexts(failed.secrets(), spec.env);
    const logLines = container && cause !== UNHEALTHY ? await lastLines(host, container.id) : [];
    const fault = container && cause === "" && mayBeExecError(logLines) ? await faultOf(host, container.id) : "";
    return new TaskFailed(
      failureReason({ ...exit, cause: cause || fault, probe, wasStarting, logLines, secrets }),
      code,
    );
  } catch (error) {
    host.log.debug("failed to read the output of a failed task", { error });
    return new TaskFailed(failureReason({ ...exit, secrets: [] }), code);
  }
}

async function faultOf({ containers, clock }: FailureHost, id: string): Promise<string> {
  using limit = timeLimit(clock, ENTRYPOINT_TIMEOUT_MS);
  return printableLine(await orAbort(entrypointFault(containers, id), limit.signal).catch(() => ""));
}

async function lastLines({ containers, clock }: FailureHost, id: string): Promise<string[]> {
  using limit = timeLimit(clock, READ_TIMEOUT_MS);
  const { signal } = limit;
  const read = async () => {
    const { entries } = containers.logs(id, {
      stdout: true,
      stderr: true,
      follow: false,
      tail: TRACE_SEARCH_LINES,
      signal,
    });
    const parts = (await Array.fromAsync(entries)).flat().map(({ line }) => line);
    return Buffer.concat(parts).toString("utf8").split("\n");
  };
  return await orAbort(read(), signal);
}
