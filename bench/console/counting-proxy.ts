/** A wire of our own between two ends: counts what passes, and can be cut. */
import { rmSync } from "node:fs";
import { connect, createServer, type Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Duplex } from "node:stream";
import { endTogether } from "../../test/support/pair.ts";

let wires = 0;

/** To a socket of the engine. */
export class Wire implements AsyncDisposable {
  readonly path: string;
  /** Connections that were made. */
  made = 0;
  /** Bytes from the other end. */
  bytes = 0;
  readonly #server: Server;
  readonly #ends = new Set<Duplex>();

  private constructor(path: string, to: string) {
    this.path = path;
    this.#server = createServer((near) => {
      this.made++;
      const far = connect(to);
      far.on("data", ({ length }) => {
        this.bytes += length;
      });
      near.pipe(far).pipe(near);
      endTogether(near, far, this.#ends);
    });
  }

  static async to(socket: string): Promise<Wire> {
    const wire = new Wire(join(tmpdir(), `skein-wire-${process.pid}-${++wires}.sock`), socket);
    await new Promise<void>((resolve) => wire.#server.listen(wire.path, resolve));
    return wire;
  }

  /** Connections that are open. */
  get open(): number {
    return this.#ends.size / 2;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const end of this.#ends) end.destroy();
    await new Promise((resolve) => this.#server.close(resolve));
    rmSync(this.path, { force: true });
  }
}
