/** Connects this process's input, output and signals to the container of a one-off. */
import { once } from "node:events";
import type { Duplex } from "node:stream";
import { call, type EngineAddress, hijackConnection } from "../../base/engine-client.ts";
import { closedStdout } from "../output.ts";

const HEADER_BYTES = 8;
const STDERR = 2;

/** Splits Docker's multiplexed stream. A frame is passed on in parts, so its size needs no limit. */
export async function* demultiplexed(input: AsyncIterable<Buffer>): AsyncGenerator<["stdout" | "stderr", Buffer]> {
  let pending: Buffer = Buffer.alloc(0);
  let stream: "stdout" | "stderr" = "stdout";
  let left = 0;
  for await (const chunk of input) {
    pending = pending.length > 0 ? Buffer.concat([pending, chunk]) : chunk;
    while (pending.length >= (left > 0 ? 1 : HEADER_BYTES)) {
      const size = left > 0 ? Math.min(left, pending.length) : HEADER_BYTES;
      if (left > 0) {
        left -= size;
        yield [stream, pending.subarray(0, size)];
      } else {
        stream = pending[0] === STDERR ? "stderr" : "stdout";
        left = pending.readUInt32BE(4);
      }
      pending = pending.subarray(size);
    }
  }
}

export class OneOffTerminal implements Disposable {
  readonly #node: EngineAddress;
  readonly #path: string;
  readonly #hasTty: boolean;
  #socket: Duplex | undefined;

  constructor(node: EngineAddress, container: string, hasTty: boolean) {
    this.#node = node;
    this.#path = `/skein/v1/one-offs/${encodeURIComponent(container)}`;
    this.#hasTty = hasTty;
  }

  /** Attaching makes the node start the command. */
  async attach(sendsInput: boolean): Promise<void> {
    const { stdin, stdout } = process;
    const size = this.#hasTty && stdout.isTTY ? `?h=${stdout.rows}&w=${stdout.columns}` : "";
    const socket = await hijackConnection(this.#node, { method: "POST", path: `${this.#path}/attach${size}` });
    this.#socket = socket;
    // The command may end before it has read its input.
    socket.on("error", () => {});
    closedStdout.addEventListener("abort", () => socket.destroy());
    if (this.#hasTty) stdout.on("resize", this.#resize);
    if (!sendsInput) return;
    if (this.#hasTty && stdin.isTTY) stdin.setRawMode(true);
    stdin.on("error", () => socket.end()).pipe(socket);
  }

  /** Copies the output byte for byte. Resolves with whether it has ended without an error. */
  async copyOutput(): Promise<boolean> {
    const socket = this.#socket;
    const write = async (stream: "stdout" | "stderr", data: Buffer) => {
      if (!process[stream].write(data)) await once(process[stream], "drain");
    };
    try {
      if (this.#hasTty) for await (const data of socket ?? []) await write("stdout", data);
      else if (socket) for await (const [stream, data] of demultiplexed(socket)) await write(stream, data);
      return true;
    } catch {
      return false;
    } finally {
      this[Symbol.dispose]();
    }
  }

  signal(name: string): void {
    this.#post(`kill?signal=${name}`);
  }

  readonly #resize = () => this.#post(`resize?h=${process.stdout.rows}&w=${process.stdout.columns}`);

  /** A failure is ignored, because the command may just have ended. */
  #post(action: string): void {
    call(this.#node, { method: "POST", path: `${this.#path}/${action}` }).catch(() => {});
  }

  [Symbol.dispose](): void {
    const { stdin, stdout } = process;
    stdout.off("resize", this.#resize);
    if (stdin.isTTY && stdin.isRaw) stdin.setRawMode(false);
    stdin.unpipe().destroy();
    this.#socket?.destroy();
  }
}
