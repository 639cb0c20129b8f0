/** Fails if grpc-js changes the private interface through which a manager's certificate is verified. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type ServerHttp2Stream } from "node:http2";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { Client, credentials } from "@grpc/grpc-js";
import { type ConnectHooks, withConnectHooks } from "../../../../src/base/grpc/connect-hook.ts";

test("the hooks see each socket, and a refused one carries no request", async (t) => {
  const seen: string[] = [];
  const server = createServer().on("stream", (stream: ServerHttp2Stream) => {
    seen.push("request");
    stream.respond({ "content-type": "application/grpc", "grpc-status": 12 }, { endStream: true });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const call = async (secured: ConnectHooks["secured"]) => {
    const hooked = withConnectHooks(credentials.createInsecure(), { dialled: () => seen.push("dialled"), secured });
    const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    const client = new Client(address, hooked, { "grpc.use_local_subchannel_pool": 1, "grpc.enable_http_proxy": 0 });
    const same = (bytes: Buffer) => bytes;
    const error = await new Promise((resolve) => client.makeUnaryRequest("/a/b", same, same, Buffer.alloc(0), resolve));
    client.close();
    return String(error);
  };
  assert.match(await call(() => seen.push("secured")), /UNIMPLEMENTED/);
  assert.deepEqual(seen.splice(0), ["dialled", "secured", "request"]);
  assert.match(await call(() => assert.fail("not trusted")), /not trusted/);
  assert.deepEqual(seen, ["dialled"]);
});
