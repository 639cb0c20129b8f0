/** The calls with which a manager configures and checks the HTTPS proxies. Only nodes with the feature `https` serve them. */
import * as z from "zod";
import { nodeCall, noFields } from "./node-call.ts";

const text = z.string().max(500);

export const httpsCalls = {
  /**
   * Returns the hash of the configuration that a proxy serves, or "". With `configuration`, first makes the proxy serve
   * that one, unless it does already.
   */
  configure: nodeCall(
    { method: "POST", path: "/skein/v1/https/node/configure", fieldsIn: "body" },
    {
      request: z.object({
        taskId: z.string(),
        configuration: z
          .object({ hash: z.string(), files: z.record(z.string().regex(/^\w[\w.]*$/), z.string()) })
          .optional(),
      }),
      response: z.object({ hash: text }),
      timeoutMs: ({ configuration }) => (configuration ? 90_000 : 5_000),
    },
  ),
  /** Returns what has the proxy's ports on the host, such as "the program nginx (PID 812)". */
  portHolders: nodeCall(
    { method: "GET", path: "/skein/v1/https/node/ports", fieldsIn: "query" },
    { request: noFields, response: z.array(z.object({ port: z.number(), holder: text })) },
  ),
  /** Requests a page from a proxy, and returns its status, or 0 if none arrives in time. */
  page: nodeCall(
    { method: "POST", path: "/skein/v1/https/node/page", fieldsIn: "body" },
    {
      request: z.object({ taskId: z.string(), url: z.url() }),
      response: z.object({ status: z.number() }),
      timeoutMs: () => 20_000,
    },
  ),
  /** Returns the listening TCP sockets of a task that has a domain, or null if the task is not in service. */
  sockets: nodeCall(
    { method: "GET", path: "/skein/v1/https/node/sockets", fieldsIn: "query" },
    {
      request: z.object({ taskId: z.string() }),
      response: z.array(z.object({ address: text, port: z.number() })).nullable(),
      timeoutMs: () => 5_000,
    },
  ),
};
