/** A swarm of 0.7 that is upgraded host by host: nothing restarts, nothing begins to wait, and no database loses its guard. */
import assert from "node:assert/strict";
import {
  SCHEMA_VERSION,
  schemaPlugin,
  schemaVersionAfter,
  storedSchemaVersion,
} from "../../../src/swarm/specs/schema-version.ts";
import type { Scenario, Step } from "../scenario/types.ts";
import { runScript, type ScriptedWorld } from "./script.ts";

interface Upgrade {
  readonly stack: Scenario["stack"];
  /** What the operator has done under 0.7. */
  readonly steps?: readonly Step[];
  /** How many tasks run until the hosts are upgraded, and from then on if that differs. */
  readonly running: readonly [number, number?];
  readonly pins?: RegExp;
}

const database = { mount: "shared volume", database: "own image" } as const;
const scale = (service: "a" | "b", replicas: number): Step => ({ do: "scale", service, replicas });

export const upgrades: Record<string, Upgrade> = {
  "a database with a waiting copy and a waiting replica": {
    stack: { a: database, b: { ...database, twin: true, replicas: 0 } },
    steps: [scale("b", 1), scale("a", 2)],
    running: [1],
  },
  "an application with a waiting worker and a waiting replica": {
    stack: { a: { mount: "shared volume" }, b: { mount: "shared volume", twin: true, replicas: 0 } },
    steps: [scale("b", 1), scale("a", 2)],
    running: [1, 3],
  },
  "a database with a sidecar at its path": {
    stack: { a: { ...database, replicas: 0 }, b: { mount: "shared volume" } },
    steps: [scale("a", 1)],
    running: [2],
  },
  "a cluster, and roles on one volume": {
    stack: {
      a: { mount: "shared volume" },
      b: { mount: "shared volume", twin: true, release: 1 },
      c: { mount: "volume", database: "usual image", replicas: 3 },
    },
    running: [5],
  },
  "databases in a bind mount and in an image's volume": {
    stack: { a: { ...database, mount: "local directory" }, b: { ...database, mount: "image's volume" } },
    running: [2],
    pins: /^app_a \/local\/a,app_b [0-9a-f]{64}$/,
  },
};

/** `lead` chooses the version of the next leader. */
export const playUpgrade = (
  { stack, steps = [], running, pins }: Upgrade,
  lead: (version: "0.7" | "current") => void,
) => {
  const [before, after = before] = running;
  const count = (world: ScriptedWorld) => world.nodesOf("a", "b", "c").length;
  const crashAll = async (world: ScriptedWorld) => {
    for (const { machine } of world.cluster.hosts) for (const container of machine.running) machine.exit(container, 1);
    await world.cluster.time.advanceAsync(40_000);
  };
  lead("0.7");
  return runScript(
    stack,
    async (world) => {
      // In 0.7, the services of a volume's first two minutes count as one file.
      await world.play({ do: "back up", wait: 125 }, ...steps);
      for (const version of ["current", "0.7", "current"] as const) {
        const containers = world.containerIds;
        lead(version);
        await world.play({ fault: "leader change", wait: 30 });
        assert.deepEqual([count(world), world.containerIds], [before, containers], `under a leader of ${version}`);
        await crashAll(world);
        assert.equal(count(world), before, `after a crash under a leader of ${version}`);
      }
      const containers = world.containerIds;
      for (const host of world.cluster.hosts) {
        host.lacksFeatures.clear();
        await world.play({ fault: "daemon restart", host: host.name, seconds: 1, wait: 25 });
      }
      const { view } = world.cluster;
      assert.deepEqual(
        [storedSchemaVersion(view), view.all("pin").flatMap(({ writers }) => writers)],
        [SCHEMA_VERSION, []],
      );
      assert.deepEqual([count(world), containers.filter((id) => !world.containerIds.includes(id))], [after, []]);
      if (pins)
        assert.match(
          world.cluster.pins
            .map((pin) => `${pin.serviceName} ${pin.source}`)
            .sort()
            .join(),
          pins,
        );
      await crashAll(world);
      assert.equal(count(world), after);
    },
    {
      prepare({ cluster }) {
        cluster.schemaVersion = schemaVersionAfter("volumes");
        for (const { lacksFeatures } of cluster.hosts) lacksFeatures.add("database-check").add(schemaPlugin.name);
      },
    },
  );
};
