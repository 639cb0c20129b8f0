/** Sends requests of several methods over reused HTTP/1.1 connections, which is what a reload or a release is most likely to lose. */
import { Agent } from "node:https";
import { messageOf } from "../../../src/base/errors.ts";
import { hold } from "../wait.ts";
import type { Visitor } from "./client.ts";

const methods = ["GET", "POST", "GET", "HEAD", "POST", "OPTIONS", "PUT"];

/** Runs `work` under the load, with one client for each of `nodes`. */
export async function duringRequests(
  visitor: Visitor,
  nodes: readonly string[],
  domain: string,
  work: () => Promise<unknown>,
) {
  const result = { sent: 0, failures: [] as string[] };
  let isRunning = true;
  const clients = nodes.map(async (node) => {
    const agent = new Agent({ keepAlive: true });
    while (isRunning) {
      const method = methods[result.sent++ % methods.length] ?? "";
      const body = method.startsWith("P") ? Buffer.from("order") : undefined;
      const failure = await visitor.fetch(node, domain, { method, agent }, body).then(
        ({ status }) => (status === 200 ? "" : `status ${status}`),
        (error) => messageOf(error),
      );
      if (failure) result.failures.push(`${new Date().toISOString()} ${method} through ${node}: ${failure}`);
      await hold("the pace of the load", 30);
    }
    agent.destroy();
  });
  try {
    await work();
  } finally {
    isRunning = false;
    await Promise.all(clients);
  }
  return result;
}
