/**
 * What ADD fetches: the repository `/r.git`, served by `git http-backend`, and the file `/gzip` with a content encoding. Below
 * `/private` the same need a token. `/redirect?URL` redirects.
 */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { gzipSync } from "node:zlib";

export class SourceServer {
  static readonly token = "test-token";
  /** The Authorization header of each request. */
  readonly authorizations: (string | undefined)[] = [];
  /** What `/tagged` serves. */
  file = { etag: '"1"', text: "first" };
  readonly #root: string;
  readonly #server = createServer((request, response) => {
    this.#serve(request, response).catch((error) => response.destroy(error));
  });

  constructor(root: string) {
    this.#root = root;
  }

  /** The tag v1 has "first" in `file`; the branch main has "second", and `sub/below`. */
  static async start(address: string, scratch: string): Promise<SourceServer> {
    const server = new SourceServer(mkdtempSync(join(scratch, "sources-")));
    mkdirSync(join(server.repository, "sub"), { recursive: true });
    server.git("init", "--initial-branch=main");
    server.commit({ file: "first", Dockerfile: "FROM scratch\nCOPY file /" });
    server.git("tag", "v1");
    server.commit({ file: "second", "sub/below": "below" });
    await once(server.#server.listen(0, address), "listening");
    return server;
  }

  get url(): string {
    const { address, port } = this.#server.address() as AddressInfo;
    return `http://${address}:${port}`;
  }

  get repository(): string {
    return join(this.#root, "r.git");
  }

  git(...args: string[]): string {
    const words = ["-C", this.repository, "-c", "user.name=a", "-c", "user.email=a@example.com", ...args];
    return execFileSync("git", words, { encoding: "utf8", stdio: "pipe" }).trim();
  }

  commit(files: Readonly<Record<string, string>>): void {
    for (const [name, content] of Object.entries(files)) writeFileSync(join(this.repository, name), content);
    this.git("add", ...Object.keys(files));
    this.git("commit", "-m", "change");
  }

  async #serve(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
    const { pathname, search } = new URL(request.url ?? "/", this.url);
    const { authorization, "content-type": type, "content-encoding": encoding } = request.headers;
    this.authorizations.push(authorization);
    const path = pathname.replace(/^\/private/, "");
    const { token } = SourceServer;
    const wanted = path.includes(".git/") ? `basic ${btoa(`x-access-token:${token}`)}` : `Bearer ${token}`;
    if (path !== pathname && authorization !== wanted) return response.writeHead(403).end();
    if (path === "/redirect") return response.writeHead(302, { location: search.slice(1) }).end();
    if (path === "/gzip") return response.writeHead(200, { "content-encoding": "gzip" }).end(gzipSync("plain"));
    if (path === "/tagged") {
      const isKnown = request.headers["if-none-match"] === this.file.etag;
      return response.writeHead(isKnown ? 304 : 200, { etag: this.file.etag }).end(this.file.text);
    }
    if (!path.includes(".git/")) return response.end("a web page");
    const env = {
      PATH: process.env.PATH,
      GIT_PROJECT_ROOT: this.#root,
      GIT_HTTP_EXPORT_ALL: "1",
      PATH_INFO: path,
      QUERY_STRING: search.slice(1),
      REQUEST_METHOD: request.method,
      CONTENT_TYPE: type,
      HTTP_CONTENT_ENCODING: encoding,
      GIT_PROTOCOL: String(request.headers["git-protocol"] ?? ""),
    };
    const output = execFileSync("git", ["http-backend"], { env, input: await buffer(request), stdio: "pipe" });
    const end = output.indexOf("\r\n\r\n");
    const headers = output.toString("latin1", 0, end).split("\r\n");
    return response
      .writeHead(
        200,
        headers.flatMap((line) => line.split(": ")),
      )
      .end(output.subarray(end + 4));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections();
    await once(this.#server.close(), "close");
  }
}
