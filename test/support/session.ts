/** A raw hijacked connection for attach or exec, for tests that half-close it, misbehave or inspect its bytes. */
import assert from "node:assert/strict";
import { connect, type Socket } from "node:net";
import { createUnframer } from "./unframer.ts";
import { eventually } from "./wait.ts";

export class Session implements Disposable {
  readonly #socket: Socket;
  #raw: Buffer = Buffer.alloc(0);
  #head: string | undefined;
  #closed = false;

  private constructor(socket: Socket) {
    this.#socket = socket;
    socket.on("data", (chunk: Buffer) => {
      this.#raw = Buffer.concat([this.#raw, chunk]);
      const end = this.#head === undefined ? this.#raw.indexOf("\r\n\r\n") : -1;
      if (end < 0) return;
      this.#head = this.#raw.subarray(0, end).toString();
      this.#raw = this.#raw.subarray(end + 4);
    });
    socket.on("close", () => {
      this.#closed = true;
    });
    socket.on("error", () => {});
  }

  /** Requests `path` and waits for the response headers. */
  static async open(
    socketPath: string,
    path: string,
    options: { body?: object; upgrade?: boolean } = {},
  ): Promise<Session> {
    const { body, upgrade = true } = options;
    const text = body === undefined ? "" : JSON.stringify(body);
    const socket = connect({ path: socketPath, allowHalfOpen: true });
    const session = new Session(socket);
    socket.write(
      [
        `POST ${path} HTTP/1.1`,
        "Host: d",
        ...(upgrade ? ["Connection: Upgrade", "Upgrade: tcp"] : []),
        ...(body === undefined ? [] : ["Content-Type: application/json"]),
        `Content-Length: ${text.length}`,
        "",
        text,
      ].join("\r\n"),
    );
    await eventually("the response headers", async () => session.#head !== undefined || session.#closed);
    return session;
  }

  /** The status line and headers of the response. */
  get head(): string {
    return this.#head ?? "";
  }

  /** The raw data received after the headers. */
  get heard(): string {
    return this.#raw.toString();
  }

  /** The received data without the stdout and stderr frame headers. */
  get unframed(): string {
    return createUnframer()(this.#raw)
      .map(({ data }) => data.toString())
      .join("");
  }

  get closed(): boolean {
    return this.#closed;
  }

  type(text: string): void {
    this.#socket.write(text);
  }

  /** Closes the write side and keeps reading. */
  halfClose(): void {
    this.#socket.end();
  }

  /** Waits until the received data matches. */
  async see(pattern: RegExp): Promise<string> {
    await eventually(`${pattern} in ${JSON.stringify(this.heard.slice(-300))}`, async () =>
      pattern.test(this.heard),
    ).catch(() => assert.match(this.heard, pattern));
    return this.heard;
  }

  /** Waits until the engine has closed the connection. */
  async over(): Promise<void> {
    let ended = false;
    this.#socket.once("end", () => {
      ended = true;
    });
    await eventually(
      "the engine closes the connection",
      async () => ended || this.#closed || this.#socket.readableEnded,
    );
  }

  [Symbol.dispose](): void {
    this.#socket.destroy();
  }
}
