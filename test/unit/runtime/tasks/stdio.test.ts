// @isolated
/** A process's input and output, with this file in the shim's place. */
import assert from "node:assert/strict";
import { closeSync, constants, mkdtempSync, openSync, rmSync, writeSync } from "node:fs";
import { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { type TestContext, test } from "node:test";
import { BulkScheduler } from "../../../../src/base/bulk.ts";
import { expectEnd, makeFifos, Stdio } from "../../../../src/runtime/tasks/stdio.ts";
import { consistently, eventually } from "../../../support/wait.ts";

function setUp(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), "stdio-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const fifos = makeFifos(join(dir, "io"), { stdin: true, tty: false });
  const closeIo = t.mock.fn(async () => {});
  const io = new Stdio(fifos, closeIo);
  t.after(() => io.destroy());
  return { fifos, io, closeIo };
}

test("closing stdin waits for the shim to open it, also for empty input", async (t) => {
  for (const input of ["12345\n", ""]) {
    const { fifos, io, closeIo } = setUp(t);
    io.stdin?.write(input);
    const closed = io.closeStdin();
    await consistently("stdin stays open", () => closeIo.mock.callCount() === 0, 30);
    const fd = openSync(fifos.stdin, constants.O_RDONLY | constants.O_NONBLOCK);
    assert.equal(await text(new Socket({ fd, writable: false })), input);
    await closed;
    assert.equal(closeIo.mock.callCount(), 1);
  }
});

test("the wait ends when the process exits", async (t) => {
  const { io, closeIo } = setUp(t);
  const closed = io.closeStdin();
  await consistently("stdin stays open", () => closeIo.mock.callCount() === 0, 30);
  io.destroy();
  await closed;
  assert.equal(closeIo.mock.callCount(), 1);
});

/** Opens the shim's end of a FIFO and writes to it. */
function say(fifo: string, data: string): number {
  const fd = openSync(fifo, constants.O_RDWR | constants.O_NONBLOCK);
  assert.equal(writeSync(fd, data), data.length);
  return fd;
}

function heardFrom(io: Stdio): () => string {
  let heard = "";
  io.onOutput(({ data }) => {
    heard += data;
  });
  return () => heard;
}

/** Makes bulk streams wait for their turn until the returned function is called. */
function withoutTurns(t: TestContext): () => void {
  const { promise, resolve } = Promise.withResolvers<void>();
  t.mock.method(BulkScheduler.prototype, "yielder", () => () => promise);
  return resolve;
}

const numbers = Array.from({ length: 10_000 }, (_, n) => `${n}\n`).join("");

test("a flood waits in its pipe for its turn, also after the exit, while a quiet process is read", async (t) => {
  const giveTurns = withoutTurns(t);
  const [loud, quiet] = [setUp(t), setUp(t)];
  const [flood, lines] = [heardFrom(loud.io), heardFrom(quiet.io)];
  closeSync(say(loud.fifos.stdout, numbers));
  closeSync(say(loud.fifos.stderr, ""));
  await eventually("the first read", () => flood() !== "");
  const finished = loud.io.finish(100);
  const shim = say(quiet.fifos.stdout, "one\n");
  t.after(() => closeSync(shim));
  await eventually("the first line", () => lines() === "one\n");
  writeSync(shim, "two\n");
  await eventually("the second line", () => lines() === "one\ntwo\n");
  await consistently("the rest waits", () => flood().length === 4096, 400);
  giveTurns();
  await finished;
  assert.equal(flood(), numbers);
});

test("backpressure stops a flood between two reads, and output after it is read again", async (t) => {
  const { fifos, io } = setUp(t);
  const heard = heardFrom(io);
  let reads = 0;
  io.onOutput(() => ++reads === 2 && io.pause());
  const shim = say(fifos.stdout, numbers);
  t.after(() => closeSync(shim));
  await eventually("it is paused", () => reads >= 2);
  await consistently("nothing is read", () => reads === 2, 30);
  io.resume();
  await eventually("the flood is read", () => heard() === numbers);
  writeSync(shim, "later");
  await eventually("later output is read", () => heard() === `${numbers}later`);
});

test("a child that floods the pipes of an exited process does not keep them open", async (t) => {
  const { fifos, io } = setUp(t);
  const child = say(fifos.stdout, numbers);
  t.after(() => closeSync(child));
  io.onOutput(({ data }) => writeSync(child, data.subarray(0, 4096)));
  t.mock.timers.enable({ apis: ["setInterval"] });
  let isFinished = false;
  void io.finish(100).then(() => {
    isFinished = true;
  });
  await eventually("the pipes are closed", () => {
    t.mock.timers.tick(1000);
    return isFinished;
  });
});

test("the output of a process whose shim closed the FIFOs before they were adopted ends", async (t) => {
  const { fifos, io: holder } = setUp(t);
  closeSync(say(fifos.stdout, "last words"));
  const io = new Stdio(fifos, async () => {});
  t.after(() => io.destroy());
  holder.destroy();
  expectEnd(fifos);
  const heard = heardFrom(io);
  await io.drained;
  assert.equal(heard(), "last words");
});
