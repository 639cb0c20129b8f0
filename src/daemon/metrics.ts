/**
 * Serves `http://ADDRESS:PORT/metrics`. The endpoint is unauthenticated: it is read-only and exposes only names and
 * numbers.
 */
import { createServer } from "node:http";
import { messageOf, unavailable } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import { formatHostPort } from "../base/net/host-port.ts";
import { METRICS_TYPE } from "../diagnostics/metrics/text.ts";
import type { ListenAddress } from "./setting-parsers.ts";

export async function serveMetrics(
  { host, port }: ListenAddress,
  read: () => Promise<string>,
  log: Logger,
): Promise<AsyncDisposable> {
  const server = createServer(async (request, response) => {
    const path = request.url?.split("?", 1)[0];
    if (path !== "/metrics") {
      response.writeHead(404, { "content-type": "text/plain" }).end("404 page not found\n");
      return;
    }
    if (request.method !== "GET" && request.method !== "HEAD") {
      response.writeHead(405, { allow: "GET, HEAD" }).end();
      return;
    }
    try {
      const text = await read();
      response.writeHead(200, { "content-type": METRICS_TYPE, "content-length": Buffer.byteLength(text) });
      response.end(request.method === "HEAD" ? undefined : text);
    } catch (error) {
      log.error("failed to collect metrics", { error: messageOf(error) });
      response
        .writeHead(500, { "content-type": "text/plain" })
        .end("failed to collect metrics: see the log of skeind\n");
    }
  });
  const shown = formatHostPort({ host, port });
  await new Promise<void>((resolve, reject) => {
    server.once("error", (error) => reject(unavailable(`--metrics-addr ${shown}: ${messageOf(error)}`)));
    server.listen(port, host, resolve);
  });
  log.info("serving metrics", { address: `http://${shown}/metrics` });
  return {
    async [Symbol.asyncDispose]() {
      server.closeAllConnections();
      await new Promise<void>((resolve) => server.close(() => resolve()));
    },
  };
}
