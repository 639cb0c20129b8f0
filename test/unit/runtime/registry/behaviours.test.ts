/** The registry client against each mode of the mock registry. No name is resolved by the system. */
// @isolated: it changes the trusted certificates of its process.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { after, afterEach, beforeEach, describe, test } from "node:test";
import { connect } from "node:tls";
import { registryAuthFromHeader } from "../../../../src/api/images.ts";
import { decodeRegistryAuth } from "../../../../src/engine/swarm/task-io.ts";
import { mediaTypes } from "../../../../src/runtime/images/manifest.ts";
import { parseReference } from "../../../../src/base/image-reference.ts";
import { useProxies } from "../../../../src/base/http/agents.ts";
import { secureContextFor } from "../../../../src/base/http/certificates.ts";
import { mergeScopes, parseChallenge } from "../../../../src/runtime/registry/auth-challenge.ts";
import { RegistryClient } from "../../../../src/runtime/registry/client.ts";
import { sendToRegistry } from "../../../../src/runtime/registry/http.ts";
import { login } from "../../../../src/runtime/registry/login.ts";
import { noProxies } from "../../../../src/base/http/proxy.ts";
import { useResolver } from "../../../../src/base/http/resolver.ts";
import { requestRetries, retry } from "../../../../src/runtime/registry/retry.ts";
import { noRules, parseRules } from "../../../../src/runtime/registry/registry-config.ts";
import { hasBlob, putBlob, putManifest } from "../../../../src/runtime/registry/upload.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import {
  account,
  digestOf,
  errorResponse,
  knownHosts,
  MockRegistry,
  type MockResponse,
  type RegistryModes,
  TOKEN_LIFETIME_S,
} from "../../../support/mock-registry.ts";
import { hold } from "../../../support/wait.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-registry-"));
after(() => rmSync(dir, { recursive: true }));

/** Creates NAME.key and NAME.crt. */
function certify(name: string, extension: string, issuer?: string): void {
  const openssl = (...args: string[]) => execFileSync("openssl", args, { cwd: dir, stdio: "pipe" });
  const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", `${name}.key`];
  openssl("req", ...key, "-subj", `/CN=${name}`, "-out", "csr");
  writeFileSync(join(dir, "extension"), extension);
  const signer = issuer ? ["-CA", `${issuer}.crt`, "-CAkey", `${issuer}.key`] : ["-key", `${name}.key`];
  openssl("x509", "-req", "-in", "csr", ...signer, "-extfile", "extension", "-out", `${name}.crt`);
}
certify("root", "basicConstraints=CA:TRUE");
certify("unrelated", "basicConstraints=CA:TRUE");
certify("intermediate", "basicConstraints=CA:TRUE", "root");
certify("server", "subjectAltName=DNS:registry.test,DNS:harbor,DNS:registry-1.docker.io", "intermediate");
const read = (name: string) => readFileSync(join(dir, name));
const tls = { key: read("server.key"), cert: Buffer.concat([read("server.crt"), read("intermediate.crt")]) };

beforeEach(() => {
  knownHosts({});
  process.env.SSL_CERT_FILE = join(dir, "root.crt");
});
afterEach(() => useProxies(noProxies));

/** Every wait ends immediately and is recorded. */
class SkippingClock extends VirtualClock {
  readonly waits: number[] = [];

  override after(ms: number, fn: () => void): () => void {
    this.waits.push(ms);
    this.advance(ms);
    const immediate = setImmediate(fn);
    return () => clearImmediate(immediate);
  }
}

const layer = Buffer.from("the bytes of a layer");
const blob = { mediaType: "", digest: digestOf(layer), size: layer.length };
const manifest = Buffer.from('{"schemaVersion":2}');
const sum = (numbers: readonly number[]) => numbers.reduce((all, one) => all + one, 0);

/** A registry that has app:1. */
async function stocked(modes: RegistryModes = {}): Promise<MockRegistry> {
  const registry = await MockRegistry.start(modes);
  registry.addBlob(layer);
  registry.addManifest("app", "1", mediaTypes.ociManifest, manifest);
  return registry;
}

/** One with a trusted certificate that is reached through the proxy: unlike one on the loopback, it is not insecure. */
async function secure(modes: RegistryModes = {}): Promise<MockRegistry> {
  const registry = await stocked({ tls, name: "registry.test", ...modes });
  useProxies({ http: "", https: registry.sideUrl, none: "" });
  return registry;
}

async function clientOf(registry: MockRegistry, options: ConstructorParameters<typeof RegistryClient>[1] = {}) {
  const client = new RegistryClient(parseReference(`${registry.host}/app`), { patient: true, ...options });
  await client.connect();
  return client;
}

const download = async (client: RegistryClient) =>
  Buffer.concat(await Array.fromAsync(client.blob(blob.digest, blob.size)));

async function push(client: RegistryClient): Promise<void> {
  if (!(await hasBlob(client, blob.digest))) await putBlob(client, blob, () => Readable.from([layer]));
  await putManifest(client, "1", manifest, mediaTypes.ociManifest);
}

/** Responds so to the first `times` requests whose method and path match. */
function failing(registry: MockRegistry, pattern: RegExp, times: number, response: MockResponse): void {
  let left = times;
  registry.intercept = ({ method, url }) =>
    pattern.test(`${method} ${url.pathname}`) && left-- > 0 ? response : undefined;
}

describe("authentication", () => {
  for (const mode of ["standard", "ecr", "gitea", "negotiate", "quay", "harbor", "hidden", "objectStore"]) {
    test(`login, first push and pull: ${mode}`, async () => {
      await using registry = await MockRegistry.start({ [mode]: true });
      const serveraddress = registry.host;
      await login({ ...account, serveraddress });
      await assert.rejects(login({ ...account, password: "wrong", serveraddress }), { code: "unauthorized" });
      await push(await clientOf(registry, { auth: account, actions: "pull,push" }));
      const client = await clientOf(registry, { auth: account });
      assert.deepEqual((await client.manifest("1")).bytes, manifest);
      assert.deepEqual(await download(client), layer);
      await assert.rejects((await clientOf(registry)).manifest("1"), { code: "notFound" });
    });
  }

  test("challenges are split at schemes, not at commas in values", () => {
    const bearer = { scheme: "bearer", parameters: { realm: "https://a/t", service: "x, Basic y" } };
    const text = 'Bearer realm="https://a/t", service="x, Basic y"';
    for (const header of [`${text}, Basic realm="b"`, `Basic realm="b", ${text}`, `Negotiate YWJj==, NTLM, ${text}`]) {
      assert.deepEqual(parseChallenge(header), bearer, header);
    }
    assert.equal(parseChallenge('Negotiate, Basic realm="b"')?.scheme, "basic");
    assert.equal(parseChallenge("Negotiate"), undefined);
    assert.deepEqual(mergeScopes(["repository:a:pull", "aws", "", "repository:a:push,pull"]), [
      "repository:a:pull,push",
      "aws",
    ]);
  });

  test("login requests no scope, and reports the token server's reason", async () => {
    await using registry = await MockRegistry.start({ google: true });
    await login({ ...account, serveraddress: registry.host });
    assert.deepEqual(registry.tokenScopes, [[]]);
    await assert.rejects(login({ ...account, password: "wrong", serveraddress: registry.host }), {
      message: `Get "http://${registry.host}/v2/": unauthorized: incorrect username or password`,
    });
    registry.intercept = () => ({ status: 404 });
    await assert.rejects(login({ ...account, serveraddress: registry.host }), /failed with status: 404 Not Found$/);
  });

  test("login contacts the named host, also one without a dot", async () => {
    await using registry = await secure();
    for (const [serveraddress, target] of [
      ["harbor", "harbor:443"],
      ["https://harbor/v2/", "harbor:443"],
      ["https://index.docker.io/v1/", "registry-1.docker.io:443"],
      ["", "registry-1.docker.io:443"],
    ] as const) {
      registry.requests.length = 0;
      await login({ ...account, serveraddress });
      assert.deepEqual([...new Set(registry.requests.map(({ url }) => `${url.host}:443`))], [target], serveraddress);
    }
    for (const serveraddress of ["a b", "https://", "ftp://harbor", "harbor:port"]) {
      await assert.rejects(login({ ...account, serveraddress }), { code: "invalid" }, serveraddress);
    }
  });

  test("a push requests one token with both actions, and continues after a denied existence check", async () => {
    await using registry = await MockRegistry.start({ quay: true });
    failing(registry, /^HEAD/, 9, { status: 403 });
    await push(await clientOf(registry, { auth: account, actions: "pull,push" }));
    assert.deepEqual(registry.tokenScopes, [["repository:app:pull,push"]]);
    assert.deepEqual(registry.blobs.get(blob.digest), layer);
  });

  test("a token is renewed when it expires, once for all layers, and when Harbor rejects it early", async () => {
    const clock = new SkippingClock();
    await using registry = await stocked({ harbor: true, public: true, clock });
    const client = await clientOf(registry, { clock });
    await client.manifest("1");
    clock.advance(TOKEN_LIFETIME_S * 500);
    await download(client);
    assert.equal(registry.tokenScopes.length, 1);
    clock.advance(TOKEN_LIFETIME_S * 500);
    registry.requests.length = 0;
    await Promise.all([download(client), download(client), download(client)]);
    assert.equal(registry.requests.length, 4, "one token request, and no rejected download");
    registry.revokeTokens();
    assert.deepEqual(await download(client), layer);
  });

  test("a registry token from the API or a task is sent as it is", async () => {
    await using registry = await stocked();
    const registrytoken = registry.issueToken(["repository:app:pull"]);
    const encoded = Buffer.from(JSON.stringify({ registrytoken })).toString("base64url");
    for (const auth of [registryAuthFromHeader(encoded), decodeRegistryAuth(encoded)]) {
      assert.deepEqual(await download(await clientOf(registry, { ...(auth && { auth }) })), layer);
    }
    assert.deepEqual(registry.tokenScopes, []);
  });

  test("a challenge from the target of a redirect gets no credentials (CVE-2020-15157)", async () => {
    await using registry = await stocked({ objectStore: true });
    const challenge = `Bearer realm="${registry.sideUrl}/token"`;
    failing(registry, /objects/, 9, { status: 401, headers: { "www-authenticate": challenge } });
    await assert.rejects(download(await clientOf(registry, { auth: account })), /pull access denied/);
    const side = registry.requests.filter(({ url }) => url.origin === registry.sideUrl);
    assert.deepEqual(
      side.map(({ authorization, url }) => [authorization?.split(" ")[0], url.searchParams.get("account")]),
      [
        [undefined, null],
        [undefined, null],
        ["Bearer", null],
      ],
    );
    const own = registry.requests.find(({ url }) => url.pathname.includes("/blobs/"));
    assert.notEqual(side.at(-1)?.authorization, own?.authorization);
  });

  test("a name that redirects to another registry pulls its public images, with an anonymous token", async () => {
    for (const isPublic of [true, false]) {
      await using registry = await stocked({ public: isPublic, objectStore: true, google: true });
      await using front = await MockRegistry.start();
      front.intercept = ({ url }) => ({
        status: 307,
        headers: { location: `http://${registry.host}${url.pathname.replace("/alias/", "/app/")}` },
      });
      const client = new RegistryClient(parseReference(`${front.host}/alias`), { auth: account });
      await client.connect();
      if (isPublic) {
        assert.deepEqual((await client.manifest("1")).bytes, manifest);
        assert.deepEqual(await download(client), layer);
        assert.deepEqual(registry.tokenScopes, [["repository:app:pull"]]);
        registry.revokeTokens();
        assert.deepEqual(await download(client), layer);
      } else await assert.rejects(client.manifest("1"), /pull access denied/);
      await assert.rejects(login({ ...account, serveraddress: front.host }), { code: "unauthorized" });
      for (const { authorization, url } of [...front.requests, ...registry.requests])
        if (authorization) assert.match(`${authorization} ${url.pathname}`, /^Bearer \S+ \/v2\/app\//);
    }
  });

  test("the scope of the API root's challenge is not requested", async () => {
    await using registry = await stocked({ public: true });
    const challenge = `Bearer realm="http://${registry.host}/token",scope="repository:user/image:pull"`;
    failing(registry, /\/v2\/$/, 1, { status: 401, headers: { "www-authenticate": challenge } });
    assert.deepEqual(await download(await clientOf(registry)), layer);
    assert.deepEqual(registry.tokenScopes, [["repository:app:pull"]]);
  });

  test("a secure registry's token server must use TLS; an insecure registry's need not", async () => {
    await using registry = await secure();
    const challenge = `Bearer realm="http://tokens.test:${registry.sidePort}/token"`;
    failing(registry, /\/v2\/$/, 9, { status: 401, headers: { "www-authenticate": challenge } });
    useProxies({ http: registry.sideUrl, https: registry.sideUrl, none: "" });
    await assert.rejects(download(await clientOf(registry, { auth: account })), /credentials over plain HTTP/);
    assert.deepEqual(registry.tokenScopes, []);
    const rules = parseRules([registry.host], []);
    assert.deepEqual(await download(await clientOf(registry, { auth: account, rules })), layer);
  });
});

describe("transport", () => {
  test("blobs follow a redirect from HTTPS to HTTP, without credentials; a tag only from an insecure registry", async () => {
    await using registry = await secure({ objectStore: true });
    const client = await clientOf(registry, { auth: account });
    assert.deepEqual(await download(client), layer);
    assert.deepEqual(
      [registry.requests.at(-1)?.url.origin, registry.requests.at(-1)?.authorization],
      [registry.sideUrl, undefined],
    );
    const location = `${registry.sideUrl}/objects/${registry.addBlob(manifest).digest}`;
    failing(registry, /manifests/, 9, { status: 307, headers: { location } });
    assert.deepEqual((await client.manifest(digestOf(manifest))).bytes, manifest);
    await assert.rejects(client.manifest("1"), /redirects from https to http:/);
    const insecure = await clientOf(registry, { auth: account, rules: parseRules([registry.host], []) });
    assert.deepEqual((await insecure.manifest("1")).bytes, manifest);
  });

  test("a name that resolves to the loopback is insecure: plain HTTP, or any certificate", async () => {
    knownHosts({ "registry.lan": ["127.0.0.1"] });
    for (const modes of [{}, { tls }, { separateTokenServer: true }]) {
      await using registry = await stocked({ name: "registry.lan", ...modes });
      assert.deepEqual(await download(await clientOf(registry, { auth: account })), layer);
    }
  });

  test("a name that resolves into an insecure subnet is insecure; Docker Hub never is", async () => {
    // All connections go through the proxy, so nothing is sent to these addresses.
    await using registry = await secure({ name: "registry.lan" });
    knownHosts({ "registry.lan": ["192.0.2.7"], "registry-1.docker.io": ["192.0.2.7"] });
    const rules = parseRules(["192.0.2.0/24"], []);
    assert.deepEqual(await download(await clientOf(registry, { auth: account, rules })), layer);
    for (const other of [noRules, parseRules(["198.51.100.0/24", "::/0"], [])]) {
      await assert.rejects(clientOf(registry, { rules: other }), /does not match certificate's altnames/);
    }
    process.env.SSL_CERT_FILE = join(dir, "unrelated.crt");
    await assert.rejects(new RegistryClient(parseReference("app"), { rules }).connect(), /unknown authority/);
  });

  test("an insecure name stays at the addresses that made it insecure", async () => {
    await using registry = await stocked({ name: "registry.lan" });
    registry.intercept = ({ url }) =>
      url.pathname === "/v2/" ? { status: 200, headers: { connection: "close" } } : undefined;
    knownHosts({ "registry.lan": ["127.0.0.1"] });
    const client = await clientOf(registry, { auth: account });
    knownHosts({});
    assert.deepEqual(await download(client), layer);
  });

  test("certs.d may hold the root, an intermediate or the server's own certificate", async () => {
    await using registry = await stocked({ tls });
    process.env.SSL_CERT_FILE = join(dir, "unrelated.crt");
    const handshake = (name: string) => {
      mkdirSync(join(dir, name, "registry.test"), { recursive: true });
      copyFileSync(join(dir, `${name}.crt`), join(dir, name, "registry.test/ca.crt"));
      const secureContext = secureContextFor("registry.test", join(dir, name));
      return new Promise<void>((resolve, reject) => {
        const socket = connect({ host: "127.0.0.1", port: registry.port, servername: "registry.test", secureContext });
        socket.on("error", reject).on("secureConnect", () => socket.end(resolve));
      });
    };
    for (const name of ["root", "intermediate", "server"]) await handshake(name);
    await assert.rejects(handshake("unrelated"), { code: "UNABLE_TO_GET_ISSUER_CERT_LOCALLY" });
  });

  test("name resolution and a proxy's tunnel may take longer than an idle connection lasts", async () => {
    await using registry = await secure();
    registry.tunnelDelayMs = 5_500;
    useResolver(() => hold("a slow resolver", 5_500).then(() => [{ address: "127.0.0.1", family: 4 }]));
    const urls = [`https://${registry.host}/v2/`, `http://slow.test:${registry.sidePort}/v2/`];
    const responses = await Promise.all(urls.map((url) => sendToRegistry(new URL(url))));
    assert.deepEqual(
      responses.map(({ status }) => status),
      [401, 401],
    );
  });

  test("connecting times out, can be cancelled, and is retried once", async () => {
    await using registry = await secure();
    registry.tunnelDelayMs = 60_000;
    useResolver(() => new Promise(() => {}));
    for (const url of [new URL(`https://${registry.host}/`), new URL("http://slow.test/")]) {
      const clock = new SkippingClock();
      let attempts = 0;
      const attempt = () => {
        attempts++;
        clock.advance(30_000);
        return sendToRegistry(url, { connectTimeoutMs: 20 });
      };
      await assert.rejects(retry(attempt, { policy: requestRetries, clock }), /timeout after .* while connecting to/);
      assert.equal(attempts, 2);
      await assert.rejects(sendToRegistry(url, { signal: AbortSignal.timeout(20) }), { name: "TimeoutError" });
    }
  });

  test("every address of a name is tried, and each failure is reported", async () => {
    await using registry = await stocked({ name: "registry.lan" });
    knownHosts({ "registry.lan": ["127.0.0.2", "127.0.0.1"], "down.lan": ["127.0.0.2", "127.0.0.3"] });
    assert.deepEqual(await download(await clientOf(registry, { auth: account })), layer);
    await assert.rejects(
      login({ ...account, serveraddress: `down.lan:${registry.port}` }),
      /: connect ECONNREFUSED 127\.0\.0\.2:\d+; connect ECONNREFUSED 127\.0\.0\.3:\d+$/,
    );
  });
});

describe("outages and rate limits", () => {
  test("a layer is retried for 50 s in all, as by Docker, and longer with more attempts", async () => {
    await using registry = await stocked({ public: true });
    const clock = new SkippingClock();
    registry.intercept = ({ url }) =>
      /blobs/.test(url.pathname) && clock.steady() < 50_000 ? { status: 503 } : undefined;
    assert.deepEqual(await download(await clientOf(registry, { clock })), layer);
    failing(registry, /blobs/, 99, { status: 503 });
    for (const [attempts, totalMs] of [
      [5, 50_000],
      [6, 75_000],
    ] as const) {
      clock.waits.length = 0;
      await assert.rejects(download(await clientOf(registry, { clock, attempts })), /status 503/);
      assert.equal(sum(clock.waits), totalMs);
    }
  });

  test("so is a layer whose registry has stopped listening", async () => {
    const registry = await stocked({ public: true });
    const clock = new SkippingClock();
    const client = await clientOf(registry, { clock });
    await registry[Symbol.asyncDispose]();
    await assert.rejects(download(client), /ECONNREFUSED/);
    assert.equal(sum(clock.waits), 50_000);
  });

  test("a download that waits for a retry can be cancelled", async () => {
    await using registry = await stocked({ public: true });
    failing(registry, /blobs/, 99, { status: 503, headers: { "retry-after": "60" } });
    const cancel = new AbortController();
    const options = { signal: cancel.signal, onRetry: () => cancel.abort(new Error("cancelled")) };
    await assert.rejects(
      Array.fromAsync((await clientOf(registry)).blob(blob.digest, blob.size, options)),
      /cancelled/,
    );
  });

  test("every kind of request is retried after a rate limit, and honours Retry-After in seconds or as a date", async () => {
    const date = { date: "Wed, 01 Jan 2020 00:00:00 GMT", "retry-after": "Wed, 01 Jan 2020 00:00:07 GMT" };
    for (const response of [
      { status: 429, headers: { "retry-after": "7" } },
      { status: 503, headers: date },
      { status: 429 },
      { status: 408 },
    ]) {
      for (const request of [
        /token/,
        /HEAD/,
        /POST/,
        /PATCH/,
        /PUT.*uploads/,
        /PUT.*manifests/,
        /GET.*manifests/,
        /GET.*blobs/,
      ]) {
        await using registry = await MockRegistry.start();
        const clock = new SkippingClock();
        failing(registry, request, 1, response);
        const client = await clientOf(registry, { auth: account, actions: "pull,push", clock });
        await push(client);
        await client.manifest("1");
        assert.deepEqual(await download(client), layer);
        assert.deepEqual(clock.waits, [response.headers ? 7_000 : 250], `${response.status} ${request}`);
      }
    }
  });

  test("a rate limit that lasts is reported with its prefix once, and immediately if its end is far", async () => {
    await using registry = await stocked({ public: true });
    const clock = new SkippingClock();
    const client = await clientOf(registry, { clock });
    const limit = "You have reached your pull rate limit.";
    for (const [response, message, attempts] of [
      [errorResponse(429, "TOOMANYREQUESTS", limit), `toomanyrequests: ${limit}`, 5],
      [
        errorResponse(429, "TOOMANYREQUESTS", limit, { "retry-after": "21600" }),
        `toomanyrequests: ${limit} (retry after 21600 s)`,
        1,
      ],
      [{ status: 429, headers: { "retry-after": "-1" } }, "toomanyrequests: status 429", 5],
    ] as const) {
      failing(registry, /manifests/, attempts, response);
      await assert.rejects(client.manifest("1"), { message });
      assert.equal(clock.waits.splice(0).length, attempts - 1);
    }
  });
});
