/**
 * `GET /skein/v1/logs`: streams log lines of any set of services, nodes and tasks, one JSON document each. The nodes
 * apply the search.
 */
import type { LogContext, LogMessage } from "#proto/docker/swarmkit/logbroker_pb.js";
import { LogStream } from "#proto/docker/swarmkit/logbroker_pb.js";
import { invalid } from "../../base/errors.ts";
import { grpcMessageOf } from "../../base/grpc/grpc.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { JsonBatch, jsonStream } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { logOptions } from "./logs.ts";
import { controlOf, findNode, findService, findTask, nodeName, type SwarmApi, swarmRoute } from "./lookup.ts";
import type { LogDocument, LogRow } from "../../diagnostics/inspect/types.ts";
import { systemClock } from "../../base/time/clock.ts";
import { type NodeNotice, unaskedNodes, withMissingNodes } from "./missing-logs.ts";

const MAX_SEARCH = 256;

export function searchRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // Streams the log lines of services, nodes and tasks that contain `search`. With `removed`, the logs that nodes
    // retain of removed tasks are included, and a `note` names each node that is down and may have some.
    swarmRoute("GET", "/skein/v1/logs", (request) => {
      const control = controlOf(api);
      const { query } = request;
      const search = query.string("search");
      if (search.length > MAX_SEARCH) throw invalid(`search text is longer than ${MAX_SEARCH} characters`);
      const options = { ...logOptions(request, Date.now()), search, withRemoved: query.bool("removed") };
      const selector = {
        serviceIds: query.all("service").map((ref) => findService(control, ref).id),
        nodeIds: query.all("node").map((ref) => findNode(control, ref).id),
        taskIds: query.all("task").map((ref) => findTask(control, ref).id),
      };
      if (Object.values(selector).every((ids) => ids.length === 0))
        throw invalid("at least one of service=, node= and task= is required");
      const batches = control.logs(selector, options, request.signal);
      const unasked = unaskedNodes(control, selector, options);
      return jsonStream(
        documents(
          control,
          unasked,
          options.follow ? withMissingNodes(batches, control, selector, systemClock, unasked) : batches,
        ),
      );
    }),
  ];
}

async function* documents(
  control: ControlApi,
  notes: readonly NodeNotice[],
  batches: AsyncIterable<LogMessage[] | NodeNotice>,
): AsyncIterable<LogDocument | JsonBatch> {
  for (const { nodeId, text: note } of notes) yield { note, nodeId };
  try {
    for await (const batch of batches) {
      if ("nodeId" in batch) yield { warning: batch.text, nodeId: batch.nodeId };
      else if (batch.length > 0) yield rowsOf(control, batch);
    }
  } catch (error) {
    // An unreachable node only causes a warning, so that the other nodes' lines are still returned.
    yield { warning: grpcMessageOf(error) };
  }
}

const text = new TextDecoder();

/** Serializes each line as a `LogRow`. The fields of its origin are looked up and serialized once for the batch. */
function rowsOf(control: ControlApi, batch: readonly LogMessage[]): JsonBatch {
  const origins = new Map<LogContext | undefined, string>();
  const originText = (context: LogContext | undefined) => JSON.stringify(originOf(control, context)).slice(1, -1);
  return new JsonBatch(
    batch.map(({ context, data, stream, timestamp }) => {
      const time = Number(timestamp?.seconds ?? 0n) * 1000 + (timestamp?.nanos ?? 0) / 1e6;
      const name = stream === LogStream.STDERR ? "stderr" : "stdout";
      const origin = origins.getOrInsertComputed(context, originText);
      const line = JSON.stringify(text.decode(data).replace(/\r?\n$/, ""));
      return `{"time":${time},"stream":"${name}",${origin},"line":${line}}`;
    }),
  );
}

function originOf(control: ControlApi, context: LogContext | undefined): Omit<LogRow, "time" | "stream" | "line"> {
  const task = control.task(context?.taskId ?? "");
  const serviceId = context?.serviceId ?? "";
  const node = control.node(context?.nodeId ?? "");
  return {
    service: (task?.serviceAnnotations ?? control.service(serviceId)?.spec?.annotations)?.name ?? serviceId,
    slot: Number(task?.slot ?? context?.slot ?? 0n),
    task: context?.taskId ?? "",
    ...(context?.slot !== undefined && { isRemoved: true }),
    node: node ? nodeName(node) : (context?.nodeId ?? ""),
  };
}
