/** What a service's update costs the leader must not depend on the pins of other services. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { editPins } from "../../../src/swarm/manager/deciding/records/volume.ts";
import { runScript } from "./script.ts";

test("an update that replaces a pinned task never lists the swarm's pins", (t) =>
  runScript({ a: { mount: "volume" } }, async (world) => {
    const others = Array.from({ length: 50 }, (_, at) =>
      create(VolumePinSchema, { source: `v${at}`, serviceName: `s${at}`, slot: 1n, nodeId: "lost" }),
    );
    await world.cluster.edit((tx) => editPins(tx, others, () => others));
    await world.cluster.time.advanceAsync(2_000);
    const containers = world.containerIds;
    Error.stackTraceLimit = 6;
    const all = t.mock.method(world.cluster.leader?.store.view ?? assert.fail("there is no leader"), "all");
    await world.play({ do: "edit and deploy", service: "a", change: {}, wait: 15 });
    const callers = all.mock.calls.flatMap((call) => (call.arguments[0] === "pin" ? (call.stack.stack ?? "") : []));
    all.mock.restore();
    assert.notDeepEqual(world.containerIds, containers);
    assert.deepEqual(callers, []);
  }));
