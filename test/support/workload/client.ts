/**
 * The clients of the update matrix, for the cells given as JSON. Prints an `Observation` per line. When its input ends,
 * it starts no more requests, waits for those in flight and exits.
 */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { Agent, get, type IncomingMessage } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, credentials } from "@grpc/grpc-js";
import {
  type Cell,
  CHUNKS,
  type ClientKind,
  DOWNLOAD_BYTES,
  type Observation,
  ports,
  SLOW_MS,
  TICK_MS,
  watchMethod,
} from "./protocol.ts";

const TIMEOUT_MS = 20_000;
const pending = new Set<Promise<void>>();
let stopping = false;

function report({ service, kind }: Cell, what: Pick<Observation, "task" | "error" | "ended">): void {
  console.log(JSON.stringify({ service, kind, at: Date.now(), ...what }));
}

/** Runs a request that resolves with the name of the task. */
function attempt(cell: Cell, request: () => Promise<string>): Promise<void> {
  const done = request()
    .then(
      (task) => report(cell, { task }),
      (error: NodeJS.ErrnoException) => report(cell, { error: String(error.code ?? error.message) }),
    )
    .finally(() => pending.delete(done));
  pending.add(done);
  return done;
}

async function every(ms: number, action: () => unknown): Promise<void> {
  while (!stopping) {
    await action();
    await sleep(ms);
  }
}

/** Requests overlap, so that some are in flight whenever a task is withdrawn. */
const overlapping = (cell: Cell, ms: number, request: () => Promise<string>) =>
  every(ms, () => void attempt(cell, request));

async function fetchTask(cell: Cell, path: string, bytes: number, agent: Agent | false = false, readAfterMs = 0) {
  const options = { host: cell.host, port: ports.http + cell.portOffset, path, agent };
  const response = await new Promise<IncomingMessage>((resolve, reject) =>
    get({ ...options, signal: AbortSignal.timeout(TIMEOUT_MS) }, resolve).on("error", reject),
  );
  response.on("error", () => {});
  if (readAfterMs > 0) await sleep(readAfterMs);
  let received = 0;
  for await (const chunk of response) received += (chunk as Buffer).length;
  if (received !== bytes) throw new Error(`${received} of ${bytes} bytes`);
  return String(response.headers.task);
}

/** Keeps a long-lived connection open, reconnecting when it ends. `open` resolves at its end. */
function subscribe(cell: Cell, open: (onMessage: (task: string) => void) => Promise<unknown>): Promise<void> {
  return every(TICK_MS, async () => {
    let task: string | undefined;
    await open((from) => {
      if (!task) report(cell, { task: from });
      task = from;
    });
    report(cell, task ? { task, ended: true } : { error: "no message" });
  });
}

const clients: Record<ClientKind, (cell: Cell) => Promise<void>> = {
  short: (cell) => overlapping(cell, TICK_MS, () => fetchTask(cell, "/", 4)),
  slow: (cell) => overlapping(cell, 700, () => fetchTask(cell, "/slow", 4)),
  stream: (cell) => overlapping(cell, 700, () => fetchTask(cell, "/stream", CHUNKS)),
  download: (cell) => overlapping(cell, 700, () => fetchTask(cell, "/download", DOWNLOAD_BYTES, false, SLOW_MS)),
  pooled(cell) {
    const agent = new Agent({ keepAlive: true, maxSockets: 1 });
    return every(TICK_MS, () => attempt(cell, () => fetchTask(cell, "/", 4, agent)));
  },
  idle: (cell) =>
    subscribe(cell, async (onMessage) => {
      const agent = new Agent({ keepAlive: true });
      const closed = new Promise((resolve) => agent.once("free", (socket) => socket.once("close", resolve)));
      await fetchTask(cell, "/", 4, agent).then(
        (task) => {
          onMessage(task);
          return closed;
        },
        () => {},
      );
    }),
  websocket: (cell) =>
    subscribe(cell, (onMessage) => {
      const socket = new WebSocket(`ws://${cell.host}:${ports.http + cell.portOffset}/`);
      socket.onmessage = ({ data }) => onMessage(String(data));
      return new Promise((resolve) => {
        socket.onclose = resolve;
        socket.onerror = resolve;
      });
    }),
  grpc(cell) {
    const options = { "grpc.enable_http_proxy": 0, "grpc.max_reconnect_backoff_ms": 1_000 };
    const client = new Client(
      `ipv4:${cell.host}:${ports.grpc + cell.portOffset}`,
      credentials.createInsecure(),
      options,
    );
    const { path, requestSerialize, responseDeserialize } = watchMethod;
    return subscribe(cell, (onMessage) => {
      const call = client.makeServerStreamRequest(path, requestSerialize, responseDeserialize, "?");
      return new Promise((resolve) => call.on("data", onMessage).on("error", resolve).on("end", resolve));
    });
  },
  udp(cell) {
    // A port of its own for each request: conntrack would take a reused one for the earlier flow.
    return overlapping(cell, TICK_MS, async () => {
      const socket = createSocket("udp4").unref();
      socket.connect(ports.udp + cell.portOffset, cell.host, () => socket.send("?"));
      const [reply] = await once(socket, "message", { signal: AbortSignal.timeout(TIMEOUT_MS / 4) });
      return String(reply);
    });
  },
  "udp-flow"(cell) {
    const socket = createSocket("udp4", (reply) => report(cell, { task: String(reply) }));
    return every(TICK_MS, () => socket.send("?", ports.udp + cell.portOffset, cell.host, () => {}));
  },
};

for (const cell of JSON.parse(process.argv[2] ?? "[]") as Cell[]) void clients[cell.kind](cell);
await once(process.stdin.resume(), "end");
stopping = true;
await Promise.all(pending);
process.stdout.write("", () => process.exit(0));
