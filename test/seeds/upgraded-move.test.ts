/** A swarm of 0.7 is upgraded in the middle of a volume move. The invariants check that no write is lost. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import { allMoves, hasEnded } from "../../src/swarm/manager/deciding/records/move.ts";
import {
  SCHEMA_VERSION,
  schemaPlugin,
  schemaVersionAfter,
  storedSchemaVersion,
} from "../../src/swarm/specs/schema-version.ts";
import { leaderCode } from "../sim/cluster/leader.ts";
import { runScript, type ScriptedWorld } from "../sim/volume-rules/script.ts";
import { RELEASE_0_7 } from "../support/earlier-version.ts";
import { current, leaderCodeOf } from "./older-leader.ts";

const database = { mount: "volume", database: "own image", grace: 10 } as const;

for (const phase of ["COPYING", "STOPPING", "FINAL", "COMMITTED"] as const) {
  test(`a move that a leader of 0.7 has taken to ${phase} is completed`, async (t) => {
    let code = await leaderCodeOf(RELEASE_0_7);
    t.mock.method(leaderCode, "next", () => code);
    const play = async (world: ScriptedWorld) => {
      const { cluster } = world;
      const source = world.homeOf("a");
      const off = cluster.commits.on(() => {
        const [move] = allMoves(cluster.view);
        if (move?.phase !== VolumeMove_Phase[phase] || move.pass === 0) return;
        off();
        code = current;
        cluster.elect();
      });
      await world.play({ do: "move", service: "a", wait: 0.1 });
      for (let waited = 0; code !== current && waited < 600; waited++) await cluster.time.advanceAsync(100);
      assert.deepEqual([code === current, allMoves(cluster.view).map(hasEnded)], [true, [false]]);
      cluster.host("m2").lacksFeatures.clear();
      await world.play({ fault: "daemon restart", host: "m2", seconds: 1, wait: 45 });
      const [move = assert.fail("there is no move")] = allMoves(cluster.view);
      assert.deepEqual([VolumeMove_Phase[move.phase], move.error, hasEnded(move)], ["COMMITTED", "", true]);
      assert.notEqual(move.targetNodeId, source);
      assert.deepEqual(
        [
          storedSchemaVersion(cluster.view),
          world.nodesOf("a"),
          cluster.pins.map((pin) => [pin.nodeId, pin.generation]),
        ],
        [SCHEMA_VERSION, [move.targetNodeId], [[move.targetNodeId, 2]]],
      );
    };
    await runScript({ a: database }, play, {
      prepare({ cluster }) {
        cluster.schemaVersion = schemaVersionAfter("volumes");
        cluster.host("m2").lacksFeatures.add(schemaPlugin.name);
      },
    });
  });
}
