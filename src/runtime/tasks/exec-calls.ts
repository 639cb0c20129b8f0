/**
 * Whom the calls for a command in a container go to. containerd keeps nothing of such commands: it looks the container up, asks
 * the shim for its state, and passes the call on. So they go to the shim itself where we know its socket and its protocol, and
 * to containerd everywhere else. Their ends are told by containerd's events either way.
 */
import { connect } from "node:net";
import { Task } from "#proto/containerd/task/v2/shim_pb.js";
import type { Containerd } from "../containerd/client.ts";
import { TtrpcClient } from "../containerd/ttrpc.ts";
import type { PlainAny } from "./encode.ts";
import { BEGIN_MS, type FifoPaths } from "./stdio.ts";

/** How long it may take to forget a command, ms. */
const DISCARD_MS = 10_000;

interface Command {
  readonly containerId: string;
  readonly execId: string;
}

export interface ExecCalls {
  add(command: Command & FifoPaths & { readonly terminal: boolean; readonly spec: PlainAny }): Promise<unknown>;
  start(command: Command): Promise<{ pid: number }>;
  discard(command: Command): Promise<unknown>;
}

export class ExecRoutes implements Disposable {
  readonly #containerd: Containerd;
  readonly #socketOf: (id: string) => string | undefined;
  /** By container, from its first command until its shim ends: health checks come every few seconds. */
  readonly #shims = new Map<string, Promise<TtrpcClient | undefined>>();

  constructor(containerd: Containerd, socketOf: (id: string) => string | undefined) {
    this.#containerd = containerd;
    this.#socketOf = socketOf;
  }

  async of(id: string): Promise<ExecCalls> {
    const shim = await (this.#shims.get(id) ?? this.#connect(id));
    return shim ? direct(shim, this.#containerd.namespace) : passedOn(this.#containerd);
  }

  #connect(id: string): Promise<TtrpcClient | undefined> | undefined {
    const path = this.#socketOf(id);
    if (path === undefined) return undefined;
    const shim = new Promise<TtrpcClient | undefined>((resolve) => {
      const socket = connect(path, () => resolve(client)).unref();
      const client = new TtrpcClient(socket);
      socket.once("close", () => {
        if (this.#shims.get(id) === shim) this.#shims.delete(id);
        resolve(undefined);
      });
    });
    this.#shims.set(id, shim);
    return shim;
  }

  /** The container's task is deleted: its shim may live a moment longer, but its next task has another. */
  forget(id: string): void {
    void this.#shims.get(id)?.then((shim) => shim?.close());
    this.#shims.delete(id);
  }

  [Symbol.dispose](): void {
    for (const id of this.#shims.keys()) this.forget(id);
  }
}

function direct(shim: TtrpcClient, namespace: string): ExecCalls {
  const metadata = { "containerd-namespace-ttrpc": namespace };
  return {
    add: (command) => shim.call(Task.method.exec, command, { metadata, timeoutMs: BEGIN_MS }),
    start: (command) => shim.call(Task.method.start, command, { metadata, timeoutMs: BEGIN_MS }),
    discard: (command) => shim.call(Task.method.delete, command, { metadata, timeoutMs: DISCARD_MS }),
  };
}

function passedOn(containerd: Containerd): ExecCalls {
  const { tasks } = containerd;
  return {
    add: (command) => tasks.exec(command, containerd.call({ timeoutMs: BEGIN_MS })),
    start: (command) => tasks.start(command, containerd.call({ timeoutMs: BEGIN_MS })),
    discard: (command) => tasks.deleteProcess(command, containerd.call({ timeoutMs: DISCARD_MS })),
  };
}
