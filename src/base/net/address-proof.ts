/**
 * Proves that an address leads to one particular daemon. An open port does not: two private networks can use the same
 * address, and a router can forward a port to another host. The daemon responds to a fixed request with a value that
 * is unique to its process and to the local address at which the connection arrived.
 */
import { createHash, randomBytes } from "node:crypto";
import { connect, createServer, type Socket } from "node:net";
import { systemClock } from "../time/clock.ts";
import { afterResponsive } from "../time/responsive-time.ts";
import { canonicalIp } from "./address.ts";
import type { HostPort } from "./host-port.ts";

/** No memberlist message starts with this byte. */
const REQUEST = "?";
const PROOF_LENGTH = 64;
/** Long enough for the kernel to repeat a lost SYN twice. */
const TIMEOUT_MS = 4_000;
const secret = randomBytes(16);

/** The proof that this process sends on connections that arrive at `localAddress`. */
export const proofAt = (localAddress: string): string =>
  createHash("sha256")
    .update(secret)
    .update(canonicalIp(localAddress) ?? "")
    .digest("hex");

/** Sends the proof if a new connection starts with `REQUEST`. Otherwise calls `other`, with the data unread. */
export function serveProof(socket: Socket, other: () => void): void {
  socket.once("readable", () => {
    const first: Buffer | null = socket.read(1);
    if (first?.toString("latin1") === REQUEST) return void socket.end(proofAt(socket.localAddress ?? "")).resume();
    if (first) socket.unshift(first);
    other();
  });
}

/** Serves proofs where gossip does not listen yet. Does nothing if the address cannot be bound. */
export async function listenForProofs(at: HostPort, onConnection?: () => void): Promise<AsyncDisposable> {
  const sockets = new Set<Socket>();
  const server = createServer((socket) => {
    onConnection?.();
    sockets.add(socket.on("error", () => {}).on("close", () => sockets.delete(socket)));
    serveProof(socket, () => socket.destroy());
  });
  await new Promise<void>((resolve) => server.on("error", () => resolve()).listen(at, resolve));
  return {
    async [Symbol.asyncDispose]() {
      for (const socket of sockets) socket.destroy();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}

/** Whether the daemon at an address responds with the expected proof. */
export function givesProof(at: HostPort, proof: string): Promise<boolean> {
  return new Promise((resolve) => {
    let response = "";
    const socket = connect(at).on("error", () => {});
    const cancel = afterResponsive(systemClock, TIMEOUT_MS, () => socket.destroy());
    socket.write(REQUEST);
    socket.on("data", (chunk) => {
      response += chunk.toString("latin1");
      if (response.length >= PROOF_LENGTH) socket.destroy();
    });
    socket.on("close", () => {
      cancel();
      resolve(response.length === PROOF_LENGTH && response === proof);
    });
  });
}
