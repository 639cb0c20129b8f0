/** Log forwarding: each driver's wire format, and at-least-once delivery. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import dgram from "node:dgram";
import { once } from "node:events";
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from "node:fs";
import net, { type AddressInfo } from "node:net";
import { hostname, tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { gunzipSync, inflateSync } from "node:zlib";
import { decode, type ExtData, encode } from "@msgpack/msgpack";
import { systemClock } from "../../../../../src/base/time/clock.ts";
import { createLogger, nullLogger } from "../../../../../src/base/log.ts";
import { DeferredCleanup } from "../../../../../src/engine/deferred-cleanup.ts";
import { logFacts } from "../../../../../src/engine/logs/attributes.ts";
import { forwardingDriver } from "../../../../../src/engine/logs/drivers.ts";
import { Forwarding } from "../../../../../src/engine/logs/forward/forwarding.ts";
import { fieldName } from "../../../../../src/engine/logs/forward/journald.ts";
import { PartialLines } from "../../../../../src/engine/logs/forward/partial-lines.ts";
import type { LogLine } from "../../../../../src/engine/logs/forward/types.ts";
import { ContainerLog } from "../../../../../src/engine/logs/log.ts";
import { verifyLog } from "../../../../../src/engine/logs/validate.ts";
import { consistently, eventually } from "../../../../support/wait.ts";

const id = "0123456789ab".padEnd(64, "c");
const subject = {
  id,
  name: "web",
  imageId: `sha256:${"f".repeat(64)}`,
  created: "2026-01-02T03:04:05.6Z",
  path: "sh",
  args: ["-c", "x"],
  config: { Image: "nginx", Env: ["A=1", "_B=2"], Labels: { "com.x": "y" } },
};
const time = "2026-01-02T03:04:05.123456789Z";
const line = (text: string, more: Partial<LogLine> = {}): LogLine => ({
  stream: "stdout",
  text,
  time,
  piece: undefined,
  ...more,
});

function written(Type: string, Config: Record<string, string>, ...lines: LogLine[]) {
  const sink = forwardingDriver(Type)?.open(Config);
  assert.ok(sink);
  return sink.encode(lines, logFacts({ Type, Config }, subject));
}

test("syslog: each format, facility and severity", () => {
  const local = new Date(time);
  const day = `Jan ${String(local.getDate()).padStart(2)} ${local.toTimeString().slice(0, 8)}`;
  const said = (config: Record<string, string>, ...lines: LogLine[]) =>
    written("syslog", config, ...lines).parts.map(String);
  const tag = `0123456789ab[${process.pid}]`;
  assert.deepEqual(said({}, line("hi"), line("bad", { stream: "stderr" })), [
    `<30>${day} ${tag}: hi\n`,
    `<27>${day} ${tag}: bad\n`,
  ]);
  const rfc3164 = { "syslog-format": "rfc3164", "syslog-facility": "local7", tag: "{{.Name}}/{{.ID}}" };
  assert.deepEqual(said(rfc3164, line("hi")), [`<190>${day} ${hostname()} web/0123456789ab[${process.pid}]: hi\n`]);
  const [short = ""] = said({ "syslog-format": "rfc5424", "syslog-facility": "0", tag: "a b" }, line("hi"));
  const [, at = "", rest] = /^<6>1 (\S+) (.*)\n$/.exec(short) ?? [];
  assert.equal(Date.parse(at), Math.floor(Date.parse(time) / 1000) * 1000);
  assert.equal(rest, `${hostname()} a_b ${process.pid} a_b - hi`);
  const tls = { "syslog-format": "rfc5424micro", "syslog-address": "tcp+tls://127.0.0.1:6514" };
  const [long = ""] = said(tls, line("hü"));
  const [, length, message = ""] = /^(\d+) ([\s\S]*)$/.exec(long) ?? [];
  assert.equal(Number(length), Buffer.byteLength(message));
  assert.match(message, /^<30>1 \S+:05\.123456(Z|[+-]\d\d:\d\d) /);
});

test("GELF: fields, compression, chunks, TCP", () => {
  const udp = { "gelf-address": "udp://127.0.0.1:12201", labels: "com.x", env: "A,_B" };
  const [gzip = Buffer.alloc(0)] = written("gelf", udp, line("hi", { stream: "stderr" }), line("")).parts;
  const expected = {
    version: "1.1",
    host: hostname(),
    short_message: "hi",
    timestamp: 1767323045.123,
    level: 3,
    _container_id: id,
    _container_name: "web",
    _image_id: subject.imageId,
    _image_name: "nginx",
    _command: "sh -c x",
    _created: subject.created,
    _tag: "0123456789ab",
    "_com.x": "y",
    _A: "1",
    _B: "2",
  };
  assert.deepEqual(JSON.parse(gunzipSync(gzip).toString()), expected);
  const [zlib = Buffer.alloc(0)] = written("gelf", { ...udp, "gelf-compression-type": "zlib" }, line("hi")).parts;
  assert.equal(JSON.parse(inflateSync(zlib).toString()).short_message, "hi");
  const text = randomBytes(8192).toString("hex");
  const { parts } = written("gelf", { ...udp, "gelf-compression-type": "none" }, line(text));
  assert.ok(parts.length > 10 && parts.every((part) => part.length <= 1420));
  assert.ok(parts.every((part, index) => part[10] === index && part[11] === parts.length));
  assert.equal(new Set(parts.map((part) => part.toString("hex", 0, 10))).size, 1);
  assert.equal(JSON.parse(Buffer.concat(parts.map((part) => part.subarray(12))).toString()).short_message, text);
  const tcp = Buffer.concat(written("gelf", { "gelf-address": "tcp://h:1" }, line("a"), line("b")).parts);
  const messages = tcp.toString().split("\0");
  assert.deepEqual([messages.length, messages[2]], [3, ""]);
});

test("Fluentd: entries, exact times, partial lines, acknowledgement", () => {
  const pieces = new PartialLines();
  const entry = (text: string) => pieces.line({ stream: "stdout", line: Buffer.from(text), time });
  const lines = [entry("whole\n"), entry("be"), entry("gun\n")];
  const config = { "fluentd-sub-second-precision": "true", "fluentd-request-ack": "true", tag: "t", env: "A" };
  const { parts, confirmed } = written("fluentd", config, ...lines);
  const [tag, entries, options] = decode(parts[0] ?? []) as [
    string,
    [ExtData, Record<string, string>][],
    { chunk: string },
  ];
  const common = { container_id: id, container_name: "/web", source: "stdout", A: "1" };
  const partial = { partial_message: "true", partial_id: lines[1]?.piece?.id };
  assert.equal(tag, "t");
  assert.deepEqual(
    entries.map(([, record]) => record),
    [
      { ...common, log: "whole" },
      { ...common, log: "be", ...partial, partial_ordinal: "1", partial_last: "false" },
      { ...common, log: "gun", ...partial, partial_ordinal: "2", partial_last: "true" },
    ],
  );
  const at = Buffer.from(entries[0]?.[0].data as Uint8Array);
  assert.deepEqual([at.readUInt32BE(0), at.readUInt32BE(4)], [1767323045, 123456789]);
  const reply = Buffer.from(encode({ ack: options.chunk }));
  assert.deepEqual(
    [reply.subarray(0, 9), reply, Buffer.from(encode({ ack: "x" }))].map((one) => confirmed?.(one)),
    [false, true, false],
  );
});

test("journald: fields, several lines, names", () => {
  const config = { labels: "com.x", env: "_B" };
  const [datagram = Buffer.alloc(0)] = written("journald", config, line("a\nb", { stream: "stderr" })).parts;
  const text = datagram.toString("latin1");
  assert.ok(text.startsWith(`MESSAGE\n\x03${"\0".repeat(7)}a\nb\nPRIORITY=3\nCONTAINER_ID=0123456789ab\n`), text);
  for (const field of ["CONTAINER_NAME=web", "COM_X=y", "B=2", `SYSLOG_TIMESTAMP=${time}`, "IMAGE_NAME=nginx"]) {
    assert.ok(text.includes(`\n${field}\n`), field);
  }
  assert.equal(fieldName("__a.b-Ü9"), "A_B__9");
});

test("invalid options are rejected with Docker's messages", () => {
  const refused = (Type: string, Config: Record<string, string>, words: RegExp) =>
    assert.throws(() => verifyLog({ Type, Config }), words, JSON.stringify(Config));
  const syslog = { "syslog-address": "udp://127.0.0.1" };
  verifyLog({ Type: "syslog", Config: { ...syslog, "cache-max-size": "1m", "cache-max-file": "2", mode: "blocking" } });
  refused("awslogs", {}, /logger: no log driver named 'awslogs' is registered/);
  refused("syslog", { ...syslog, "max-size": "1m" }, /unknown log opt 'max-size' for syslog log driver/);
  refused("syslog", { ...syslog, "syslog-facility": "24" }, /invalid syslog facility/);
  refused("syslog", { ...syslog, "syslog-facility": "constructor" }, /invalid syslog facility/);
  refused("syslog", { ...syslog, "syslog-format": "rfc1" }, /Invalid syslog format/);
  refused("syslog", { "syslog-address": "here" }, /syslog-address should be in form proto:\/\/address, got here/);
  refused("syslog", { "syslog-address": "http://x" }, /unsupported scheme: 'http'/);
  refused("syslog", { "syslog-address": "unix:///nosuch" }, /stat \/nosuch: no such file or directory/);
  refused("syslog", { "syslog-address": "tcp+tls://x", "syslog-tls-ca-cert": "/nosuch" }, /stat \/nosuch/);
  refused("syslog", { ...syslog, "cache-disabled": "perhaps" }, /invalid value for option cache-disabled: perhaps/);
  refused("syslog", { ...syslog, "cache-max-file": "1" }, /compression cannot be enabled when max file count is 1/);
  refused("gelf", {}, /gelf-address is a required parameter/);
  refused("gelf", { "gelf-address": "http://x:1" }, /gelf: endpoint needs to be TCP or UDP/);
  refused("gelf", { "gelf-address": "udp://x" }, /please provide gelf-address as proto:\/\/host:port/);
  const tcp = { "gelf-address": "tcp://x:1" };
  refused("gelf", { ...tcp, "gelf-compression-type": "gzip" }, /compression is only supported on UDP/);
  refused("gelf", { ...tcp, "gelf-tcp-max-reconnect": "-1" }, /"gelf-tcp-max-reconnect" must be a positive integer/);
  refused("fluentd", { "fluentd-address": "udp://x" }, /unsupported scheme: 'udp'/);
  refused("fluentd", { "fluentd-address": "a:b:c" }, /invalid fluentd-address a:b:c/);
  refused("fluentd", { "fluentd-async": "true", "fluentd-async-connect": "true" }, /conflicting options/);
  refused("fluentd", { "fluentd-retry-wait": "soon" }, /invalid value for fluentd-retry-wait: "soon"/);
  refused("journald", { "journald-x": "1" }, /unknown log opt 'journald-x' for journald log driver/);
});

test("options that Docker accepts for any driver are accepted", () => {
  for (const Type of ["json-file", "local"]) {
    verifyLog({ Type, Config: { "cache-max-size": "1m", "cache-disabled": "true", tag: "t", labels: "a", env: "B" } });
  }
  verifyLog({ Type: "none", Config: { "max-size": "ten", mode: "odd", whatever: "1" } });
  const config = { "fluentd-request-ack": "true", "fluentd-read-timeout": "2s" };
  verifyLog({ Type: "fluentd", Config: config });
  assert.equal(written("fluentd", config, line("hi")).confirmMs, 2000);
});

/** A host whose containers log to a test receiver, which can be stopped and restarted on the same port. */
async function setup() {
  const root = mkdtempSync(join(tmpdir(), "skein-forward-"));
  const words: string[] = [];
  const log = createLogger((text) => void words.push(text));
  const make = () => {
    const forwarding = new Forwarding(
      join(root, "unsent"),
      systemClock,
      log,
      new DeferredCleanup(systemClock, nullLogger),
    );
    forwarding.load();
    return forwarding;
  };
  const heard: string[] = [];
  let port = 0;
  const open = new Set<net.Socket>();
  let server: net.Server | undefined;
  const it = {
    root,
    words,
    heard,
    forwarding: make(),
    listen: async () => {
      server = net.createServer((socket) => {
        open.add(socket);
        let rest = "";
        socket.on("error", () => {});
        socket.on("data", (data) => {
          const lines = (rest + data).split("\n");
          rest = lines.pop() ?? "";
          heard.push(...lines.map((one) => one.replace(/^.*?: /, "")));
        });
      });
      server.listen(port, "127.0.0.1");
      await once(server, "listening");
      ({ port } = server.address() as AddressInfo);
    },
    close: async () => {
      for (const socket of open) socket.resetAndDestroy();
      open.clear();
      server?.close();
      if (server) await once(server, "close");
    },
    container(name: string, options: Record<string, string> = {}) {
      const config = { Type: "syslog", Config: { "syslog-address": `tcp://127.0.0.1:${port}`, ...options } };
      const path = join(root, name, "c-json.log");
      const own = new ContainerLog(path, config, nullLogger);
      own.forwarder = it.forwarding.start(own, config, () => logFacts(config, { ...subject, name }));
      const say = (text: string) => own.write({ stream: "stdout", data: Buffer.from(`${text}\n`), at: Date.now() });
      return { log: own, path, say };
    },
    /** Simulates a daemon restart. */
    restart() {
      it.forwarding[Symbol.dispose]();
      it.forwarding = make();
    },
    async [Symbol.asyncDispose]() {
      it.forwarding[Symbol.dispose]();
      await it.close().catch(() => {});
      rmSync(root, { recursive: true, force: true });
      // Check that nothing is written afterwards, especially not into a removed container's directory.
      await consistently("the directory stays removed", () => !existsSync(root), 1_200);
    },
  };
  await it.listen();
  return it;
}

const numbers = (from: number, to: number) => Array.from({ length: to - from }, (_, n) => `line ${from + n}`);

test("a receiver that starts late and is restarted gets every line, in order", async () => {
  await using it = await setup();
  await it.close();
  const { say } = it.container("a");
  for (const text of numbers(0, 100)) say(text);
  await eventually("the log says so", () => it.words.some((word) => word.includes("a log receiver is unreachable")));
  await it.listen();
  await eventually("the first hundred", () => it.heard.length >= 100);
  assert.deepEqual(it.heard, numbers(0, 100));
  // The lines that it read last may have been lost with it, so they are sent again.
  it.heard.length = 0;
  await it.close();
  for (const text of numbers(100, 200)) say(text);
  await it.listen();
  await eventually("the last", () => it.heard.includes("line 199"));
  assert.deepEqual(it.heard.slice(-100), numbers(100, 200));
  assert.ok(it.heard.length <= 200);
});

test("the next daemon resumes after the last settled line", async () => {
  await using it = await setup();
  const { say, log, path } = it.container("a", { "cache-max-size": "2k", "cache-max-file": "50" });
  for (const text of numbers(0, 200)) {
    say(text);
  }
  await eventually("all", () => it.heard.length >= 200);
  await eventually("it is noted", () => existsSync(`${path}.sent`));
  await eventually(
    "the last line is settled",
    () => JSON.parse(readFileSync(`${path}.sent`, "utf8")).at === statSync(path).size,
  );
  it.restart();
  log.end();
  await log.settled();
  it.heard.length = 0;
  const again = it.container("a", { "cache-max-size": "2k", "cache-max-file": "50" });
  for (const text of numbers(200, 300)) {
    again.say(text);
  }
  await eventually("the rest", () => it.heard.includes("line 299"));
  assert.deepEqual(it.heard, numbers(200, 300));
});

test("a removed container's last lines are sent, also by the next daemon", async () => {
  await using it = await setup();
  await it.close();
  const { say, log, path } = it.container("gone");
  for (const text of numbers(0, 50)) say(text);
  log.end();
  assert.ok(log.forwarder);
  it.forwarding.release("syslog", path, log.forwarder);
  assert.ok(!existsSync(path));
  it.restart();
  await it.listen();
  await eventually("all", () => it.heard.length >= 50);
  assert.deepEqual(it.heard, numbers(0, 50));
  await eventually("nothing is left", () => readdirSync(join(it.root, "unsent")).length === 0);
});

test("mode=blocking keeps unsent lines; non-blocking drops them with a warning", async () => {
  await using it = await setup();
  await it.close();
  const small = { "cache-max-size": "1k", "cache-max-file": "2", "cache-compress": "false" };
  const patient = it.container("patient", { ...small, mode: "blocking" });
  const hasty = it.container("hasty", { ...small, mode: "non-blocking" });
  for (const { say } of [patient, hasty]) {
    for (const text of numbers(0, 100)) {
      say(text);
    }
  }
  assert.deepEqual([patient.log.full, hasty.log.full], [true, false]);
  await it.listen();
  await eventually("room again", () => !patient.log.full);
  await eventually("all", () => it.heard.filter((text) => text === "line 99").length === 2);
  for (const text of numbers(0, 100)) assert.ok(it.heard.includes(text), text);
  assert.ok(it.heard.length < 190);
  assert.ok(it.words.some((word) => word.includes("rotated away before they were sent")));
});

test("datagrams: a receiver that starts late gets the earlier lines", async () => {
  await using it = await setup();
  const socket = dgram.createSocket("udp4");
  socket.bind(0, "127.0.0.1");
  await once(socket, "listening");
  const { port } = socket.address();
  socket.close();
  const { say } = it.container("a", { "syslog-address": `udp://127.0.0.1:${port}` });
  for (const text of numbers(0, 20)) say(text);
  await eventually("the log says so", () => it.words.some((word) => word.includes("a log receiver is unreachable")));
  const late = dgram.createSocket(
    "udp4",
    (data) =>
      void it.heard.push(
        data
          .toString()
          .trim()
          .replace(/^.*?: /, ""),
      ),
  );
  late.bind(port, "127.0.0.1");
  await eventually("all", () => it.heard.includes("line 19"));
  late.close();
  assert.deepEqual(it.heard.slice(-20), numbers(0, 20));
});
