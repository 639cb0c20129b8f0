/** The thread that carries: it is in its loop (loop.ts) from its start to its end, and Node's own never turns. */
import { receiveMessageOnPort, workerData } from "node:worker_threads";
import { adoptNetNs } from "../../kernel/netns.ts";
import { ProxyLoop } from "./loop.ts";
import type { ProxyThreadData, FromProxyThread, ToProxyThread } from "./types.ts";

const { wake, port, held, most } = workerData as ProxyThreadData;
new ProxyLoop({
  wake,
  read: () => receiveMessageOnPort(port)?.message as ToProxyThread | undefined,
  tell: (message: FromProxyThread) => port.postMessage(message),
  namespace: adoptNetNs,
  held,
  most,
}).run();
