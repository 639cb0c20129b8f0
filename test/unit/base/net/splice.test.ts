import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { duplexPair } from "node:stream";
import { buffer } from "node:stream/consumers";
import { type TestContext, test } from "node:test";
import { splice } from "../../../../src/base/net/splice.ts";

async function socketPair(t: TestContext): Promise<[Socket, Socket]> {
  const server = createServer({ allowHalfOpen: true }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const near = connect({ port: (server.address() as AddressInfo).port, host: "127.0.0.1", allowHalfOpen: true });
  const [far] = await once(server, "connection");
  server.close();
  t.after(() => [near, far].map((socket) => socket.destroy()));
  return [near, far];
}

const data = randomBytes(16 << 20);

for (const kind of ["socket", "stream that keeps its chunks"]) {
  test(`every byte reaches a ${kind}, and only chunks that were written to a socket are freed`, async (t) => {
    const [client, a] = await socketPair(t);
    const [b, server] = kind === "socket" ? await socketPair(t) : duplexPair();
    splice(a, b);
    const chunks: Buffer[] = [];
    let pending = 0;
    a.on("data", (chunk: Buffer) => {
      chunks.push(chunk);
      pending = Math.max(pending, b.writableLength);
    });
    client.end(data);
    assert.ok((await buffer(server)).equals(data));
    assert.ok(pending < 1 << 20, `${pending} bytes were pending`);
    assert.equal(
      chunks.some(({ length }) => length === 0),
      kind === "socket",
    );
  });
}

test("an end that came before the splice is passed on, and the reply still arrives", async (t) => {
  const [[client, a], [b, server]] = [await socketPair(t), await socketPair(t)];
  client.end();
  await once(a.resume(), "end");
  splice(a, b);
  await once(server.resume(), "end");
  server.end("reply");
  assert.equal(String(await buffer(client)), "reply");
});

test("reading pauses while the other side does not read, and resumes to discard the rest when it closes", async (t) => {
  const [client, a] = await socketPair(t);
  const [b] = duplexPair();
  splice(a, b);
  client.end(data);
  await once(a, "pause");
  b.destroy();
  await Promise.all([once(client, "finish"), once(client.resume(), "end")]);
});
