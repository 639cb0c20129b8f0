/** What can happen at any point of a move, or of a job that has a volume. */
import type { Write } from "../../../src/swarm/store/transaction.ts";
import { inject } from "../scenario/faults.ts";
import type { DatabaseWorld } from "./database.ts";

export interface Scene {
  readonly world: DatabaseWorld;
  readonly source: string;
  readonly target: string;
  /** The store's log before the move, and at the point before this one. */
  readonly backups: { readonly first: Write[][]; readonly previous: Write[][] };
}

type Disturbance = (scene: Scene) => void;

const hosts = {
  source: ({ source }: Scene) => source,
  target: ({ target }: Scene) => target,
  leader: ({ world }: Scene) => world.cluster.leader?.host.name ?? "m1",
};

const outages = [
  ["daemon restart", 1],
  ["power loss", 40],
  ["partition", 3],
  ["partition", 40],
  ["stall", 8],
] as const;

const ofHosts = Object.entries(hosts).flatMap(([role, hostOf]) =>
  outages.map(([fault, seconds]): [string, Disturbance] => [
    `${fault} of the ${role} for ${seconds} s`,
    (scene) => inject(scene.world.cluster, { fault, seconds, host: hostOf(scene) }),
  ]),
);

/** After a while, the operator undoes it. */
function meanwhile({ cluster }: DatabaseWorld, ms: number, undo: () => void): void {
  cluster.faultyUntil = Math.max(cluster.faultyUntil, cluster.now + ms);
  cluster.time.after(ms, undo);
}

function restore({ cluster }: DatabaseWorld, backup: Write[][]): void {
  cluster.faultyUntil = Math.max(cluster.faultyUntil, cluster.now + 10_000);
  cluster.time.after(0, () => void cluster.restore(backup));
}

export const faults: Record<string, Disturbance> = {
  ...Object.fromEntries(ofHosts),
  "leader change": ({ world }) => inject(world.cluster, { fault: "leader change" }),
  "slow store": ({ world }) => inject(world.cluster, { fault: "slow store", seconds: 10 }),
  "slow link to the source": ({ world, source }) =>
    inject(world.cluster, { fault: "delay", host: source, seconds: 10 }),
  "container crash": ({ world, source }) => inject(world.cluster, { fault: "container crash", host: source }),
};

export const operations: Record<string, Disturbance> = {
  "full target": ({ world, target }) => {
    world.disk(target).freeBytes = 0;
  },
  cancel: ({ world }) => world.tryCall("POST", `/skein/v1/volume-moves/${world.records.at(-1)?.id}/cancel`),
  redeploy: ({ world }) => void world.begin({ do: "edit all and deploy" }),
  "removal of the service": ({ world }) => {
    void world.begin({ do: "remove", service: "a" });
    meanwhile(world, 5_000, () => void world.begin({ do: "deploy" }));
  },
  "scaling to 0": ({ world }) => {
    void world.begin({ do: "scale", service: "a", replicas: 0 });
    meanwhile(world, 5_000, () => void world.begin({ do: "deploy" }));
  },
  "drain of the source": ({ world, source }) => {
    void world.begin({ do: "drain", host: source });
    meanwhile(world, 20_000, () => void world.begin({ do: "activate", host: source }));
  },
  "drain of the target": ({ world, target }) => {
    void world.begin({ do: "drain", host: target });
    meanwhile(world, 20_000, () => void world.begin({ do: "activate", host: target }));
  },
};

/** After these, the pin may name a node that no longer has the data. */
export const restores: Record<string, Disturbance> = {
  "restore of a backup from before": ({ world, backups }) => restore(world, backups.first),
  "restore of the latest backup": ({ world, backups }) => restore(world, backups.previous),
  "restore of a backup from before, with the source cut off": ({ world, backups, source }) => {
    inject(world.cluster, { fault: "partition", host: source, seconds: 40 });
    meanwhile(world, 10_000, () => restore(world, backups.first));
  },
  "restore of this moment's backup later, with the source cut off": ({ world, source }) => {
    const backup = [...world.cluster.backend.log];
    const off = world.cluster.points.on((point) => {
      if (!/^stored (COMMITTED|ABORTED)/.test(point)) return;
      off();
      inject(world.cluster, { fault: "partition", host: source, seconds: 40 });
      meanwhile(world, 10_000, () => restore(world, backup));
    });
  },
};

/** Applies each disturbance at the point with its number, from now on. Returns the points that were passed. */
export function disturb(
  world: DatabaseWorld,
  target: string,
  plan: readonly (readonly [number, Disturbance])[],
): string[] {
  const first = [...world.cluster.backend.log];
  const [source, passed] = [world.pinnedTo, [] as string[]];
  let previous = first;
  world.cluster.points.on((point) => {
    const at = passed.push(point) - 1;
    for (const [number, apply] of plan)
      if (number === at) apply({ world, source, target, backups: { first, previous } });
    if (point.startsWith("before")) previous = [...world.cluster.backend.log];
  });
  return passed;
}
