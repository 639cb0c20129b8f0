/**
 * A registry on the loopback that stores what is pushed. By default it follows the distribution and token specifications; each
 * mode adds one documented behaviour of a real registry. Its token server, an object store and a forward proxy come with it.
 */
import { createHash, randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingMessage, type OutgoingHttpHeaders, type ServerResponse } from "node:http";
import { createServer as createTlsServer } from "node:https";
import { type AddressInfo, connect, isIP, type Server, type Socket } from "node:net";
import { buffer } from "node:stream/consumers";
import { type Clock, systemClock } from "../../src/base/time/clock.ts";
import { useResolver } from "../../src/base/http/resolver.ts";

export const account = { username: "user", password: "secret" };

export interface RegistryModes {
  /** Amazon ECR: Basic authentication without tokens, and 201 in response to an upload's PATCH. */
  readonly ecr?: boolean;
  /** Gitea: a Bearer and a Basic challenge in two headers. */
  readonly gitea?: boolean;
  /** Behind Kerberos: a Negotiate challenge comes first. */
  readonly negotiate?: boolean;
  /** Google Artifact Registry: no token for a repository that does not exist. */
  readonly google?: boolean;
  /** Quay: a repository is created by a token request with `push`; until then it cannot be read. */
  readonly quay?: boolean;
  /** Harbor: a rejected request that had an Authorization header gets a Basic challenge. */
  readonly harbor?: boolean;
  /** Artifactory with hidden resources: only `/v2/` sends a challenge; other unauthorized requests get 404. */
  readonly hidden?: boolean;
  /** Blobs are redirected to an object store on plain HTTP. */
  readonly objectStore?: boolean;
  /** The token server is on another port, on plain HTTP, as GitLab's may be. */
  readonly separateTokenServer?: boolean;
  /** Pulls need no account. */
  readonly public?: boolean;
  readonly tls?: { readonly key: Buffer; readonly cert: Buffer };
  /** The host name in its URLs. */
  readonly name?: string;
  /** For the expiry of tokens, which last `TOKEN_LIFETIME_S`. */
  readonly clock?: Clock;
}

export const TOKEN_LIFETIME_S = 1_800;

export interface MockResponse {
  readonly status: number;
  readonly headers?: OutgoingHttpHeaders;
  readonly body?: string | Buffer;
}

export interface Received {
  readonly method: string;
  readonly url: URL;
  readonly authorization: string | undefined;
}

export const digestOf = (bytes: Buffer | string): string =>
  `sha256:${createHash("sha256").update(bytes).digest("hex")}`;

export const errorResponse = (status: number, code: string, message: string, headers = {}): MockResponse => ({
  status,
  headers,
  body: JSON.stringify({ errors: [{ code, message }] }),
});

const basic = `Basic ${Buffer.from(`${account.username}:${account.password}`).toString("base64")}`;

export class MockRegistry implements AsyncDisposable {
  readonly requests: Received[] = [];
  /** Targets of CONNECT requests to the proxy, which tunnels all of them to this registry. */
  readonly tunnels: string[] = [];
  readonly blobs = new Map<string, Buffer>();
  /** By "repository:tag" and "repository:digest". */
  readonly manifests = new Map<string, { readonly mediaType: string; readonly bytes: Buffer }>();
  /** A response from here replaces the registry's own: outages and rate limits. */
  intercept: (request: Received) => MockResponse | undefined = () => undefined;
  tunnelDelayMs = 0;
  port = 0;
  /** The plain HTTP port of the object store, the separate token server and the proxy. */
  sidePort = 0;
  readonly #modes: RegistryModes;
  readonly #clock: Clock;
  readonly #repositories = new Set<string>();
  readonly #tokens = new Map<string, { readonly grants: readonly string[]; readonly expires: number }>();
  readonly #uploads = new Map<string, Buffer>();
  readonly #servers: Server[] = [];
  readonly #sockets = new Set<Socket>();

  private constructor(modes: RegistryModes) {
    this.#modes = modes;
    this.#clock = modes.clock ?? systemClock;
  }

  static async start(modes: RegistryModes = {}): Promise<MockRegistry> {
    const registry = new MockRegistry(modes);
    const handle = (request: IncomingMessage, response: ServerResponse) => void registry.#handle(request, response);
    registry.port = await registry.#listen(modes.tls ? createTlsServer(modes.tls, handle) : createServer(handle));
    const side = createServer(handle).on("connect", (request, client) => {
      registry.tunnels.push(request.url ?? "");
      const timer = setTimeout(() => {
        const target = connect(registry.port, "127.0.0.1", () => {
          client.write("HTTP/1.1 200 OK\r\n\r\n");
          client.pipe(target).pipe(client);
        });
        target.on("error", () => client.destroy());
      }, registry.tunnelDelayMs);
      client.on("error", () => {}).on("close", () => clearTimeout(timer));
    });
    registry.sidePort = await registry.#listen(side);
    return registry;
  }

  async #listen(server: Server): Promise<number> {
    this.#servers.push(server.on("connection", (socket) => this.#sockets.add(socket)));
    await once(server.listen(0, "127.0.0.1"), "listening");
    return (server.address() as AddressInfo).port;
  }

  /** As in image names. */
  get host(): string {
    return `${this.#modes.name ?? "127.0.0.1"}:${this.port}`;
  }

  get sideUrl(): string {
    return `http://127.0.0.1:${this.sidePort}`;
  }

  /** The scopes of each token request so far. */
  get tokenScopes(): string[][] {
    return this.requests
      .filter(({ url }) => url.pathname === "/token")
      .map(({ url }) => url.searchParams.getAll("scope"));
  }

  addBlob(bytes: Buffer, mediaType = "application/octet-stream") {
    this.blobs.set(digestOf(bytes), bytes);
    return { mediaType, digest: digestOf(bytes), size: bytes.length };
  }

  addManifest(repository: string, tag: string, mediaType: string, bytes: Buffer) {
    this.#repositories.add(repository);
    for (const name of [tag, digestOf(bytes)]) this.manifests.set(`${repository}:${name}`, { mediaType, bytes });
    return { mediaType, digest: digestOf(bytes), size: bytes.length };
  }

  /** A token for actions on a repository, each as "repository:NAME:ACTION". */
  issueToken(grants: readonly string[]): string {
    const token = randomUUID();
    this.#tokens.set(`Bearer ${token}`, { grants, expires: this.#clock.steady() + TOKEN_LIFETIME_S * 1_000 });
    return token;
  }

  revokeTokens(): void {
    this.#tokens.clear();
  }

  async #handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = await buffer(request).catch(() => undefined);
    if (!body) return;
    const url = new URL(
      request.url ?? "",
      `${"encrypted" in request.socket ? "https" : "http"}://${request.headers.host}`,
    );
    const received = { method: request.method ?? "", url, authorization: request.headers.authorization };
    this.requests.push(received);
    const result = this.intercept(received) ?? this.#route(received, body, request.headers["content-type"] ?? "");
    response.writeHead(result.status, result.headers).end(result.body);
  }

  #route(request: Received, body: Buffer, contentType: string): MockResponse {
    const { method, url } = request;
    if (url.pathname === "/token") return this.#token(request);
    if (url.pathname.startsWith("/objects/")) return this.#blob(url.pathname.slice("/objects/".length));
    if (url.pathname === "/v2/") return this.#challenge(request) ?? { status: 200, body: "{}" };
    const [, repository, kind, name = ""] =
      /^\/v2\/(.+?)\/(manifests|blobs\/uploads|blobs)\/(.*)$/.exec(url.pathname) ?? [];
    if (!repository) return { status: 404 };
    const isRead = method === "GET" || method === "HEAD";
    const challenge = this.#challenge(request, `repository:${repository}:${isRead ? "pull" : "push"}`);
    if (challenge) return this.#modes.hidden ? errorResponse(404, "NAME_UNKNOWN", "not found") : challenge;
    if (kind === "blobs/uploads") return this.#upload(request, repository, name, body);
    if (kind === "blobs") {
      const redirect = { status: 307, headers: { location: `${this.sideUrl}/objects/${name}` } };
      return this.#modes.objectStore && this.blobs.has(name) ? redirect : this.#blob(name);
    }
    if (!isRead) {
      // As in CNCF Distribution, the Content-Type must be the document's own media type.
      const { mediaType = contentType } = JSON.parse(body.toString());
      if (mediaType !== contentType) return errorResponse(400, "MANIFEST_INVALID", "manifest invalid");
      const { digest } = this.addManifest(repository, name, contentType, body);
      return { status: 201, headers: { "docker-content-digest": digest } };
    }
    const manifest = this.manifests.get(`${repository}:${name}`);
    if (!manifest) return errorResponse(404, "MANIFEST_UNKNOWN", "manifest unknown");
    const headers = { "content-type": manifest.mediaType, "docker-content-digest": digestOf(manifest.bytes) };
    return { status: 200, headers, body: manifest.bytes };
  }

  #blob(digest: string): MockResponse {
    const body = this.blobs.get(digest);
    return body ? { status: 200, body } : errorResponse(404, "BLOB_UNKNOWN", "blob unknown to registry");
  }

  #upload({ method, url }: Received, repository: string, name: string, body: Buffer): MockResponse {
    const id = name || randomUUID();
    const bytes = Buffer.concat([this.#uploads.get(id) ?? Buffer.alloc(0), body]);
    this.#uploads.set(id, bytes);
    if (method !== "PUT") {
      const status = method === "PATCH" && this.#modes.ecr ? 201 : 202;
      return { status, headers: { location: `/v2/${repository}/blobs/uploads/${id}` } };
    }
    if (url.searchParams.get("digest") !== digestOf(bytes)) return errorResponse(400, "DIGEST_INVALID", "wrong digest");
    return { status: 201, headers: { "docker-content-digest": this.addBlob(bytes).digest } };
  }

  /** Undefined if the request is authorized. */
  #challenge({ url, authorization }: Received, needs?: string): MockResponse | undefined {
    const { ecr, gitea, harbor, negotiate, separateTokenServer } = this.#modes;
    const token = this.#tokens.get(authorization ?? "");
    const isValid = token && this.#clock.steady() < token.expires && (!needs || token.grants.includes(needs));
    if (ecr ? authorization === basic : isValid) return undefined;
    const realm = `${separateTokenServer ? this.sideUrl : url.origin}/token`;
    const scope = needs ? `,scope="${needs.replace(/:push$/, ":pull,push")}"` : "";
    const bearer = `Bearer realm="${realm}",service="mock"${scope}`;
    const challenges =
      ecr || (harbor && authorization)
        ? ['Basic realm="mock"']
        : [...(negotiate ? ["Negotiate"] : []), bearer, ...(gitea ? ['Basic realm="Gitea Container Registry"'] : [])];
    return errorResponse(401, "UNAUTHORIZED", "authentication required", { "www-authenticate": challenges });
  }

  #token({ url, authorization }: Received): MockResponse {
    if (authorization && authorization !== basic) {
      return { status: 401, body: JSON.stringify({ details: "incorrect username or password" }) };
    }
    const grants: string[] = [];
    for (const scope of url.searchParams.getAll("scope")) {
      const [, repository = "", list = ""] = scope.split(":");
      const actions = list.split(",").filter((action) => authorization || (this.#modes.public && action === "pull"));
      if (this.#modes.google && !this.#repositories.has(repository)) {
        return errorResponse(403, "DENIED", "Permission denied on resource (or it may not exist)");
      }
      if (actions.includes("push")) this.#repositories.add(repository);
      if (this.#modes.quay && !this.#repositories.has(repository)) continue;
      grants.push(...actions.map((action) => `repository:${repository}:${action}`));
    }
    return { status: 200, body: JSON.stringify({ token: this.issueToken(grants), expires_in: TOKEN_LIFETIME_S }) };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
    await Promise.all(this.#servers.map((server) => new Promise((resolve) => server.close(resolve))));
  }
}

/** Until disposed, only these names resolve, and no DNS query is sent. */
export function knownHosts(hosts: Readonly<Record<string, readonly string[]>>): Disposable {
  return useResolver(async (name) => {
    const addresses = hosts[name];
    if (!addresses) throw Object.assign(new Error(`getaddrinfo ENOTFOUND ${name}`), { code: "ENOTFOUND" });
    return addresses.map((address) => ({ address, family: isIP(address) }));
  });
}
