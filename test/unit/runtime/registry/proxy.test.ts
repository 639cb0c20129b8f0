/** Connections to registries: Go's proxy rules, CONNECT tunnels, and certificate trust. */
// @isolated: it changes the trusted certificates of its process.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createServer as createTlsServer } from "node:https";
import { type AddressInfo, connect, type Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { after, test } from "node:test";
import { proxyEnvironment, useProxies } from "../../../../src/base/http/agents.ts";
import { explainTls, secureContextFor } from "../../../../src/base/http/certificates.ts";
import { masked, noProxies, proxiesFrom, proxyFor } from "../../../../src/base/http/proxy.ts";
import { useResolver } from "../../../../src/base/http/resolver.ts";
import { sendToRegistry } from "../../../../src/runtime/registry/http.ts";
import { readDirectory } from "../../../../src/swarm/https/outside.ts";
import { selfSigned } from "../../../support/https/own-certificate.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-proxy-"));
after(() => rmSync(dir, { recursive: true }));

test("NO_PROXY follows Go's rules", () => {
  const none =
    "localhost, foo.com,.bar.com , *.baz.com,192.0.2.7,10.0.0.0/8,2001:db8::/32,[2001:db9::1]:443,port.com:5000,, :80";
  const proxies = { http: "http://p:1/", https: "http://p:2/", none };
  const direct = (url: string) => proxyFor(new URL(url), proxies) === undefined;
  for (const url of [
    ...["https://foo.com", "https://a.foo.com", "http://FOO.com:8080", "https://a.bar.com", "https://a.baz.com"],
    ...["https://192.0.2.7:5000", "http://10.1.2.3", "https://[2001:db8::5]", "https://[2001:db9::1]"],
    ...["https://port.com:5000", "https://x.port.com:5000"],
    ...["http://localhost:5000", "http://127.0.0.1", "http://127.9.9.9", "https://[::1]:5000"],
  ]) {
    assert.equal(direct(url), true, url);
  }
  for (const url of [
    ...["https://barfoo.com", "https://bar.com", "https://baz.com", "https://foo.com.org", "http://192.0.2.8"],
    ...["https://11.0.0.1", "https://[2001:db9::1]:5000", "https://port.com", "http://example.com"],
  ]) {
    assert.equal(direct(url), false, url);
  }
  assert.equal(proxyFor(new URL("https://example.com"), proxies), "http://p:2/");
  assert.equal(proxyFor(new URL("http://example.com"), proxies), "http://p:1/");
  assert.equal(proxyFor(new URL("http://example.com"), { ...proxies, none: "*" }), undefined);
  assert.equal(proxyFor(new URL("http://example.com"), noProxies), undefined);
});

test("settings override the environment, in upper or lower case", () => {
  const env = { https_proxy: "proxy.example:3128", HTTP_PROXY: "http://a", http_proxy: "http://b", NO_PROXY: "x" };
  const from = (given: { http?: string; https?: string; none?: string }) =>
    proxiesFrom({ http: given.http, https: given.https, none: given.none }, env);
  assert.deepEqual(from({}), { http: "http://a/", https: "http://proxy.example:3128/", none: "x" });
  assert.deepEqual(from({ https: "", none: "y" }), { http: "http://a/", https: "", none: "y" });
  assert.throws(() => from({ http: "ftp://u:secret@p" }), /not ftp:\/\/xxxxx:xxxxx@p$/);
  assert.equal(masked("http://u:s@p:1/"), "http://xxxxx:xxxxx@p:1/");
});

const listening = (server: Server) =>
  new Promise<number>((resolve) =>
    server.listen(0, "127.0.0.1", () => resolve((server.address() as AddressInfo).port)),
  );

test("a registry that only the proxy can reach, with a certificate of the company's own", async () => {
  const openssl = (...args: string[]) => execFileSync("openssl", args, { cwd: dir, stdio: "pipe" });
  const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"];
  openssl("req", "-x509", ...key, "-subj", "/CN=Company", "-keyout", "ca.key", "-out", "ca.crt");
  writeFileSync(join(dir, "names"), "subjectAltName=DNS:registry.test");
  for (const name of ["server", "client"]) {
    openssl("req", ...key, "-subj", `/CN=${name}`, "-keyout", `${name}.key`, "-out", `${name}.csr`);
    const signed = ["-CA", "ca.crt", "-CAkey", "ca.key", "-CAcreateserial", "-extfile", "names"];
    openssl("x509", "-req", "-in", `${name}.csr`, ...signed, "-out", `${name}.crt`);
  }
  const read = (name: string) => readFileSync(join(dir, name));
  const secure = { key: read("server.key"), cert: read("server.crt") };
  const registry = createTlsServer(secure, (_, response) => response.end("registry"));
  const tunnels: string[] = [];
  // A proxy receives the full URL for http://, and a CONNECT for https://.
  const proxy = createServer((asked, response) => {
    tunnels.push(`GET ${asked.url}`);
    response.end("by proxy");
  });
  const port = await listening(registry);
  proxy.on("connect", (asked, client) => {
    tunnels.push(`${asked.url} ${asked.headers["proxy-authorization"]}`);
    if (!asked.headers["proxy-authorization"]) {
      client.end("HTTP/1.1 407 Proxy Authentication Required\r\n\r\n");
      return;
    }
    const other = connect(port, "127.0.0.1", () => {
      client.write("HTTP/1.1 200 OK\r\n\r\n");
      client.pipe(other).pipe(client);
    });
    for (const socket of [client, other]) socket.on("error", () => {});
  });
  const at = `127.0.0.1:${await listening(proxy)}`;
  const before = process.env.SSL_CERT_FILE;
  const ask = async (url: string) => {
    const response = await sendToRegistry(new URL(url));
    const parts: Buffer[] = [];
    for await (const part of response.body) parts.push(part as Buffer);
    return Buffer.concat(parts).toString();
  };
  try {
    useProxies({ http: `http://${at}/`, https: `http://user:secret@${at}/`, none: "" });
    await assert.rejects(
      ask("https://registry.test/v2/"),
      /x509: certificate signed by unknown authority.*certs\.d\/registry\.test\/ca\.crt/,
    );
    // A change of the system's CA bundle takes effect immediately.
    process.env.SSL_CERT_FILE = join(dir, "ca.crt");
    assert.equal(await ask("https://registry.test/v2/"), "registry");
    assert.equal(tunnels.at(-1), `registry.test:443 Basic ${Buffer.from("user:secret").toString("base64")}`);
    assert.equal(await ask("http://other.test/x"), "by proxy");
    assert.equal(tunnels.at(-1), "GET http://other.test/x");
    assert.equal(proxyEnvironment().https_proxy, `http://user:secret@${at}/`);
    useProxies({ http: "", https: `http://${at}/`, none: "" });
    await assert.rejects(ask("https://registry.test/v2/"), /407 Proxy Authentication Required/);
    useProxies({ http: "", https: "http://user:secret@127.0.0.1:1/", none: "" });
    await assert.rejects(
      ask("https://registry.test/"),
      /^Error: proxy http:\/\/xxxxx:xxxxx@127.0.0.1:1\/: connect ECONNREFUSED/,
    );
  } finally {
    if (before === undefined) delete process.env.SSL_CERT_FILE;
    else process.env.SSL_CERT_FILE = before;
    useProxies(noProxies);
    for (const server of [registry, proxy]) {
      server.closeAllConnections();
      server.close();
    }
  }
});

test("certs.d adds CAs and client certificate pairs, and missing files are named", () => {
  const host = join(dir, "certs.d/r.test:5000");
  mkdirSync(host, { recursive: true });
  const context = (name: string) => secureContextFor(name, join(dir, "certs.d"));
  const common = context("other.test");
  assert.equal(context("third.test"), common, "hosts without files share one");
  copyFileSync(join(dir, "ca.crt"), join(host, "ca.crt"));
  const own = context("r.test:5000");
  assert.notEqual(own, common);
  assert.equal(context("r.test:5000"), own);
  copyFileSync(join(dir, "client.crt"), join(host, "client.cert"));
  assert.throws(() => context("r.test:5000"), /missing key client.key for client certificate client.cert/);
  copyFileSync(join(dir, "client.key"), join(host, "client.key"));
  assert.notEqual(context("r.test:5000"), own);
  rmSync(join(host, "client.cert"));
  assert.throws(() => context("r.test:5000"), /missing client certificate client.cert for key client.key/);
  mkdirSync(join(dir, "certs.d/tls.test:443"));
  copyFileSync(join(dir, "ca.crt"), join(dir, "certs.d/tls.test:443/ca.crt"));
  assert.notEqual(context("tls.test"), common);
  const alert =
    "406D:error:0A000412:SSL routines:ssl3_read_bytes:ssl/tls alert bad certificate:rec.c:918:SSL alert number 42";
  assert.match(
    explainTls(new Error(alert), "h").message,
    /^remote error: tls: bad certificate; .*certs\.d\/h\/client\.cert/,
  );
  const required =
    "40:error:0A00045C:SSL routines:ssl3_read_bytes:tlsv13 alert certificate required:rec.c:9:SSL alert number 116";
  assert.match(explainTls(new Error(required), "h").message, /^remote error: tls: certificate required; /);
  const other = new Error("socket hang up");
  assert.equal(explainTls(other, "h"), other);
});

test("the directory of a private ACME CA is read through the proxy, and only with that CA's certificate", async (t) => {
  const { cert, key } = await selfSigned(["acme.test"]);
  const body = JSON.stringify({ newOrder: "order", meta: { termsOfService: "terms" } });
  const acme = createTlsServer({ cert, key }, (_, response) => response.setHeader("connection", "close").end(body));
  const acmePort = await listening(acme);
  const proxy = createServer().on("connect", (_request, client) => {
    const server = connect(acmePort, "127.0.0.1", () => client.write("HTTP/1.1 200 OK\r\n\r\n"));
    pipeline(client, server, client, () => {});
  });
  useProxies({ ...noProxies, https: `http://127.0.0.1:${await listening(proxy)}` });
  using _ = useResolver(async () => []);
  t.after(() => {
    useProxies(noProxies);
    for (const server of [acme, proxy]) server.close();
  });
  const read = (directoryCa: string) => readDirectory({ directory: "https://acme.test/dir", directoryCa });
  assert.deepEqual(await read(cert), { termsOfService: "terms" });
  assert.match(String(await read("")), /self-signed certificate \(a private CA needs --acme-ca\)/);
});
