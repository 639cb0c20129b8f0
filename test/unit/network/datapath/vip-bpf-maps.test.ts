import assert from "node:assert/strict";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { addressValue, taskKey } from "../../../../src/network/balancer/vip-bpf.ts";
import { VipBpfMaps } from "../../../../src/network/datapath/vip-bpf-maps.ts";
import type { NetNs } from "../../../../src/kernel/types.ts";
import { random } from "../../../support/random.ts";

function map(room: number) {
  const entries = new Map<string, Buffer>();
  return {
    entries,
    get: (key: Buffer) => entries.get(key.toString("hex")),
    set(key: Buffer, value: Buffer) {
      if (entries.size >= room && !this.get(key)) throw new Error("E2BIG");
      entries.set(key.toString("hex"), value);
    },
    delete(key: Buffer) {
      entries.delete(key.toString("hex"));
    },
  };
}

const vips = ["10.0.1.200", "10.0.1.201", "fd00::c8"];
const containers = ["a", "b", "c", "d"];
/** All have the cookie of this machine, so `callers` only shows which group each was given. */
const ns = { run: (call: () => unknown) => call() } as NetNs;

for (const room of [1000, 6]) {
  test(`the map has what containers can call, or nothing of a service, with room for ${room}`, () => {
    const below = random(room);
    const tasks = map(room);
    let group = 0;
    const groups = new Map<string, number>();
    const callers = {
      set(_: Buffer, value: Buffer) {
        group = value.readUInt32LE();
      },
      delete() {},
    };
    const warned: string[] = [];
    const log = { ...nullLogger, warn: (text: string) => warned.push(text) };
    const atConnect = new VipBpfMaps(log, { callers, tasks, [Symbol.dispose]() {} });
    const services = () =>
      vips
        .filter(() => below(4) > 0)
        .map((vip) => ({
          id: vip,
          vip,
          backends: [1, 2, 3, 4, 5].filter(() => below(2) > 0).map((n) => `10.0.1.${n}`),
        }));
    const networks = new Map([
      ["one", services()],
      ["two", services()],
    ]);
    const joined = new Map<string, string>();
    const follow = (id: string, key: string) => {
      group = groups.get(id) ?? 0;
      atConnect.follow(id, ns, { key, lists: [networks.get(key) ?? []] });
      groups.set(id, group);
      joined.set(id, key);
    };
    for (let step = 0; step < 500; step++) {
      const [id = "", key = ""] = [containers[below(4)], ["one", "two"][below(2)]];
      const what = below(3);
      if (what === 0) follow(id, key);
      if (what === 1 && joined.delete(id)) atConnect.forget(id);
      if (what === 2) networks.set(key, services());
      for (const [one, its] of joined) follow(one, its);

      const used = new Set<string>();
      for (const [one, its] of joined) {
        for (const vip of vips) {
          const keys = Array.from({ length: 7 }, (_, place) => taskKey(groups.get(one) ?? 0, vip, place));
          const [count, ...places] = keys.flatMap((at) => tasks.get(at) ?? []);
          const wanted = networks.get(its)?.find((service) => service.vip === vip)?.backends ?? [];
          assert.equal(atConnect.translates(one, vip), count !== undefined);
          if (count === undefined && room < 1000) continue;
          assert.deepEqual(
            [count?.readUInt32LE() ?? 0, places],
            [wanted.length, wanted.map(addressValue)],
            `step ${step}`,
          );
          for (const at of keys) if (tasks.get(at)) used.add(at.toString("hex"));
        }
      }
      assert.equal(tasks.entries.size, used.size, `nothing else is there at step ${step}`);
    }
    assert.equal(warned.length, room < 1000 ? 1 : 0);
  });
}
