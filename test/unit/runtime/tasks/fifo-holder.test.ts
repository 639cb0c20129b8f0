/** The process that holds containers' output FIFOs open, with this file in the place of the shims. */
import assert from "node:assert/strict";
import { closeSync, constants, mkdtempSync, openSync, readdirSync, readFileSync, rmSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { childrenOf } from "../../../../src/base/process/process.ts";
import { readFileIfAny } from "../../../../src/base/storage/file.ts";
import { FifoHolder } from "../../../../src/runtime/tasks/fifo-holder.ts";
import { makeFifos } from "../../../../src/runtime/tasks/stdio.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { despiteErrors, eventually } from "../../../support/wait.ts";

function setUp(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), "holder-"));
  const clock = new VirtualClock();
  const warn = t.mock.fn();
  const options = { fifos: join(dir, "io"), markers: join(dir, "markers"), clock, log: { ...nullLogger, warn } };
  const pids = () => childrenOf(process.pid).filter((pid) => readFileIfAny(`/proc/${pid}/cmdline`)?.includes(dir));
  t.after(() => rmSync(dir, { recursive: true }));
  return {
    ...options,
    warn,
    pids,
    /** Starts a container that has written its name. Returns the function that makes it exit. */
    start(name: string, tty = false) {
      const fifos = makeFifos(join(options.fifos, name), { stdin: false, tty });
      const fd = openSync(tty ? fifos.stdout : fifos.stderr, constants.O_RDWR);
      writeSync(fd, name);
      return () => closeSync(fd);
    },
    unread(name: string, stream: string) {
      const fd = openSync(join(options.fifos, name, stream), constants.O_RDONLY | constants.O_NONBLOCK);
      try {
        return readFileSync(fd, "utf8");
      } finally {
        closeSync(fd);
      }
    },
    theHolder: (but?: number) =>
      eventually(
        "one holder runs",
        despiteErrors(() => pids().length === 1 && pids().find((pid) => pid !== but)),
      ),
    daemon: () => new FifoHolder({ ...options }),
  };
}

test("unread output outlives its container and any number of daemons, and the holder exits with the last container", async (t) => {
  const it = setUp(t);
  const first = it.daemon();
  const exitOne = it.start("one");
  first.changed();
  await it.clock.advance(1000);
  exitOne();
  const earlier = await it.theHolder();
  const exitTwo = it.start("two", true);
  first.changed();
  first[Symbol.dispose]();
  exitTwo();
  const later = await it.theHolder(earlier);

  using second = it.daemon();
  second.changed();
  await it.clock.advance(1000);
  await it.theHolder(later);
  assert.deepEqual([it.unread("one", "stderr"), it.unread("two", "stdout")], ["one", "two"]);

  const marker = readdirSync(it.markers);
  rmSync(join(it.fifos, "one"), { recursive: true });
  second.changed();
  await it.clock.advance(1000);
  assert.deepEqual(readdirSync(it.markers), marker, "a removal needs no new holder");
  rmSync(join(it.fifos, "two"), { recursive: true });
  second.changed();
  await it.clock.advance(1000);
  await eventually(
    "the holder has exited",
    despiteErrors(() => it.pids().length === 0),
  );
  assert.equal(it.warn.mock.callCount(), 0);
});

test("holders that would not exit by themselves are ended, also those of an earlier daemon", async (t) => {
  const it = setUp(t);
  const exit = it.start("one");
  const update = async (holder: FifoHolder) => {
    holder.changed();
    await it.clock.advance(1000);
  };
  using first = it.daemon();
  await update(first);
  const earlier = await it.theHolder();
  process.kill(earlier, "SIGSTOP");
  using second = it.daemon();
  first[Symbol.dispose]();
  await update(second);
  process.kill(await it.theHolder(earlier), "SIGSTOP");
  exit();
  rmSync(it.fifos, { recursive: true });
  await update(second);
  await eventually(
    "no holder is left",
    despiteErrors(() => it.pids().length === 0),
  );
});

test("a killed holder is replaced", async (t) => {
  const it = setUp(t);
  using holder = it.daemon();
  const exit = it.start("one");
  holder.changed();
  await it.clock.advance(1000);
  const killed = await it.theHolder();
  process.kill(killed, "SIGKILL");
  await eventually(
    "another one runs",
    despiteErrors(async () => {
      await it.clock.advance(1000);
      return it.pids().some((pid) => pid !== killed);
    }),
  );
  exit();
  assert.equal(it.unread("one", "stderr"), "one");
});

test("if a new holder cannot start, the earlier one stays", async (t) => {
  const it = setUp(t);
  const holder = it.daemon();
  const exit = it.start("one");
  holder.changed();
  await it.clock.advance(1000);
  exit();
  const marker = readdirSync(it.markers);
  it.start("two")();
  holder.changed();
  const { PATH } = process.env;
  process.env.PATH = it.fifos;
  holder[Symbol.dispose]();
  process.env.PATH = PATH;
  await eventually("the failure is logged", () => it.warn.mock.callCount() === 1);
  assert.deepEqual([readdirSync(it.markers), it.unread("one", "stderr")], [marker, "one"]);
});
