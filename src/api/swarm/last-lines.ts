/** The end of a task's log for the report of a failed release, which CI systems keep. */
import { stripVTControlCharacters } from "node:util";
import { create } from "@bufbuild/protobuf";
import { LogStream, LogSubscriptionOptionsSchema } from "#proto/docker/swarmkit/logbroker_pb.js";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { messageOf, notFound } from "../../base/errors.ts";
import { TRACE_SEARCH_LINES, tailWithError } from "../../base/stack-trace.ts";
import { secretTexts, withoutSecrets } from "../../engine/swarm/failure-reason.ts";
import { containerOf } from "../../swarm/specs/image-pin.ts";
import type { ControlApi } from "../../swarm/types.ts";

const LOG_LINES = 20;
/** The task's node may be down. */
const LOG_TIMEOUT_MS = 10_000;

export interface LastLines {
  readonly lastLines: readonly string[];
  /** Why the lines may be incomplete. */
  readonly logError?: string;
}

/** Redacts as a task's error is redacted. A client cannot do that, because it cannot read secrets. */
export async function lastLinesOf(control: Pick<ControlApi, "logs" | "secret">, task: Task): Promise<LastLines> {
  const { secrets: references = [], env = [] } = containerOf(task.spec) ?? {};
  const contents = references.map(({ secretId, secretName }) => {
    const data = control.secret(secretId)?.spec?.data;
    if (!data) throw notFound(`the secret ${secretName} has been removed, so the log cannot be redacted`);
    return data;
  });
  const secrets = secretTexts(contents, env);
  const options = create(LogSubscriptionOptionsSchema, {
    streams: [LogStream.STDOUT, LogStream.STDERR],
    tail: BigInt(-TRACE_SEARCH_LINES - 1),
  });
  const selector = { serviceIds: [], nodeIds: [], taskIds: [task.id] };
  const parts: Uint8Array[] = [];
  let logError: string | undefined;
  try {
    for await (const messages of control.logs(selector, options, AbortSignal.timeout(LOG_TIMEOUT_MS)))
      parts.push(...messages.map(({ data }) => data));
  } catch (error) {
    logError = messageOf(error);
  }
  const lines = Buffer.concat(parts).toString("utf8").split(/\r?\n/);
  if (lines.at(-1) === "") lines.pop();
  const { error, tail } = tailWithError(lines, LOG_LINES);
  const lastLines = [...error, ...tail].map((line) => withoutSecrets(stripVTControlCharacters(line), secrets));
  return { lastLines, ...(logError && { logError }) };
}
