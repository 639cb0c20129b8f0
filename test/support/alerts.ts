/** A receiver for `skein alerts` on a lab's gateway address, and the command itself. */
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { runCommand } from "../../src/lab/process.ts";
import type { TestLab } from "./lab.ts";

export async function alertReceiver({ lab }: TestLab) {
  const requests: { path: string; body: string }[] = [];
  const server = createServer(async (request, response) => {
    const body = await text(request);
    if (receiver.status === 200) requests.push({ path: request.url ?? "", body });
    response.writeHead(receiver.status).end();
  }).listen(0, lab.spec.gateway);
  await once(server, "listening");
  const receiver = {
    url: `http://${lab.spec.gateway}:${(server.address() as AddressInfo).port}`,
    status: 200,
    /** The bodies of the accepted requests to a path. */
    bodies: (path: string) => requests.filter((request) => request.path === path).map(({ body }) => body),
    [Symbol.asyncDispose]: () => server[Symbol.asyncDispose](),
  };
  return receiver;
}

const SKEIN = new URL("../../bin/skein", import.meta.url).pathname;

export const skeinOn = (lab: TestLab, host: string, ...args: string[]) =>
  runCommand([SKEIN, "-H", `unix://${lab.host(host).socket}`, ...args]);

export const skeinAlerts = (lab: TestLab, host: string, ...args: string[]) => skeinOn(lab, host, "alerts", ...args);
