/** What a node's report of a deleted volume does to the pins. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { DeletedVolumeSchema } from "#proto/docker/swarmkit/dispatcher_pb.js";
import { ClusterSchema, NodeSchema, ServiceSchema, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { Mount_Type } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../../../../src/base/log.ts";
import { endDeletedVolume } from "../../../../../../../src/swarm/manager/deciding/volumes/pins/deleted-volumes.ts";
import { allPins, editPins } from "../../../../../../../src/swarm/manager/deciding/records/volume.ts";
import { SCHEMA_VERSION } from "../../../../../../../src/swarm/specs/schema-version.ts";
import { MemoryBackend } from "../../../../../../../src/swarm/store/memory-backend.ts";
import { ObjectStore } from "../../../../../../../src/swarm/store/store.ts";
import { VirtualClock } from "../../../../../../support/virtual-clock.ts";

const data = { checkId: "c", dataId: "d", generation: 1 };
const mounts = [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }];
const spec = { annotations: { name: "db" }, task: { runtime: { case: "container", value: { mounts } } } } as const;

interface Case {
  readonly pin?: object;
  readonly report?: object;
  readonly hasService?: boolean;
  readonly isReleased?: boolean;
}

const cases: [string, Case, "ends" | "stays"][] = [
  ["of a removed service", {}, "ends"],
  ["of a volume that had no identity yet", { report: { dataId: "" } }, "ends"],
  ["of a volume that is named after its host", { report: { name: "datahost-a" } }, "ends"],
  ["of a released volume", { isReleased: true }, "ends"],
  ["of a service that was deployed after the deletion", { hasService: true, pin: { predatesService: true } }, "ends"],
  [
    "of a service that was deployed before it",
    { hasService: true, pin: { predatesService: true }, report: { wasInUse: true } },
    "stays",
  ],
  ["of a service that has started with it", { hasService: true }, "stays"],
  ["on another node", { pin: { nodeId: "other" } }, "stays"],
  ["of another volume", { report: { name: "logs" } }, "stays"],
  ["of a volume that was created since", { pin: { checkId: "later", dataId: "" } }, "stays"],
  ["of a volume that was created and released since", { pin: { checkId: "later" }, isReleased: true }, "stays"],
  ["of a volume that was moved or restored there since", { pin: { generation: 2 } }, "stays"],
  ["of other data", { pin: { dataId: "other" } }, "stays"],
];

for (const [what, { pin, report, hasService, isReleased }, outcome] of cases) {
  test(`the pin ${what} ${outcome}`, async () => {
    const store = await ObjectStore.open(new MemoryBackend(), new VirtualClock(), nullLogger);
    const place = { source: "data", serviceName: "db", slot: 1n, nodeId: "n1" };
    const pins = [create(VolumePinSchema, { ...place, ...data, ...pin })];
    await store.update((tx) => {
      tx.create(
        "cluster",
        create(ClusterSchema, { id: "c", schemaVersion: SCHEMA_VERSION, releasedVolumes: isReleased ? pins : [] }),
      );
      tx.create("node", create(NodeSchema, { id: "n1", description: { hostname: "host-a" } }));
      if (hasService) tx.create("service", create(ServiceSchema, { id: "db", spec }));
      if (!isReleased) editPins(tx, pins, () => pins);
    });
    const volume = create(DeletedVolumeSchema, { name: "data", ...data, ...report });
    await store.update((tx) => endDeletedVolume(tx, "n1", volume, 0));
    const left = [...allPins(store.view), ...(store.view.get("cluster", "c")?.releasedVolumes ?? [])];
    assert.equal(left.length, outcome === "ends" ? 0 : 1);
  });
}
