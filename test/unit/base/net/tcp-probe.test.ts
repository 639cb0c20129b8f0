import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, createServer, Socket } from "node:net";
import { test } from "node:test";
import { probeSocket, probeTcp } from "../../../../src/base/net/tcp-probe.ts";

test("a listening port accepts the probe and a closed port refuses it", async () => {
  const server = createServer((socket) => socket.destroy()).listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  const whileListening = await probeTcp("127.0.0.1", port);
  await once(server.close(), "close");
  assert.deepEqual([whileListening, await probeTcp("127.0.0.1", port)], ["accepted", "refused"]);
});

test("a socket that never connects times out and is closed", async () => {
  const socket = new Socket();
  assert.equal(await probeSocket(() => socket, 10), "nothing");
  assert.ok(socket.destroyed);
});
