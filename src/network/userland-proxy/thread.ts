/**
 * The entry point of the userland proxy's thread. It stays in its epoll loop (loop.ts), so Node's event loop never runs
 * there.
 */
import { receiveMessageOnPort, workerData } from "node:worker_threads";
import { adoptNetNs } from "../../kernel/netns.ts";
import { ProxyLoop } from "./loop.ts";
import type { ProxyThreadData, FromProxyThread, ToProxyThread } from "./types.ts";

const { wake, port, held, maxClients } = workerData as ProxyThreadData;
new ProxyLoop({
  wake,
  read: () => receiveMessageOnPort(port)?.message as ToProxyThread | undefined,
  post: (message: FromProxyThread) => port.postMessage(message),
  namespace: adoptNetNs,
  held,
  maxClients,
}).run();
