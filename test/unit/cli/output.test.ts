import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import type { TLSSocket } from "node:tls";
import { call } from "../../../src/base/engine-client.ts";
import { rpcText } from "../../../src/base/grpc/rpc-error.ts";
import { writeStderr } from "../../../src/cli/output.ts";
import { createProgram } from "../../../src/cli/program.ts";
import { writeCertificates } from "../../support/certificates.ts";

test("the help lists the daily commands first, and every command in a group", async () => {
  const help = (await createProgram()).helpInformation();
  assert.deepEqual(help.match(/^\w.*:$/gm)?.slice(0, 2), ["Options:", "Daily work:"]);
  assert.doesNotMatch(help, /^Commands:/m);
});

test("a closed pipe is no error", async () => {
  const child = spawn("bin/skein", ["man"]);
  child.stdout.destroy();
  assert.deepEqual(await Promise.all([text(child.stderr), once(child, "exit")]), ["", [0, null]]);
});

test("errors are printed without gRPC's prefix", (t) => {
  const write = t.mock.method(process.stderr, "write", () => true);
  writeStderr(`skein: ${rpcText("FailedPrecondition", "the slot runs")}`);
  write.mock.restore();
  assert.deepEqual(write.mock.calls[0]?.arguments, ["skein: the slot runs"]);
});

test("a TLS connection sends the host's name, but never an address as the server name", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "skein-sni-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const credentials = await writeCertificates(dir, ["server"], ["127.0.0.1"]);
  await using server = createServer(
    { cert: readFileSync(credentials.server.cert), key: readFileSync(credentials.server.key) },
    ({ socket, headers }, response) => response.end(JSON.stringify([(socket as TLSSocket).servername, headers.host])),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address() as AddressInfo;
  const seen = (host: string) =>
    call({ kind: "tcp", host, port, certs: undefined, tls: { rejectUnauthorized: false } }, { path: "/" });
  assert.deepEqual(await seen("localhost"), ["localhost", `localhost:${port}`]);
  assert.deepEqual(await seen("127.0.0.1"), [false, `127.0.0.1:${port}`]);
});
