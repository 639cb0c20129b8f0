/** The routes of `skein forward`. On a manager they also accept the names of tasks and services (`swarm/remote-tasks.ts`). */
import type { Duplex } from "node:stream";
import { invalid } from "../base/errors.ts";
import { isPort } from "../base/net/host-port.ts";
import { joinConnections } from "../base/net/join.ts";
import type { Engine } from "../engine/types.ts";
import { json, type Reply, upgrade } from "./http/reply.ts";
import type { ApiRequest } from "./http/request.ts";
import { type ApiRoute, remoteExecRoute } from "./http/router.ts";

function checkedPort(port: number | undefined): number {
  if (isPort(port)) return port;
  throw invalid("port must be a number from 1 to 65535");
}

/** Joins the client's connection with the one that `connect` opens. */
export async function joinedReply(request: ApiRequest, connect: () => Promise<Duplex>): Promise<Reply> {
  const there = await connect();
  if (request.headers.upgrade === "tcp") return upgrade("tcp", (here) => joinConnections(here, there));
  there.destroy();
  throw invalid("the request must have the header Upgrade: tcp");
}

export function forwardRoutes({ containers }: Engine): ApiRoute[] {
  return [
    // The container and the address that a connection to `port` would reach, and the `problem` if it would be refused.
    remoteExecRoute("GET", "/skein/v1/containers/:name/forward", ({ params, query }) =>
      json(containers.portTarget(params.name, checkedPort(query.int("port")))),
    ),
    // Upgrades to a TCP connection with `port` at the container's network address.
    remoteExecRoute("POST", "/skein/v1/containers/:name/forward", (request) => {
      const port = checkedPort(request.query.int("port"));
      return joinedReply(request, () => containers.connectToPort(request.params.name, port));
    }),
  ];
}
