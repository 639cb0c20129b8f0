/** A direct Engine API client, because CLI startup takes longer than many requests. */
import { Agent, request } from "node:http";
import { performance } from "node:perf_hooks";
import { setTimeout as delay } from "node:timers/promises";
import type { HostSpec } from "../../src/lab/spec.ts";
import { timed } from "./rows.ts";

/** Closes idle connections before the daemon does, which would reset a request that is sent at that moment. */
const agent = new Agent({ keepAlive: true, timeout: 60_000 });

export interface Answered {
  readonly ms: number;
  readonly text: string;
}

/** Throws if the response is not a success. */
export async function ask(host: HostSpec, method: string, path: string, body?: object): Promise<Answered> {
  const start = performance.now();
  const { promise, resolve, reject } = Promise.withResolvers<{ status: number; text: string }>();
  const headers = { "content-type": "application/json" };
  const call = request({ socketPath: host.socket, agent, method, path, headers }, (response) => {
    let text = "";
    response.on("data", (part) => {
      text += part;
    });
    response.on("end", () => resolve({ status: response.statusCode ?? 500, text }));
    response.on("error", reject);
  });
  call.on("error", reject);
  call.end(body && JSON.stringify(body));
  const { status, text } = await promise;
  if (status >= 400) throw new Error(`${host.name}: ${method} ${path}: ${status} ${text}`);
  return { ms: performance.now() - start, text };
}

/** Returns the duration of a job and the highest `/_ping` latency during it. */
export async function watched(host: HostSpec, job: () => Promise<unknown>): Promise<{ ms: number; waited: number }> {
  let isOver = false;
  let waited = 0;
  const done = timed(job).finally(() => {
    isOver = true;
  });
  const ping = async () => {
    for (; !isOver; await delay(20)) waited = Math.max(waited, (await ask(host, "GET", "/_ping")).ms);
  };
  const [ms] = await Promise.all([done, ping()]);
  return { ms, waited };
}
