/** The stored records of HTTPS: a domain with a certificate, one with wrong DNS, and an outdated proxy. The keys were made for it. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { accountThumbprint, parseCertificate } from "../../src/swarm/https/certificate.ts";
import { mayTryBlind, renewable } from "../../src/swarm/https/orders.ts";
import { domainRecords, httpsSettings, outdatedProxies } from "../../src/swarm/https/records.ts";

function swarmOf(fixture: string) {
  const stored = JSON.parse(readFileSync(new URL(`fixtures/${fixture}.json`, import.meta.url), "utf8"));
  return {
    internalSecrets: (prefix: string) =>
      Object.keys(stored)
        .filter((name) => name.startsWith(prefix))
        .map((name) => ({ name, data: Buffer.from(JSON.stringify(stored[name])), version: 1n })),
  };
}

test("a stored domain keeps the copy of its own certificate", () => {
  const parsed = parseCertificate(domainRecords(swarmOf("https-2")).get("a.example.com")?.ownCertificate?.pem ?? "");
  assert.ok(typeof parsed === "object" && parsed.covers("a.example.com"));
});

test("stored HTTPS records keep the account, the certificates and the retry times", () => {
  const swarm = swarmOf("https-1");
  const { accountKey = "", directory = "", trustedProxies } = httpsSettings(swarm) ?? {};
  assert.match(accountThumbprint(accountKey), /^[\w-]{43}$/);
  assert.deepEqual([trustedProxies, outdatedProxies(swarm)[0]?.nodeId], [["192.0.2.0/24"], "n1"]);
  const [issued = {}, waiting = {}] = domainRecords(swarm).values();
  const now = 1_700_000_600_000;
  const parsed = parseCertificate(renewable(issued, directory, now)?.pem ?? "");
  assert.ok(typeof parsed === "object" && parsed.covers("a.example.com"));
  assert.deepEqual(
    [mayTryBlind(waiting, directory, now), mayTryBlind(waiting, directory, now + 86_400_000)],
    [false, true],
  );
});

test("a stored domain keeps the owners of its paths, and the end of a rate limit", () => {
  const { pathOwners, attempts } = domainRecords(swarmOf("https-3")).get("a.example.com") ?? {};
  assert.deepEqual([pathOwners, attempts?.limitedUntil], [{ "/api": "k2v8wq0c1n5t7x9z3b6d4f8hj" }, 1_700_432_000_000]);
});
