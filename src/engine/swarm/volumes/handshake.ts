/**
 * The handshake of a volume transfer's connection. The node sends one line of JSON, and the manager replies with one.
 * The manager then relays all further bytes between the source and the target.
 */
import type { Socket } from "node:net";
import * as z from "zod";
import { errorCodes, invalid, messageOf, SkeinError, unavailable } from "../../../base/errors.ts";
import { stepRequest } from "../../../swarm/calls/volume-calls.ts";

const MAX_LINE_BYTES = 4096;
/** Allows time for the manager to call the target, and for the target to connect back to the manager. */
export const HANDSHAKE_TIMEOUT_MS = 30_000;

export const volumeOpening = z.discriminatedUnion("op", [
  stepRequest.extend({ op: z.literal("send") }),
  z.object({ op: z.literal("receive"), token: z.string() }),
]);
export type VolumeOpening = z.infer<typeof volumeOpening>;

const reply = z.object({ error: z.string().optional(), code: z.enum(errorCodes).catch("unavailable") });

export const writeLine = (socket: Socket, message: object): void => void socket.write(`${JSON.stringify(message)}\n`);

export function refuseHandshake(socket: Socket, error: unknown): void {
  writeLine(socket, { error: messageOf(error), code: error instanceof SkeinError ? error.code : "unavailable" });
  socket.destroySoon();
}

/** Leaves the socket paused, with whatever follows the line unread. */
export async function readLine<T>(socket: Socket, schema: z.ZodType<T>, signal: AbortSignal): Promise<T> {
  using held = new DisposableStack();
  const { promise, resolve, reject } = Promise.withResolvers<Buffer>();
  let seen = Buffer.alloc(0);
  const onData = (chunk: Buffer) => {
    seen = Buffer.concat([seen, chunk]);
    const end = seen.indexOf("\n");
    if (end < 0 && seen.length <= MAX_LINE_BYTES) return;
    socket.pause().off("data", onData);
    if (end < 0) return reject(invalid("the message is too long"));
    socket.unshift(seen.subarray(end + 1));
    resolve(seen.subarray(0, end));
  };
  const onClose = () => reject(unavailable("the connection was closed"));
  const onAbort = () => reject(unavailable(`there was no reply: ${messageOf(signal.reason)}`));
  socket.on("data", onData).once("close", onClose).resume();
  signal.addEventListener("abort", onAbort);
  held.defer(() => signal.removeEventListener("abort", onAbort));
  held.defer(() => void socket.off("data", onData).off("close", onClose));
  if (socket.closed) onClose();
  if (signal.aborted) onAbort();
  const line = await promise;
  try {
    return schema.parse(JSON.parse(line.toString()));
  } catch {
    throw invalid("malformed message");
  }
}

/** Performs the node's side of the handshake. If the manager refuses, it destroys the socket and throws that error. */
export async function open(socket: Socket, opening: VolumeOpening, signal: AbortSignal): Promise<Socket> {
  try {
    writeLine(socket, opening);
    const { error, code } = await readLine(socket, reply, signal);
    if (error !== undefined) throw new SkeinError(code, error);
    return socket;
  } catch (error) {
    socket.destroy();
    throw error;
  }
}
