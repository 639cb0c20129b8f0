import assert from "node:assert/strict";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { REPROBE_INTERVAL_MS, type Path, PathMtus } from "../../../../src/network/maintenance/path-mtu-probe.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

/** Hosts by the largest echo that they respond to; 0 for an unresponsive host. */
function world(hosts: Record<string, number>) {
  const clock = new VirtualClock();
  const reported: Path[] = [];
  const sent: string[] = [];
  const state = { hosts, device: 1500, lose: 0 };
  const paths = new PathMtus({
    clock,
    log: nullLogger,
    deviceMtu: () => state.device,
    changed: (path) => reported.push(path),
    echo: async (host, size) => {
      sent.push(`${host} ${size}`);
      if (state.lose > 0) {
        state.lose--;
        return false;
      }
      return size <= (state.hosts[host] ?? 0);
    },
  });
  const settle = async () => {
    for (let i = 0; i < 200; i++) await Promise.resolve();
  };
  const follow = async (...names: string[]) => {
    paths.follow(names);
    await settle();
  };
  return { clock, reported, sent, state, paths, follow };
}

test("a path with the full MTU costs two echoes, and is probed again later", async () => {
  const { paths, follow, sent, clock, reported } = world({ "10.0.0.2": 1500 });
  await follow("10.0.0.2");
  assert.deepEqual(sent, ["10.0.0.2 100", "10.0.0.2 1500"]);
  assert.equal(paths.smallest(), 1500);
  assert.deepEqual(reported, [{ host: "10.0.0.2", mtu: 1500 }]);
  await follow("10.0.0.2");
  assert.equal(sent.length, 2);
  clock.advance(REPROBE_INTERVAL_MS);
  await follow("10.0.0.2");
  assert.equal(sent.length, 4);
  assert.equal(reported.length, 1, "nothing new");
});

test("the largest packet that arrives is found, to the byte, and the smallest path counts", async () => {
  for (const mtu of [1499, 1400, 1280, 577, 576]) {
    const { paths, follow, reported } = world({ "10.0.0.2": mtu, "10.0.0.3": 1500, "fd00::4": Math.max(mtu, 1280) });
    await follow("10.0.0.2", "10.0.0.3", "fd00::4");
    assert.equal(paths.smallest(), mtu);
    assert.deepEqual(reported.map(({ mtu: found }) => found).sort(), [mtu, 1500, Math.max(mtu, 1280)].sort());
  }
});

test("a few lost echoes change nothing; a host that responds to none, or only to the smallest, is ignored", async () => {
  const lossy = world({ "10.0.0.2": 1500 });
  lossy.state.lose = 2;
  await lossy.follow("10.0.0.2");
  assert.equal(lossy.paths.smallest(), 1500);
  for (const answers of [0, 300]) {
    const { paths, follow } = world({ "10.0.0.2": answers });
    await follow("10.0.0.2");
    assert.deepEqual(paths.list(), [{ host: "10.0.0.2", mtu: undefined }]);
    assert.equal(paths.smallest(), 1500);
  }
});

test("hosts that go no longer count, and another device is another path", async () => {
  const { paths, follow, state, reported } = world({ "10.0.0.2": 1400, "10.0.0.3": 1500 });
  await follow("10.0.0.2", "10.0.0.3");
  assert.equal(paths.smallest(), 1400);
  await follow("10.0.0.3");
  assert.equal(paths.smallest(), 1500);
  assert.deepEqual(reported.at(-1), { host: "10.0.0.2", mtu: undefined });
  state.device = 1450;
  await follow("10.0.0.3");
  assert.equal(paths.smallest(), 1450);
});
