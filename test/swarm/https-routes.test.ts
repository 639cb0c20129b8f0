/** Paths, redirects, wildcards and passwords in HAProxy. It needs a network the first time. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { CERTIFICATE_LABEL, PASSWORD_LABEL, REDIRECTS_LABEL } from "../../src/base/net/https-labels.ts";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { httpsFindings } from "../../src/diagnostics/health/https-findings.ts";
import { debianLatest } from "../support/debian-latest.ts";
import { localProxy } from "../support/https/local-proxy.ts";
import { selfSigned } from "../support/https/own-certificate.ts";
import { hashes, PASSWORD } from "../support/https/passwords.ts";

const A = "a.example.com";
const B = "b.example.com";
const C = "c.example.com";

test("the longest prefix wins at a segment's boundary, and the path is passed on unchanged", async (t) => {
  const proxy = await localProxy(t);
  await proxy.site("web", A);
  await proxy.site("api", `${A}/api, ${B}/api`);
  await proxy.site("v2", `${A}/api/v2`);
  await proxy.start();
  const wanted = {
    web: ["/", "/apiary", "/API", "/?/api/", "/x/api", "/api%2Fv2"],
    api: ["/api", "/api/", "/api?x=/v2", "/api/v22", "/api/a%20b/../c"],
    v2: ["/api/v2", "/api/v2/x"],
  };
  for (const [name, paths] of Object.entries(wanted)) {
    for (const path of paths) {
      const { service, url } = await proxy.echo(`https://${A}${path}`);
      assert.deepEqual([service, url], [name, path]);
    }
  }
  assert.equal((await proxy.echo(`https://${A}`, { method: "OPTIONS", path: "*" })).service, "web");
  assert.equal((await proxy.fetch(`https://${B}/`)).status, 404);
  assert.equal((await proxy.fetch(`https://${A}/`, { headers: { host: `${A}/api` } })).status, 400);
});

test("a redirect keeps the path and the query, and still answers the CA", async (t) => {
  const proxy = await localProxy(t);
  await proxy.site("web", `${A}, ${C}`, { [REDIRECTS_LABEL]: B });
  await proxy.start();
  for (const scheme of ["http", "https"]) {
    for (const path of ["/", "/a%2Fb//c?d=e&f=%20"]) {
      const { status, headers } = await proxy.fetch(`${scheme}://${B}${path}`);
      assert.deepEqual([status, headers.location], [308, `https://${A}${path}`]);
    }
  }
  assert.match((await proxy.fetch(`http://${B}/.well-known/acme-challenge/token`)).body, /^token\./);
});

test("a wildcard stands for one part of a name, and an exact name wins with all of its paths", async (t) => {
  const proxy = await localProxy(t);
  const { world } = proxy;
  await world.secret("tls", (await selfSigned(["*.example.com"], { from: world.clock.now() })).pem);
  await proxy.site("any", "*.example.com", { [CERTIFICATE_LABEL]: "tls" });
  await proxy.site("api", `*.example.com/api, ${B}/api`);
  await proxy.site("exact", A);
  await proxy.start();
  const served = async (url: string) => {
    const [response] = await once(proxy.open(url).end(), "response");
    const { subjectaltname } = response.socket.getPeerCertificate();
    return [JSON.parse((await response.toArray()).join("")).service, subjectaltname.includes("*")];
  };
  assert.deepEqual(await served("https://x.example.com/"), ["any", true]);
  assert.deepEqual(await served("https://x.example.com/api"), ["api", true]);
  assert.deepEqual(await served(`https://${A}/api`), ["exact", false]);
  assert.equal((await proxy.fetch(`https://${B}/`)).status, 404);
  assert.equal((await proxy.fetch("http://x.example.com/p")).headers.location, "https://x.example.com/p");
  for (const host of ["example.com", "x.y.example.com", ".example.com"])
    assert.equal((await proxy.fetch("http://any/", { headers: { host } })).status, 404, host);
});

const ODD_USER = 'ü "$HOME" \'#\\';
const login = (user: string, password: string, localAddress = "127.85.0.1") => ({
  auth: `${user}:${password}`,
  localAddress,
});

/** `A` has a password on the service of one of its paths, `B` has none, and `C` has other users. */
async function lockedSites(t: TestContext) {
  const proxy = await localProxy(t);
  const users = [...Object.entries(hashes), [ODD_USER, hashes.bcrypt]].map((entry) => entry.join(":"));
  await proxy.world.secret("users", users.join("\n"));
  await proxy.world.secret("others", `other:${hashes.bcrypt}`);
  await proxy.site("web", `${A}, ${B}`);
  await proxy.site("api", `${A}/api`, { [PASSWORD_LABEL]: "users" });
  await proxy.site("other", C, { [PASSWORD_LABEL]: "others" });
  const status = async (domain: string, options = {}) => (await proxy.fetch(`https://${domain}/`, options)).status;
  return { ...proxy, status };
}

test("a password covers all paths of its domain, and no other domain", async (t) => {
  const proxy = await lockedSites(t);
  await proxy.start();
  for (const path of ["/", "/api", "/.well-known/skein/health/../../../api", "/.well-known/acme-challenge/../x"]) {
    const { status, headers } = await proxy.fetch(`https://${A}${path}`);
    assert.deepEqual([status, headers["www-authenticate"]?.slice(0, 5)], [401, "Basic"], path);
  }
  assert.equal(await proxy.status(B, { headers: { host: "A.example.com.:443" } }), 401);
  for (const user of [...Object.keys(hashes), ODD_USER]) {
    const { headers } = await proxy.echo(`https://${A}/`, login(user, PASSWORD));
    assert.equal(headers.authorization, undefined);
    assert.equal(await proxy.status(A, login(user, "wrong")), 401);
  }
  assert.deepEqual(
    [await proxy.status(C, login("bcrypt", PASSWORD)), await proxy.status(C, login("other", PASSWORD))],
    [401, 200],
  );
  assert.equal(
    (await proxy.echo(`https://${B}/`, { headers: { authorization: "Bearer x" } })).headers.authorization,
    "Bearer x",
  );
  assert.equal((await proxy.fetch(`http://${A}/`)).status, 308);
  for (const path of ["skein/health", "acme-challenge/token"])
    assert.equal((await proxy.fetch(`http://${A}/.well-known/${path}`)).status, 200);
});

test("wrong passwords are limited for each address, and block neither other sites nor those who are admitted", async (t) => {
  const proxy = await lockedSites(t);
  await proxy.start();
  const hashed = async (address: string) => {
    const statuses = [];
    for (let guess = 0; guess < 15; guess++)
      statuses.push(await proxy.status(A, login("bcrypt", `guess ${guess}`, address)));
    assert.ok(statuses.every((status) => status === 401 || status === 429));
    return statuses.filter((status) => status === 401).length;
  };
  for (let visit = 0; visit < 15; visit++) await proxy.status(A, { localAddress: "127.85.0.1" });
  assert.equal(await proxy.status(A, login("bcrypt", PASSWORD)), 200);
  assert.equal(await hashed("127.85.0.1"), 10);
  const others = [login("sha256", PASSWORD), login("bcrypt", PASSWORD), login("sha256", PASSWORD, "127.85.0.2")];
  assert.deepEqual(await Promise.all(others.map((options) => proxy.status(A, options))), [429, 200, 200]);
  assert.deepEqual(
    [await proxy.status(A, login("bcrypt", PASSWORD)), await proxy.status(B, login("any", "thing"))],
    [200, 200],
  );
});

test("no password is hashed right after a wrong one, from whichever address", async (t) => {
  const proxy = await lockedSites(t);
  proxy.edits.push(["(last-failure,300) lt 300", "(last-failure,60000) lt 50000"]);
  await proxy.start();
  assert.equal(await proxy.status(A, login("bcrypt", PASSWORD)), 200);
  assert.equal(await proxy.status(A, login("bcrypt", "wrong", "127.85.0.2")), 401);
  assert.equal(await proxy.status(A, login("bcrypt", "wrong", "127.85.0.3")), 429);
  assert.deepEqual([await proxy.status(A, login("bcrypt", PASSWORD)), await proxy.status(B)], [200, 200]);
});

test("a domain whose password is missing after a rollback admits no request", async (t) => {
  const proxy = await lockedSites(t);
  const { control } = proxy.world;
  const api = () => control.named("service", "api") ?? assert.fail();
  await proxy.world.update(api(), ({ annotations }) => delete annotations?.labels[PASSWORD_LABEL]);
  await control.removeSecret(control.named("secret", "users")?.id ?? "");
  await proxy.world.update(api(), () => {}, true);
  await proxy.start();
  assert.deepEqual(
    [await proxy.status(A), await proxy.status(A, login("bcrypt", PASSWORD)), await proxy.status(B)],
    [503, 503, 200],
  );
  assert.deepEqual(
    httpsFindings(proxy.world.status()).map(({ code }) => code),
    ["https-labels"],
  );
});

test("the guide's nginx passes on the client's address, and can act on it", async (t) => {
  const proxy = await localProxy(t);
  const app = await proxy.site("app", B);
  const front = await proxy.site("nginx", A);
  front.stop();
  const guide = readFileSync(join(import.meta.dirname, "../../docs/https.md"), "utf8");
  const server = (/^```nginx\n(.*?)^```/ms.exec(guide)?.[1] ?? assert.fail("no configuration"))
    .replace("listen 80", `listen ${front.address}:3000`)
    .replace("//app:", `//${app.address}:`)
    .replace("203.0.113.0/24", "127.85.9.0/24");
  const dir = mkdtempSync(join(tmpdir(), "skein-nginx-"));
  t.after(() => removeTree(dir));
  const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${dir}/${name};`);
  const main = `daemon off; master_process off; pid ${dir}/pid; events {} http { access_log off; ${paths.join("")}\n${server}}`;
  writeFileSync(join(dir, "nginx.conf"), main);
  const program = join(debianLatest("nginx", ["nginx"], "bookworm"), "usr/sbin/nginx");
  const nginx = spawn(program, ["-e", "stderr", "-c", join(dir, "nginx.conf")], { stdio: "inherit" });
  t.after(() => nginx.kill("SIGKILL"));
  await proxy.start();
  const { headers } = await proxy.echo(`https://${A}/`, { localAddress: "127.85.0.7" });
  assert.deepEqual(
    [headers.host, headers["x-forwarded-for"], headers["x-forwarded-proto"]],
    [A, "127.85.0.7", "https"],
  );
  assert.equal((await proxy.fetch(`https://${A}/`, { localAddress: "127.85.9.7" })).status, 403);
});
