import assert from "node:assert/strict";
import { test } from "node:test";
import { Task } from "#proto/containerd/task/v2/shim_pb.js";
import { connectionPair } from "../../../src/base/net/connection-pair.ts";
import { status } from "../../../src/base/grpc/grpc.ts";
import { TtrpcClient } from "../../../src/runtime/containerd/ttrpc.ts";

function connected() {
  const [ours, shim] = connectionPair();
  const client = new TtrpcClient(ours);
  const start = (timeoutMs = 30_000, execId = "e") =>
    client.call(Task.method.start, { execId }, { timeoutMs, metadata: {} });
  return { shim: shim.resume(), ours, start };
}

const answer = (call: number, ...body: number[]) => Buffer.from([0, 0, 0, body.length, 0, 0, 0, call, 2, 0, ...body]);
const withPid = (call: number, pid: number) => answer(call, 0x12, 2, 0x08, pid);

test("answers find their calls, in any order and however they are cut", async () => {
  const refusal = answer(3, 0x0a, 6, 0x08, status.NOT_FOUND, 0x12, 2, ...Buffer.from("no"));
  const all = Buffer.concat([withPid(5, 55), refusal, withPid(1, 11)]);
  for (let size = 1; size <= all.length; size++) {
    const { shim, start } = connected();
    const calls = Promise.all([start(), assert.rejects(start(), { code: status.NOT_FOUND, message: "no" }), start()]);
    for (let at = 0; at < all.length; at += size) shim.write(all.subarray(at, at + size));
    const [first, , third] = await calls;
    assert.deepEqual([first.pid, third.pid], [11, 55], `pieces of ${size}`);
  }
});

test("an answer that comes too late is nobody else's", async () => {
  const { shim, start } = connected();
  await assert.rejects(start(1), { code: status.DEADLINE_EXCEEDED });
  const next = start();
  shim.write(Buffer.concat([withPid(1, 11), withPid(3, 33)]));
  assert.equal((await next).pid, 33);
});

test("a closed connection fails what waits and what comes", async () => {
  const { ours, start } = connected();
  const waiting = start();
  ours.destroy();
  await assert.rejects(waiting, { code: status.UNAVAILABLE });
  await assert.rejects(start(), { code: status.UNAVAILABLE });
});

test("what is too large is not sent, and not waited for", async () => {
  const { shim, start } = connected();
  await assert.rejects(start(30_000, "x".repeat(5 << 20)), { code: status.RESOURCE_EXHAUSTED });
  const waiting = start();
  shim.write(Buffer.alloc(10, 0xff));
  await assert.rejects(waiting, { code: status.UNAVAILABLE });
});
