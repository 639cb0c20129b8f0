/** Generates rollouts of service `a`, while the world that decides which of its versions work changes. */
import * as fc from "fast-check";
import { hostNames } from "../cluster/cluster.ts";
import { oneOf, sometimes, stayLabel, weighted, yes } from "./choices.ts";
import { stories } from "./stories.ts";

const service = oneOf("a");
const wait = oneOf(0.5, 2, 4, 8, 15, 30);
const step = (fields: Record<string, fc.Arbitrary<unknown>>, pause: fc.Arbitrary<number> = wait) =>
  fc.record({ ...fields, wait: pause });

const definition = fc.record({
  mode: sometimes(20, oneOf("global")),
  replicas: oneOf(1, 2, 3, 3, 4),
  program: sometimes(10, oneOf("worker", "quick one-shot")),
  healthCheck: sometimes(35, yes),
  mount: sometimes(35, oneOf("volume", "volume", "volume per slot", "nfs")),
  stay: stayLabel(15, 45),
  network: sometimes(20, oneOf(true, "host", "host")),
  secret: sometimes(10, yes),
  startFirst: sometimes(25, yes),
  parallelism: sometimes(20, oneOf(2)),
  delay: sometimes(10, oneOf(3)),
  monitor: sometimes(35, oneOf(1, 20, 20, 90)),
  failureRatio: sometimes(15, oneOf(0.25, 0.5)),
  onFailure: sometimes(20, oneOf("rollback", "rollback", "continue")),
  restart: sometimes(10, oneOf("on-failure", "none")),
  attempts: sometimes(15, oneOf(1, 2)),
  trial: sometimes(8, oneOf(false)),
});

const release = (change: Record<string, fc.Arbitrary<unknown>>, pause?: fc.Arbitrary<number>) =>
  step({ do: oneOf("edit and deploy"), service, change: fc.record({ mistyped: oneOf(false), ...change }) }, pause);

const failingProgram = weighted(
  [4, oneOf("crashes while starting")],
  [3, oneOf("cannot start", "never healthy", "crashes later", "works on one node", "quick one-shot", "worker")],
);
const goodRelease = release({ program: oneOf("server"), trial: sometimes(8, fc.boolean()) });
const badRelease = weighted(
  [4, release({ program: failingProgram }, oneOf(2, 8, 15, 30))],
  [1, release({ mistyped: yes, network: sometimes(20, oneOf(false)) }, oneOf(2, 15))],
);

const oldVersionsBreak = step({
  outside: oneOf("the old versions stop working"),
  service,
  how: oneOf("exits", "is never healthy", "exits with 0"),
});
const newVersionWorks = step({ outside: oneOf("the new version starts to work"), service });
const outage = step({ outside: oneOf("a dependency is down"), service, seconds: oneOf(4, 20, 45) });
const sickNode = step(
  { outside: oneOf("a node is sick"), service, host: oneOf(...hostNames), seconds: sometimes(40, oneOf(45, 90)) },
  oneOf(15, 30),
);
/** Every task exits once, and its restart works. */
const crashes = step({ outside: oneOf("a dependency is down"), service, seconds: oneOf(0.1) }, oneOf(8, 15, 75));

const reaction = weighted(
  [3, step({ do: oneOf("deploy") })],
  [1, step({ do: oneOf("update --force"), service })],
  [2, step({ do: oneOf("scale"), service, replicas: oneOf(1, 2, 3, 5) })],
  [2, step({ do: oneOf("rollback"), service })],
  [1, step({ do: oneOf("deploy the first file") })],
  [2, step({ do: oneOf("drain", "drain", "pause", "activate"), host: oneOf("a", ...hostNames) })],
  [4, crashes],
  [1, step({ fault: oneOf("partition", "power loss"), host: service, seconds: oneOf(10, 45) })],
  [1, step({ fault: oneOf("leader change") })],
);

const episode = weighted(
  [5, fc.tuple(badRelease, reaction, sometimes(60, reaction))],
  [2, fc.tuple(badRelease, badRelease, reaction)],
  [2, fc.tuple(badRelease, sometimes(70, newVersionWorks), sometimes(70, oldVersionsBreak), sometimes(50, reaction))],
  [2, fc.tuple(goodRelease, sometimes(50, oldVersionsBreak), sometimes(50, weighted([1, outage], [1, reaction])))],
  [1, fc.tuple(outage, step({ do: oneOf("update --force"), service }))],
  [3, fc.tuple(sickNode, weighted([3, goodRelease], [1, badRelease], [1, reaction]), sometimes(30, reaction))],
);

/**
 * `anyStep` generates the operations and faults of the other scenarios. Of successive `turn`s, half begin with a story,
 * and continue at random.
 */
export function changingWorlds(turn: number, anyStep: fc.Arbitrary<unknown>): fc.Arbitrary<object> {
  const story = stories[turn % (2 * stories.length)];
  const episodes = story ? 1 : 3;
  return fc.record({
    stack: fc.record({ a: story ? fc.constant(story.service) : definition }),
    historyLimit: story?.historyLimit === undefined ? sometimes(60, oneOf(0, 1)) : fc.constant(story.historyLimit),
    steps: fc
      .array(sometimes(90, weighted([8, episode], [1, anyStep])), { minLength: episodes, maxLength: episodes })
      .map((chosen) => [...(story?.steps ?? []), ...chosen.flat().filter(Boolean)]),
  });
}

const settled = oneOf(50);

/**
 * Scenarios whose outcome does not depend on timing: each version always keeps running or always fails within its trial,
 * and each step settles before the next.
 */
export const settledScenarios = fc
  .record({
    mode: sometimes(20, oneOf("global")),
    replicas: oneOf(1, 2, 3),
    healthCheck: sometimes(35, yes),
    mount: sometimes(30, oneOf("volume per slot", "nfs")),
    stay: sometimes(60, oneOf(false)),
    startFirst: sometimes(25, yes),
    parallelism: sometimes(20, oneOf(2)),
    onFailure: sometimes(40, oneOf("rollback", "continue")),
    restart: sometimes(25, oneOf("on-failure", "none")),
    attempts: sometimes(25, oneOf(1, 2)),
  })
  .chain((a) =>
    fc.record({
      stack: fc.constant({ a }),
      steps: fc.array(
        weighted(
          [4, release({ program: oneOf("crashes while starting", "cannot start") }, settled)],
          [1, release({ mistyped: yes }, settled)],
          [2, release({ program: oneOf("server") }, settled)],
          [2, step({ do: oneOf("deploy") }, settled)],
          [3, step({ do: oneOf("update --force", "rollback", "rollback"), service }, settled)],
          [1, step({ do: oneOf("scale"), service, replicas: oneOf(1, 2, 4) }, settled)],
          [2, step({ outside: oneOf("a dependency is down"), service, seconds: oneOf(0.1) }, oneOf(75))],
          [1, step({ fault: oneOf("leader change") }, settled)],
        ),
        { minLength: 1, maxLength: 5, size: "max" },
      ),
    }),
  );
