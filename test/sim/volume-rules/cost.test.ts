/** What a service's update costs the leader must not depend on the pins of other services. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create, isMessage } from "@bufbuild/protobuf";
import { PinRecordSchema, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { changePins, editPins, pinsOfName } from "../../../src/swarm/manager/deciding/records/volume.ts";
import type { Step } from "../scenario/types.ts";
import { runScript } from "./script.ts";

const onW1 = { constraint: "node.hostname==w1" } as const;

test("no update of a pinned service reads the pins of other groups, on its node or elsewhere", (t) =>
  runScript(
    {
      a: { ...onW1, mount: "shared volume", reserve: "memory", image: "pushed by a manager" },
      b: { ...onW1, mount: "volume", reserve: "cpu" },
      c: { mount: "read-only volume" },
    },
    async (world) => {
      const { cluster } = world;
      const others = Array.from({ length: 50 }, (_, at) =>
        create(VolumePinSchema, { source: `v${at}`, serviceName: `s${at}`, slot: 1n, nodeId: "lost" }),
      );
      await cluster.edit((tx) => editPins(tx, others, () => others));
      await cluster.time.advanceAsync(2_000);
      const view = cluster.leader?.store.view ?? assert.fail("there is no leader");
      const reads = [
        t.mock.method(view, "get"),
        t.mock.method(view, "all"),
        t.mock.method(view, "pinRecordsOfService"),
      ];
      const isLeader = (stack: string) => !stack.split("\n").slice(1, 5).join().includes("/test/sim/");

      async function assertReadsOnlyItsOwn(what: string, update: () => Promise<void>): Promise<void> {
        for (const { mock } of reads) mock.resetCalls();
        await update();
        const calls = reads.flatMap(({ mock }) => [...mock.calls]);
        const sources = calls.flatMap(({ result, stack: { stack = "" } }) =>
          [result]
            .flat()
            .flatMap((it) => (isMessage(it, PinRecordSchema) && isLeader(stack) ? { source: it.source, stack } : [])),
        );
        assert.notEqual(sources.length, 0, what);
        assert.equal(sources.find(({ source }) => source !== "uploads")?.stack, undefined, what);
      }

      const steps: Step[] = [
        { do: "rebuild and update --image", service: "a" },
        { do: "update --force", service: "c" },
        { do: "pin", service: "a" },
      ];
      for (const step of steps) {
        const containers = world.containerIds;
        await assertReadsOnlyItsOwn(JSON.stringify(step), () => world.play(step));
        assert.equal(world.containerIds.join() === containers.join(), "do" in step && step.do === "pin");
      }
      await assertReadsOnlyItsOwn("a task's host name is recorded in its pin", async () => {
        await cluster.edit((tx) =>
          changePins(tx, pinsOfName("app_a", tx), (pin) => ({ ...pin, taskHostname: "other" })),
        );
        await cluster.time.advanceAsync(2_000);
      });
      for (const { mock } of reads) mock.restore();
    },
  ));
