import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { type VolumePin, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import {
  changePins,
  editPins,
  endPins,
  pinAfter,
  pinsOfName,
  stateOfPin,
} from "../../../../../../src/swarm/manager/deciding/records/volume.ts";
import { ObjectTables, type Reader } from "../../../../../../src/swarm/store/memory.ts";
import { scratchOver } from "../../../../../../src/swarm/store/transaction.ts";

const claim = (source: string, serviceName: string) =>
  create(VolumePinSchema, { source, serviceName, slot: 1n, nodeId: "n1", provisional: true });

test("a pin passes through its states", () => {
  const events: [(pin: VolumePin) => VolumePin, string][] = [
    [pinAfter.choice, "claimed"],
    [pinAfter.vacancy, "vacating"],
    [pinAfter.occupancy, "claimed"],
    [pinAfter.start, "bound"],
    [(pin) => pinAfter.reports(pin, true), "displaced"],
    [pinAfter.hold, "held"],
    [pinAfter.hold, "held"],
  ];
  let pin = claim("data", "db");
  for (const [event, state] of events) {
    pin = event(pin);
    assert.equal(stateOfPin(pin), state);
  }
  assert.equal(pin.releasedFrom, "n1");
  assert.equal(stateOfPin(pinAfter.arrival(pin, "n2", "two")), "bound");
});

test("a service's pins are found in a transaction and after it, and those of others stay", () => {
  const tables = new ObjectTables();
  const sources = (view: Reader) =>
    ["db", "web"].map((name) =>
      pinsOfName(name, view)
        .map(({ source }) => source)
        .join(),
    );
  const commit = (change: (tx: ReturnType<typeof scratchOver>) => void, expected: string[]) => {
    const tx = scratchOver(tables);
    change(tx);
    assert.deepEqual(sources(tx), expected);
    for (const { id } of tx.writes()) {
      const record = tx.get("pin", id);
      if (record) tables.put("pin", record);
      else tables.remove("pin", id);
    }
    assert.deepEqual(sources(tables), expected);
  };
  const pins = [claim("a", "db"), claim("b", "db"), claim("b", "web")];
  commit((tx) => editPins(tx, pins, () => pins), ["a,b", "b"]);
  commit((tx) => changePins(tx, pinsOfName("web", tx), pinAfter.start), ["a,b", "b"]);
  commit((tx) => endPins(tx, pinsOfName("db", tx)), ["", "b"]);
  assert.deepEqual(pinsOfName("web", tables).map(stateOfPin), ["bound"]);
});

test("an edit cannot replace the pins of a volume that it has not read", () => {
  const tx = scratchOver(new ObjectTables());
  assert.throws(() => editPins(tx, [{ source: "a" }], () => [claim("b", "db")]), /record of b was changed/);
});

function change(pin: VolumePin, event: (pin: VolumePin) => VolumePin): VolumePin {
  const tx = scratchOver(new ObjectTables());
  editPins(tx, [pin], () => [pin]);
  changePins(tx, [pin], event);
  return pinsOfName(pin.serviceName, tx)[0] ?? assert.fail("the pin has ended");
}

test("no sequence of events is refused, and a pin that is no longer vacating does not return to it", () => {
  const events: ((pin: VolumePin) => VolumePin)[] = [
    pinAfter.choice,
    pinAfter.start,
    pinAfter.adoption,
    (pin) => (["claimed", "bound"].includes(stateOfPin(pin)) ? pinAfter.vacancy(pin) : pin),
    pinAfter.occupancy,
    (pin) => pinAfter.reports(pin, true),
    (pin) => pinAfter.reports(pin, false),
    pinAfter.hold,
    (pin) => pinAfter.arrival(pin, "n1", "one"),
    (pin) => pinAfter.arrival(pin, "n2", "two"),
  ];
  const reached = new Map([["", claim("data", "db")]]);
  for (const pin of reached.values()) {
    assert.equal(pin.vacating, stateOfPin(pin) === "vacating");
    for (const next of events.map((event) => change(pin, event)))
      reached.getOrInsert([next.nodeId, next.provisional, next.displaced, next.vacating].join(), next);
  }
  assert.equal(new Set(reached.values().map(stateOfPin)).size, 5);
});

test("a change that is not in the table of transitions is refused", () => {
  const bound = pinAfter.start(claim("data", "db"));
  const refused: [VolumePin, Partial<VolumePin>][] = [
    [bound, { provisional: true }],
    [pinAfter.vacancy(bound), { vacating: false, provisional: true }],
    [bound, { nodeId: "n2", displaced: true }],
    [claim("data", "db"), { nodeId: "n2" }],
    [pinAfter.reports(bound, true), { displaced: false, vacating: true }],
    [pinAfter.hold(bound), { nodeId: "n1", vacating: true }],
  ];
  for (const [pin, fields] of refused) assert.throws(() => change(pin, () => ({ ...pin, ...fields })), /cannot become/);
});
