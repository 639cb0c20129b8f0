/**
 * Asks the shims for tasks that have exited while containerd was down. containerd 2 deletes those when it starts, and their exit
 * codes with them: a job that succeeded during a restart of the daemon would count as failed, and run again.
 */
import { connect } from "node:net";
import { join } from "node:path";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { RequestSchema, ResponseSchema, StateRequestSchema } from "#proto/containerd/shim/shim_pb.js";
import { type Process, ProcessSchema, Status } from "#proto/containerd/v1/types/task_pb.js";
import { int, str, struct } from "../../base/go-json.ts";
import { namesIn, readFileIfAny } from "../../base/storage/file.ts";

/** The same time that containerd itself waits for a shim. */
const TIMEOUT_MS = 2_000;
/** A ttrpc frame begins with its length (4 bytes), stream (4), type and flags. */
const HEADER_BYTES = 10;
const TYPE_REQUEST = 1;

const bootstrap = struct({ version: int, address: str });

/** Reads a shim's API version and socket address from its bundle. containerd 1.6 writes only the file `address`. */
function endpointOf(bundle: string): { version: number; address: string } {
  const text = readFileIfAny(join(bundle, "bootstrap.json"));
  if (text !== undefined) return bootstrap(JSON.parse(text), "");
  return { version: 2, address: readFileIfAny(join(bundle, "address")) ?? "" };
}

async function stateOf(bundle: string, id: string): Promise<Process | undefined> {
  const { version, address } = endpointOf(bundle);
  if (!address.startsWith("unix://")) return undefined;
  const payload = toBinary(StateRequestSchema, create(StateRequestSchema, { id }));
  const service = `containerd.task.v${version}.Task`;
  const request = toBinary(RequestSchema, create(RequestSchema, { service, method: "State", payload }));
  const header = Buffer.alloc(HEADER_BYTES);
  header.writeUInt32BE(request.length, 0);
  header.writeUInt32BE(1, 4);
  header.writeUInt8(TYPE_REQUEST, 8);
  const socket = connect({ path: address.slice("unix://".length), timeout: TIMEOUT_MS });
  socket.on("timeout", () => socket.destroy()).write(Buffer.concat([header, request]));
  let received = Buffer.alloc(0);
  for await (const chunk of socket) {
    received = Buffer.concat([received, chunk]);
    if (received.length < HEADER_BYTES || received.length < HEADER_BYTES + received.readUInt32BE()) continue;
    return fromBinary(ProcessSchema, fromBinary(ResponseSchema, received.subarray(HEADER_BYTES)).payload);
  }
  return undefined;
}

/**
 * Returns the exited tasks with their container IDs. `state` is containerd's state directory. A shim that does not
 * respond is left to containerd.
 */
export async function stoppedTasks(state: string, namespace: string): Promise<[id: string, task: Process][]> {
  const bundles = join(state, "io.containerd.runtime.v2.task", namespace);
  const found: [string, Process][] = [];
  await Promise.allSettled(
    namesIn(bundles).map(async (id) => {
      const task = await stateOf(join(bundles, id), id);
      if (task?.status === Status.STOPPED) found.push([id, task]);
    }),
  );
  return found;
}
