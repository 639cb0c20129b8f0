/** What `skein service pin` stored for a service that exists, and for one that was removed afterwards. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import {
  coveredStorage,
  modelTask,
  needsSingleWriter,
  pinnedBy,
} from "../../src/swarm/manager/deciding/records/pinned.ts";
import { listedPrograms } from "../../src/swarm/manager/deciding/volumes/pins/writer-lists.ts";
import { programKey } from "../../src/swarm/manager/deciding/volumes/writers/servers.ts";
import { pinRecordOf } from "../../src/swarm/manager/deciding/records/volume.ts";
import type { Reader } from "../../src/swarm/store/memory.ts";
import { decodeObject } from "../../src/swarm/store/objects.ts";

const read = (name: string) => readFileSync(new URL(`fixtures/${name}`, import.meta.url));

test("a stored service is still pinned without the label", () => {
  assert.deepEqual(pinnedBy(decodeObject("service", read("pinned-service-1.pb"), 1n)), ["command"]);
});

test("a removed service's pin and node are still known", () => {
  const { pinnedServiceNames, volumePins } = decodeObject("cluster", read("pinned-names-1.pb"), 1n);
  assert.deepEqual(pinnedServiceNames, ["removed"]);
  assert.equal(volumePins.find(({ serviceName }) => serviceName === "removed")?.nodeId, "n1");
});

test("stored twins keep their order, and whether they run in parallel", () => {
  const { twinPairs } = decodeObject("cluster", read("twin-pairs-1.pb"), 1n);
  assert.deepEqual(
    twinPairs.map((pair) => [pair.firstId, pair.secondId, pair.sideBySide]),
    [
      ["a", "b", false],
      ["c", "d", true],
    ],
  );
});

test("a stored pin record has the ID of its volume, and still admits the stored service's program", () => {
  const record = decodeObject("pin", read("pin-record-1.pb"), 1n);
  const service = decodeObject("service", read("pin-record-service-1.pb"), 1n);
  const view = { get: (_kind: string, id: string) => (id === record.id ? record : undefined) } as Reader;
  const { pins, writers } = pinRecordOf("data", view);
  assert.deepEqual(
    pins.map(({ serviceName, slot, nodeId, provisional }) => [serviceName, slot, nodeId, provisional]),
    [["db", 1n, "n1", false]],
  );
  assert.deepEqual(
    writers.map(({ serviceName, program, isSingle }) => [serviceName, program, isSingle]),
    [["db", listedPrograms(modelTask(service), service)[0]?.program, true]],
  );
});

test("a stored database keeps its writer, its directory and its anonymous volume", () => {
  const service = decodeObject("service", read("database-service-1.pb"), 1n);
  const { pins } = decodeObject("pin", read("database-pin-record-1.pb"), 1n);
  const covered = coveredStorage(modelTask(service), service).map(({ source }) => source);
  assert.deepEqual([covered, needsSingleWriter(service)], [["a".repeat(64), "/srv/pg"], true]);
  assert.deepEqual(
    pins.map(({ isLocal, spreads, mounts }) => [
      isLocal,
      spreads,
      mounts.map(({ target, server, isWriter, program }) => [target, server, isWriter, program]),
    ]),
    [[true, true, [["/pg", "PostgreSQL", true, programKey(modelTask(service))]]]],
  );
});
