/**
 * Builds the route for a call from a manager to a node. The call's declaration in `swarm/calls` provides the method,
 * the path and the schema against which the request is validated.
 */
import type * as z from "zod";
import { invalid } from "../../base/errors.ts";
import { anything } from "../../base/go-json.ts";
import type { CallResult, NodeCall } from "../../swarm/calls/node-call.ts";
import { json } from "../http/reply.ts";
import type { ApiRequest } from "../http/request.ts";
import { type ApiRoute, remoteRoute } from "../http/router.ts";

function readFields({ fieldsIn }: NodeCall, request: ApiRequest): unknown {
  if (fieldsIn === "body") return request.json(anything, { required: true });
  return fieldsIn === "query" ? Object.fromEntries(request.query.raw) : request.params;
}

function parseFields<Schema extends z.ZodType>(schema: Schema, fields: unknown): z.output<Schema> {
  const parsed = schema.safeParse(fields, { error: ({ input }) => (input === undefined ? "missing" : undefined) });
  if (parsed.success) return parsed.data;
  throw invalid(parsed.error.issues.map(({ path, message }) => `${path.join(".") || "body"}: ${message}`).join("; "));
}

export const nodeRoute = <Call extends NodeCall>(
  call: Call,
  handle: (request: z.output<Call["request"]>, signal: AbortSignal) => CallResult<Call> | Promise<CallResult<Call>>,
): ApiRoute =>
  remoteRoute(call.method, call.path, async (request) => {
    const fields = parseFields<Call["request"]>(call.request, await readFields(call, request));
    return json(await handle(fields, request.signal));
  });
