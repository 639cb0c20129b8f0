/** The bundled lego against a CA on loopback that asks it to wait. */
import assert from "node:assert/strict";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { CaRateLimit, runLego } from "../../src/swarm/https/lego.ts";
import { writeCertificates } from "../support/certificates.ts";

const HOUR_MS = 3_600_000;

/** Returns the error of an order that the CA refuses in these ways, one after the other. */
async function refusedOrder(...refusals: (readonly [status: number, type: string, retryAfter: string])[]) {
  await using held = new AsyncDisposableStack();
  const dir = held.adopt(mkdtempSync(join(tmpdir(), "skein-lego-")), removeTree);
  const { server: files } = await writeCertificates(dir, ["server"], ["127.0.0.1"]);
  const server = createServer({ cert: readFileSync(files.cert), key: readFileSync(files.key) }, (request, response) => {
    const at = (path: string) => `https://${request.headers.host}/${path}`;
    const reply = (status: number, body: object, headers = {}) =>
      response
        .writeHead(status, { "replay-nonce": "abc", location: at("account/1"), ...headers })
        .end(JSON.stringify(body));
    if (request.url === "/dir")
      return reply(200, { newNonce: at("nonce"), newAccount: at("account"), newOrder: at("order") });
    if (request.url !== "/order") return reply(200, { status: "valid" });
    const [status, type, retryAfter] = refusals.shift() ?? [400, "malformed", ""];
    const problem = { type: `urn:ietf:params:acme:error:${type}`, detail: `the reason of ${type}`, status };
    return reply(status, problem, { "retry-after": retryAfter });
  });
  await once(held.use(server).listen(0, "127.0.0.1"), "listening");
  const { privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  const settings = {
    email: "ops@shop.test",
    directory: `https://127.0.0.1:${(server.address() as AddressInfo).port}/dir`,
    directoryCa: readFileSync(files.ca, "utf8"),
    accountKey: String(privateKey.export({ type: "sec1", format: "pem" })),
  };
  const signal = new AbortController().signal;
  const request = { settings, domain: "shop.test", current: undefined, usesAri: true, signal };
  return await runLego(`test${process.pid}`, request).catch((error: unknown) => error);
}

test("a rate limit ends the run with the CA's reason and time", async () => {
  const error = await refusedOrder([429, "rateLimited", "108000"]);
  assert.ok(error instanceof CaRateLimit, String(error));
  assert.match(error.message, /^acme: error: 429 .*rateLimited :: the reason of rateLimited$/);
  assert.equal(error.retryInMs, 30 * HOUR_MS);
});

test("so does a CA that is unavailable for a stated time", async () => {
  const error = await refusedOrder([503, "serverInternal", "3600"]);
  assert.ok(error instanceof CaRateLimit, String(error));
  assert.deepEqual([error.message, error.retryInMs], ["the CA responded with status 503", HOUR_MS]);
});

test("lego waits out a short limit, and a later error is reported as it is", async () => {
  const error = await refusedOrder([429, "rateLimited", "1"], [400, "rejectedIdentifier", ""]);
  assert.ok(!(error instanceof CaRateLimit));
  assert.match(String(error), /acme: error: 400 .*the reason of rejectedIdentifier$/);
});
