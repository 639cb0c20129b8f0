/** The gRPC client over an existing connection, against Node's own HTTP/2 server. */
import assert from "node:assert/strict";
import { performServerHandshake, type ServerHttp2Stream } from "node:http2";
import { test } from "node:test";
import { connectionPair } from "../../../../src/base/net/connection-pair.ts";
import { GrpcError } from "../../../../src/base/grpc/grpc.ts";
import { DuplexChannel } from "../../../../src/base/grpc/grpc-duplex.ts";

function served(serve: (stream: ServerHttp2Stream) => void): DuplexChannel {
  const [client, server] = connectionPair();
  performServerHandshake(server).on("stream", (stream) => {
    stream.respond({ ":status": 200 }, { waitForTrailers: true });
    stream.on("error", () => {});
    serve(stream);
  });
  return new DuplexChannel(client);
}

const framed = (message: Buffer): Buffer => {
  const head = Buffer.alloc(5);
  head.writeUInt32BE(message.length, 1);
  return Buffer.concat([head, message]);
};

const messages = [0, 1, 4, 16_379, 16_384, 32_768, 700_000, 5, 0, 1_200_000, 3].map((size, at) =>
  Buffer.alloc(size, at + 1),
);

for (const lent of [false, true]) {
  test(`fragmented messages are reassembled${lent ? " in a reused buffer" : ""}`, async () => {
    const all = Buffer.concat(messages.map(framed));
    const channel = served((stream) => {
      stream.on("wantTrailers", () => stream.sendTrailers({ "grpc-status": "0" }));
      for (let at = 0, size = 1; at < all.length; at += size, size = (size * 7) % 40_009) {
        stream.write(all.subarray(at, at + size));
      }
      stream.end();
    });
    const call = channel.call("/all");
    const received: Buffer[] = [];
    for await (const some of call.received({ lent }))
      received.push(...(lent ? some.map((one) => Buffer.from(one)) : some));
    assert.deepEqual(
      received.map((one) => one.length),
      messages.map((one) => one.length),
    );
    assert.ok(received.every((one, at) => one.equals(messages[at] ?? Buffer.alloc(0))));
    channel.close();
  });
}

test("an error status and a broken connection both fail the call", async () => {
  const channel = served((stream) => {
    stream.on("wantTrailers", () => stream.sendTrailers({ "grpc-status": "5", "grpc-message": "no%20such" }));
    stream.end(framed(Buffer.from("one")));
  });
  const call = channel.call("/fails");
  const received: string[] = [];
  const all = async (from = call) => {
    for await (const some of from.received()) received.push(...some.map(String));
  };
  await assert.rejects(all(), (error: unknown) => error instanceof GrpcError && /no such/.test(error.message));
  assert.deepEqual(received, ["one"]);
  channel.close();
  const broken = served((stream) => stream.write(framed(Buffer.from("two")), () => stream.session?.destroy()));
  await assert.rejects(all(broken.call("/breaks")), /disconnected/);
});
