/** Service and task logs: merges the lines of many containers into one stream, each labeled with its origin. */
import { create } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import {
  type LogMessage,
  LogStream,
  type LogSubscriptionOptions,
  LogSubscriptionOptionsSchema,
} from "#proto/docker/swarmkit/logbroker_pb.js";
import type { TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { invalid } from "../../base/errors.ts";
import { parseTimestamp } from "../../engine/time.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { bytes, MULTIPLEXED_STREAM, RAW_STREAM, type Reply } from "../http/reply.ts";
import type { ApiRequest } from "../http/request.ts";
import { frames, withStreamedErrors } from "../http/stdcopy.ts";

/** Converts `tail` to SwarmKit's encoding, in which 0 means all lines and -(n+1) the last n lines. */
function tailOf(text: string): bigint {
  if (text === "" || text === "all") return 0n;
  if (!/^[+-]?\d{1,18}$/.test(text)) throw invalid('tail value must be a positive integer or "all"');
  const lines = BigInt(text);
  if (lines < 0n) throw invalid("negative tail values not supported");
  return -(lines + 1n);
}

export function logOptions(request: ApiRequest, now: number): LogSubscriptionOptions {
  const { query } = request;
  const streams: LogStream[] = [];
  if (query.bool("stdout")) streams.push(LogStream.STDOUT);
  if (query.bool("stderr")) streams.push(LogStream.STDERR);
  if (streams.length === 0) throw invalid("Bad parameters: you must choose at least one stream");
  const since = query.string("since");
  const at = since === "" || since === "0" ? undefined : parseTimestamp(since, now);
  return create(LogSubscriptionOptionsSchema, {
    streams,
    follow: query.bool("follow"),
    tail: tailOf(query.string("tail")),
    since:
      at === undefined
        ? undefined
        : { seconds: BigInt(Math.floor(at / 1000)), nanos: Math.floor((at - Math.floor(at / 1000) * 1000) * 1e6) },
  });
}

/** Formats a timestamp with all nine digits of the nanoseconds, so that columns line up. */
function fixedTime(time: Timestamp | undefined): string {
  const seconds = new Date(Number(time?.seconds ?? 0n) * 1000).toISOString().slice(0, 19);
  return `${seconds}.${String(time?.nanos ?? 0).padStart(9, "0")}Z`;
}

const PREFIX = "com.docker.swarm";

/** Returns "key=value,…", sorted by key and query-escaped. The line's origin overrides attributes of the same name. */
function detailsOf(message: LogMessage): string {
  const details = new Map(message.attrs.map((attr) => [attr.key, attr.value]));
  details.set(`${PREFIX}.node.id`, message.context?.nodeId ?? "");
  details.set(`${PREFIX}.service.id`, message.context?.serviceId ?? "");
  details.set(`${PREFIX}.task.id`, message.context?.taskId ?? "");
  const quote = (text: string) => encodeURIComponent(text).replaceAll("%20", "+");
  return [...details]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([key, value]) => `${quote(key)}=${quote(value)}`)
    .join(",");
}

const haveSameDetails = ({ attrs, context }: LogMessage, other: LogMessage): boolean =>
  context?.taskId === other.context?.taskId &&
  context?.nodeId === other.context?.nodeId &&
  context?.serviceId === other.context?.serviceId &&
  attrs.length === other.attrs.length &&
  attrs.every(({ key, value }, at) => key === other.attrs[at]?.key && value === other.attrs[at].value);

/** The stream for one service or task; a TTY's output is not framed. */
export function logsReply(
  control: ControlApi,
  request: ApiRequest,
  spec: TaskSpec | undefined,
  selector: Parameters<ControlApi["logs"]>[0],
): Reply {
  const options = logOptions(request, Date.now());
  if (spec?.runtime.case !== "container") throw invalid("logs only supported on container tasks");
  const tty = spec.runtime.value.tty;
  const shown = { timestamps: request.query.bool("timestamps"), details: request.query.bool("details") };
  const type = !tty && request.atLeast("1.42") ? MULTIPLEXED_STREAM : RAW_STREAM;
  const messages = control.logs(selector, options, request.signal);
  return bytes(type, withStreamedErrors(lines(messages, shown, tty), tty));
}

async function* lines(
  parcels: AsyncIterable<LogMessage[]>,
  shown: { timestamps: boolean; details: boolean },
  tty: boolean,
): AsyncIterable<Uint8Array> {
  // Cache the formatted details: the CLI always requests them, and most lines have the same as their task's previous line.
  const lastOfTask = new Map<string | undefined, { message: LogMessage; details: Buffer }>();
  const lineOf = (message: LogMessage): Uint8Array => {
    const head: Uint8Array[] = shown.timestamps ? [Buffer.from(`${fixedTime(message.timestamp)} `)] : [];
    if (shown.details) {
      let last = lastOfTask.get(message.context?.taskId);
      if (!last || !haveSameDetails(message, last.message)) {
        last = { message, details: Buffer.from(`${detailsOf(message)} `) };
        lastOfTask.set(message.context?.taskId, last);
      }
      head.push(last.details);
    }
    return head.length === 0 ? message.data : Buffer.concat([...head, message.data]);
  };
  const streamOf = ({ stream }: LogMessage) => (stream === LogStream.STDERR ? "stderr" : "stdout");
  for await (const messages of parcels) {
    // A followed stream must not retain the tasks that have ended.
    lastOfTask.clear();
    yield tty
      ? Buffer.concat(messages.map(lineOf))
      : frames(messages.map((message) => ({ stream: streamOf(message), data: lineOf(message) })));
  }
}
