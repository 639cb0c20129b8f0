/** A proxy between the browser and the console that a test can break, like an SSH tunnel. */
import { createServer, request, type Server } from "node:http";
import { type AddressInfo, connect } from "node:net";
import type { Duplex } from "node:stream";
import { endTogether } from "./pair.ts";

export class Tunnel implements AsyncDisposable {
  readonly #server: Server;
  readonly #ends = new Set<Duplex>();
  #port = 0;
  #isHeld = false;
  /** Requests and connections that arrived while traffic was blocked. */
  lost = 0;

  private constructor() {
    this.#server = createServer((incoming, response) => {
      if (this.#isHeld) {
        this.lost++;
        return;
      }
      const { method, headers, url = "" } = incoming;
      const sent = request(url, { method, headers }, (answer) => {
        if (this.#isHeld) return;
        response.writeHead(answer.statusCode ?? 502, answer.headers);
        answer.pipe(response);
      });
      sent.on("error", () => response.destroy());
      incoming.pipe(sent);
    });
    // WebSockets use CONNECT.
    this.#server.on("connect", ({ url = "" }, near: Duplex, head: Buffer) => {
      const [host = "", port = ""] = url.split(":");
      if (this.#isHeld) {
        this.lost++;
        near.on("error", () => {});
        this.#ends.add(near);
        return;
      }
      const far = connect(Number(port), host, () => {
        // The connection was being set up when traffic was blocked.
        if (this.#isHeld) return;
        near.write("HTTP/1.1 200 OK\r\n\r\n");
        far.write(head);
        near.pipe(far).pipe(near);
      });
      endTogether(near, far, this.#ends);
    });
  }

  static async open(): Promise<Tunnel> {
    const tunnel = new Tunnel();
    await tunnel.restore();
    return tunnel;
  }

  get address(): string {
    return `http://127.0.0.1:${this.#port}`;
  }

  /** Closes open connections and refuses new ones. */
  async cut(): Promise<void> {
    const closed = new Promise((resolve) => this.#server.close(resolve));
    for (const end of this.#ends) end.destroy();
    this.#server.closeAllConnections();
    await closed;
  }

  /** Silently drops all traffic, like an unplugged cable. */
  hold(): void {
    this.#isHeld = true;
    // Unpipe first: a pipe that waits for its destination to drain would resume by itself.
    for (const end of this.#ends) end.unpipe().pause();
  }

  /** Lets new connections through again. Blocked connections stay dead. */
  letGo(): void {
    this.#isHeld = false;
  }

  async restore(): Promise<void> {
    await new Promise<void>((resolve) => this.#server.listen(this.#port, "127.0.0.1", resolve));
    this.#port = (this.#server.address() as AddressInfo).port;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#server.listening) await this.cut();
  }
}
