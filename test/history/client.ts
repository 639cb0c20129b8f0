/** The Engine API of a lab's hosts, with each call's times and outcome. */
import { request } from "node:http";
import { json } from "node:stream/consumers";
import { errnoOf, messageOf } from "../../src/base/errors.ts";
import type { HostSpec } from "../../src/lab/spec.ts";
import type { Outcome, Write } from "./history.ts";

export interface Response<T> extends Write {
  /** Only of a successful call. */
  readonly body?: T;
}

export interface SwarmObject<Spec = Record<string, unknown>> {
  readonly ID: string;
  readonly Version: { readonly Index: number };
  readonly Spec: Spec & { readonly Name: string; readonly Labels?: Record<string, string> };
}

export const now = (): number => Math.round(performance.now());

/** Errors with a 5xx status that promise that nothing was written. */
const refusals = /does not have a leader|out of sequence|not a swarm manager|already exists/;

export function outcomeOf(status: number, message: string): Outcome {
  if (status < 300 || /the change was made/.test(message)) return "ok";
  if (/outcome is unknown/.test(message)) return "unknown";
  return status < 500 || refusals.test(message) ? "refused" : "unknown";
}

export function call<T = unknown>(
  { name: host, socket: socketPath }: HostSpec,
  method: string,
  path: string,
  payload?: unknown,
  timeoutMs = 45_000,
): Promise<Response<T>> {
  const start = now();
  return new Promise((resolve) => {
    const finish = (outcome: Outcome, message: string, body?: T) =>
      resolve({ host, start, end: now(), outcome, message, ...(body !== undefined && { body }) });
    const options = { socketPath, method, path: `/v1.44${path}`, agent: false, signal: AbortSignal.timeout(timeoutMs) };
    const sent = request({ ...options, headers: { "content-type": "application/json" } }, async (response) => {
      const body = await json(response).catch(() => undefined);
      const status = response.statusCode ?? 500;
      const message = status < 300 ? "" : `${status} ${(body as { message?: string } | undefined)?.message}`;
      finish(outcomeOf(status, message), message, status < 300 ? (body as T) : undefined);
    });
    sent.on("error", (error) => {
      const isUnsent = errnoOf(error) === "ECONNREFUSED" || errnoOf(error) === "ENOENT";
      finish(isUnsent ? "refused" : "unknown", messageOf(error));
    });
    sent.end(payload === undefined ? undefined : JSON.stringify(payload));
  });
}

/** Compare-and-swap of an object's spec. `path` is `/services/NAME` or the like. */
export const update = (host: HostSpec, path: string, read: SwarmObject<object>, changes: object, timeoutMs?: number) =>
  call(
    host,
    "POST",
    `${path.replace(/[^/]+$/, read.ID)}/update?version=${read.Version.Index}`,
    { ...read.Spec, ...changes },
    timeoutMs,
  );
