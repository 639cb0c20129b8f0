/** The daemon's connection to a resolver process that the test plays. */
import assert from "node:assert/strict";
import { closeSync, fstatSync, mkdtempSync, openSync, rmSync } from "node:fs";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Duplex } from "node:stream";
import { type TestContext, test } from "node:test";
import { nullLogger } from "../../../../../src/base/log.ts";
import {
  connectDescriptorChannel,
  listenForDescriptorChannel,
} from "../../../../../src/kernel/sockets/descriptor-passing.ts";
import {
  APPLY_TIMEOUT_MS,
  MAX_IDLE_PINGS,
  MAX_SILENT_PINGS,
  MAX_UNACKNOWLEDGED_UPDATES,
  PING_INTERVAL_MS,
  ResolverLink,
} from "../../../../../src/network/dns/process/link.ts";
import { type FromResolver, type ToResolver, UPDATE_FORMAT } from "../../../../../src/network/dns/process/protocol.ts";
import { noStats } from "../../../../../src/network/dns/resolver/resolver.ts";
import { VirtualClock } from "../../../../support/virtual-clock.ts";

function scratch(t: TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), "dns-"));
  t.after(() => rmSync(dir, { recursive: true }));
  return dir;
}

async function linked(t: TestContext, { isBusy = false, updateFormat = UPDATE_FORMAT } = {}) {
  const clock = new VirtualClock();
  const received: ToResolver[] = [];
  const lost: string[] = [];
  const socket = new Duplex({
    read() {},
    write(line, _, done) {
      received.push(JSON.parse(String(line)));
      done();
    },
  });
  const link = new ResolverLink({
    socket: socket as Socket,
    dir: scratch(t),
    clock,
    log: nullLogger,
    isBusy: () => isBusy,
    greeted() {},
    caughtUp: () => publish(),
    serving() {},
    lookups: async () => {},
    lost: (reason) => lost.push(reason),
  });
  t.after(() => link.close());
  const send = (message: FromResolver) => socket.push(`${JSON.stringify(message)}\n`);
  const [hello] = received;
  assert.equal(hello?.kind, "hello");
  const descriptors = connectDescriptorChannel(hello.descriptors);
  t.after(() => descriptors[Symbol.dispose]());
  send({
    kind: "hello",
    updateFormat,
    sandboxes: [],
    remote: [],
    stats: { ...noStats, queries: 5 },
    isDraining: false,
  });
  await link.greeting;
  const publish = () =>
    link.publish({ sandboxes: new Map(), networks: new Map(), stacks: new Map(), servicePorts: [], confirmed: [] });
  return { clock, link, lost, received, send, publish };
}

test("a frozen resolver is given up within 10 s, and one that is starved of CPU much later", async (t) => {
  assert.ok((MAX_IDLE_PINGS + 1) * PING_INTERVAL_MS < 10_000);
  for (const [isBusy, pings] of [
    [false, MAX_IDLE_PINGS],
    [true, MAX_SILENT_PINGS],
  ] as const) {
    const { clock, link, lost, send } = await linked(t, { isBusy });
    await clock.advanceAsync(pings * PING_INTERVAL_MS);
    send({ kind: "pong", stats: { ...noStats, queries: 7 } });
    await clock.advanceAsync(pings * PING_INTERVAL_MS);
    assert.deepEqual([lost, link.stats().queries], [[], 2]);
    await clock.advanceAsync(PING_INTERVAL_MS);
    assert.deepEqual(lost, ["it does not respond"]);
  }
});

test("a change waits for its acknowledgement, and nothing waits for a resolver that is overdue", async (t) => {
  const { clock, link, send, publish } = await linked(t);
  let done = 0;
  const change = () => {
    publish();
    void link.applied().then(() => done++);
  };
  change();
  await clock.advanceAsync(APPLY_TIMEOUT_MS - 1);
  assert.equal(done, 0);
  send({ kind: "applied" });
  await clock.advanceAsync(0);
  assert.equal(done, 1);
  change();
  await clock.advanceAsync(APPLY_TIMEOUT_MS);
  change();
  await clock.advanceAsync(0);
  assert.equal(done, 3);
});

test("changes for a resolver that is far behind are coalesced into one update", async (t) => {
  const { clock, link, received, send, publish } = await linked(t);
  const updates = () => received.filter(({ kind }) => kind === "update").length;
  for (let n = 0; n < 2 * MAX_UNACKNOWLEDGED_UPDATES; n++) publish();
  let isApplied = false;
  void link.applied().then(() => {
    isApplied = true;
  });
  assert.equal(updates(), MAX_UNACKNOWLEDGED_UPDATES);
  for (let n = 0; n < MAX_UNACKNOWLEDGED_UPDATES; n++) send({ kind: "applied" });
  await clock.advanceAsync(0);
  assert.deepEqual([updates(), isApplied], [MAX_UNACKNOWLEDGED_UPDATES + 1, false]);
  send({ kind: "applied" });
  await clock.advanceAsync(0);
  assert.ok(isApplied);
});

test("a resolver with another update format is only drained", async (t) => {
  const { link, received, publish } = await linked(t, { updateFormat: UPDATE_FORMAT + 1 });
  publish();
  link.drain();
  assert.deepEqual(
    received.map(({ kind }) => kind),
    ["hello", "drain"],
  );
});

test("descriptors arrive in order, also more than one message holds", (t) => {
  const dir = scratch(t);
  using listener = listenForDescriptorChannel(join(dir, "socket"));
  using sender = connectDescriptorChannel(join(dir, "socket"));
  using receiver = listener.accept();
  const files = ["a", "b", "c"].map((name) => openSync(join(dir, name), "w"));
  const sent = Array.from({ length: 100 }, () => files).flat();
  sender.send(sent);
  sender.send(files);
  const received = [...receiver.receive(sent.length), ...receiver.receive(files.length)];
  const inodes = (fds: number[]) => fds.map((fd) => fstatSync(fd).ino);
  assert.deepEqual(inodes(received), inodes([...sent, ...files]));
  assert.throws(() => receiver.receive(1), { code: "EAGAIN" });
  for (const fd of [...files, ...received]) closeSync(fd);
});
