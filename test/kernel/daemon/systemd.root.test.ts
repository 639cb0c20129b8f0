/** Integration with systemd: sd_notify, the journal and shutdown detection. */
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Writable } from "node:stream";
import { test } from "node:test";
import { errnoOf } from "../../../src/base/errors.ts";
import { errorOutput, isJournal, lossy } from "../../../src/daemon/journal.ts";
import { isShutdown } from "../../../src/daemon/shutdown-detect.ts";
import { systemdSupervisor } from "../../../src/daemon/sd-notify.ts";
import * as libc from "../../../src/kernel/libc.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";

const AF_UNIX = 1;

test("systemd is notified of readiness, status and timeout extensions; children do not inherit its socket", () => {
  const dir = mkdtempSync(join(tmpdir(), "skein-notify-"));
  for (const [path, name] of [
    [join(dir, "notify"), `${join(dir, "notify")}\0`],
    [`@${dir}`, `\0${dir}`],
  ] as const) {
    const fd = libc.socket(AF_UNIX, libc.SOCK_DGRAM | libc.SOCK_NONBLOCK, 0);
    try {
      libc.bind(fd, Buffer.concat([Buffer.from([AF_UNIX, 0]), Buffer.from(name)]));
      const heard = () => {
        const buffer = Buffer.alloc(512);
        return buffer.toString("utf8", 0, libc.recv(fd, buffer));
      };
      const env: NodeJS.ProcessEnv = { NOTIFY_SOCKET: path };
      const supervisor = systemdSupervisor(env);
      assert.equal(env.NOTIFY_SOCKET, undefined);
      supervisor.status("one\ntwo");
      assert.equal(heard(), "STATUS=one two");
      supervisor.ready();
      assert.match(heard(), /^READY=1$/m);
      {
        using _ = supervisor.extendTimeout();
        assert.match(heard(), /^EXTEND_TIMEOUT_USEC=\d{7,}$/);
      }
      supervisor.stopping();
      assert.equal(heard(), "STOPPING=1");
    } finally {
      libc.close(fd);
    }
  }
  rmSync(dir, { recursive: true });
  systemdSupervisor({ NOTIFY_SOCKET: join(dir, "gone") }).ready();
  systemdSupervisor({}).ready();
});

test("the watchdog is pinged from readiness until the exit, if the unit has one", async (t) => {
  const name = `skein-watchdog-${process.pid}`;
  const fd = libc.socket(AF_UNIX, libc.SOCK_DGRAM | libc.SOCK_NONBLOCK, 0);
  t.after(() => libc.close(fd));
  libc.bind(fd, Buffer.concat([Buffer.from([AF_UNIX, 0]), Buffer.from(`\0${name}`)]));
  const clock = new VirtualClock();
  const pingsWithin = async (ms: number) => {
    await clock.advance(ms);
    const buffer = Buffer.alloc(512);
    for (let pings = 0; ;) {
      try {
        if (buffer.toString("utf8", 0, libc.recv(fd, buffer)) === "WATCHDOG=1") pings++;
      } catch (error) {
        assert.equal(errnoOf(error), "EAGAIN");
        return pings;
      }
    }
  };
  for (const off of [{}, { WATCHDOG_USEC: "0" }, { WATCHDOG_USEC: "soon" }]) {
    systemdSupervisor({ NOTIFY_SOCKET: `@${name}`, ...off }, clock).ready();
  }
  const env = { NOTIFY_SOCKET: `@${name}`, WATCHDOG_USEC: "300000000", WATCHDOG_PID: String(process.pid) };
  const supervisor = systemdSupervisor(env, clock);
  assert.deepEqual(env, {}, "children do not inherit the watchdog");
  assert.equal(await pingsWithin(30_000), 0);
  supervisor.ready();
  assert.equal(await pingsWithin(30_000), 3);
  supervisor.stopping();
  assert.equal(await pingsWithin(30_000), 3);
});

test("a stalled log reader causes bounded buffering, and dropped messages are counted", async () => {
  const lines: string[] = [];
  const stream = new Writable({
    write(line, _encoding, done) {
      lines.push(String(line));
      done();
    },
  });
  const write = lossy(stream);
  stream.cork();
  for (let count = 0; count < 100; count++) write("x".repeat(1024 * 1024));
  stream.uncork();
  await new Promise((resolve) => setImmediate(resolve));
  write("again\n");
  assert.deepEqual([lines.length, lines.at(-1)], [6, "\n95 messages could not be written\nagain\n"]);
});

test("lines get a priority prefix only for the journal", () => {
  const lines = (journal: boolean) => {
    let text = "";
    const print = errorOutput((part) => {
      text += part;
    }, journal);
    print("skeind: no\nway", "error");
    print("level=debug", "debug");
    return text;
  };
  assert.equal(lines(false), "skeind: no\nway\nlevel=debug\n");
  assert.equal(lines(true), "<3>skeind: no\n<3>way\n<7>level=debug\n");
  assert.ok(isJournal("8:123", { dev: 8, ino: 123 }));
  assert.ok(!isJournal("8:123", { dev: 8, ino: 124 }));
  assert.ok(!isJournal(undefined, { dev: 8, ino: 124 }));
});

test("a host shutdown is detected from shutdown.target, and a daemon restart is not mistaken for one", () => {
  assert.ok(isShutdown("Job=812\nActiveState=inactive\n"));
  assert.ok(isShutdown("ActiveState=active\n"));
  assert.ok(!isShutdown("ActiveState=inactive\n"));
  assert.ok(!isShutdown("Job=0\nActiveState=inactive\n"));
  assert.ok(!isShutdown(""));
});
