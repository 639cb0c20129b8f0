/** Good releases that protective rules could hold back or undo. Files in `$SHARED` stand for the world; see app.sh. */
import type { Operator, Scenario, StackService } from "../support/operator.ts";

const dependent = { replicas: 2, volumes: ["$SHARED:/world:ro"], environment: { NODE: "{{.Node.Hostname}}" } };
/** A busy node reports an exit late, and the update would complete before that. */
const monitor = "10s";
const quickCheck = { test: "test -e /tmp/healthy", interval: "1s", retries: 5, start_period: "1ms" };
const updateIs = (state: string) => `docker service inspect -f '{{.UpdateStatus.State}}' $WEB | grep ${state}`;
const failed = (count: number) => `[ $(docker service ps $WEB | grep -c Failed) -ge ${count} ]`;
const bothReplaced = { running: { web: "v2 v2" }, stopped: { web: 2 }, outages: ["web"] };

/** The release v2 pauses because of one file. Another stops v1, and then v2 starts to work. */
const onlyTheNewWorks = (name: string, newFault: string, oldFault: string, more: StackService = {}): Scenario => ({
  name,
  given: (o) => o.stack({ web: { ...dependent, update: { monitor }, ...more } }),
  async when(o: Operator) {
    await o.start(`touch $SHARED/${newFault}-v2; TAG=v2 deploy`);
    await o.until(updateIs("paused"));
    await o.start(`touch $SHARED/${oldFault}-v1`);
    await o.seesNoReadyTask();
    await o.run(`rm $SHARED/${newFault}-v2`);
  },
  wanted: bothReplaced,
});

export const changingWorlds: readonly Scenario[] = [
  onlyTheNewWorks("a password is rotated while its release is paused", "refuses", "refuses"),
  onlyTheNewWorks("the old version stops being healthy while a release is paused", "refuses", "unhealthy", {
    healthcheck: quickCheck,
  }),
  onlyTheNewWorks("workers that exit when their queue is empty are updated", "idle", "idle"),
  {
    name: "a forced update during a database's outage rolls back to the completed release",
    given: (o) => o.stack({ web: { ...dependent, update: { monitor, failure_action: "rollback" } } }),
    async when(o) {
      await o.run("TAG=v2 deploy");
      await o.start("touch $SHARED/refuses-v1 $SHARED/down");
      await o.until(failed(4));
      await o.start("docker service update -d --force $WEB");
      await o.until(updateIs("-E 'rollback_(paused|completed)'"));
      await o.run("rm $SHARED/down");
    },
    wanted: { running: { web: "v2 v2" }, stopped: { web: 4 } },
  },
  {
    name: "a release reaches the healthy nodes while one is sick",
    given: (o) => o.stack({ web: { ...dependent, replicas: undefined, deploy: { mode: "global" } } }),
    async when(o) {
      await o.start("touch $SHARED/worker-2");
      await o.until(failed(2));
      await o.start("TAG=v2 deploy");
      await o.until(updateIs("-E 'paused|completed'"));
      await o.run("rm $SHARED/worker-2");
    },
    wanted: { running: { web: "v2 v2 v2" }, stopped: { web: 3 }, outages: [] },
    difference: {
      aspects: ["running", "stopped", "outages"],
      row: "`service update` to a new version",
      sometimes: true,
    },
  },
  {
    name: "a start-first singleton waits for its predecessor's port on the host",
    // Either engine must stop the predecessor within the 4 s that its successor waits.
    alone: true,
    given: (o) =>
      o.stack(
        {
          web: {
            node: "worker-1",
            networks: ["host"],
            environment: { LOCK_PORT: "7431" },
            update: { order: "start-first", monitor: "6s" },
          },
        },
        "deploy",
        { networks: { host: { external: true, name: "host" } } },
      ),
    when: (o) => o.run("TAG=v2 deploy"),
    wanted: { running: { web: "v2" }, stopped: { web: 1 }, outages: [] },
  },
  {
    name: "a script relies on the exit status of a global service's update, rollback and deploy",
    given: (o) =>
      o.stack({
        web: { update: { delay: "12s" }, deploy: { mode: "global", rollback_config: { monitor: "1s", delay: "12s" } } },
      }),
    async when(o) {
      const runsOnly = (tag: string) =>
        `[ $(docker service ps -f desired-state=running --format '{{.Image}} {{.CurrentState}}' $WEB | grep -c ':${tag} Running') = 3 ]`;
      for (const [command, tag] of [
        ["docker service update -q --image $APP:v2 $WEB", "v2"],
        ["docker service rollback -q $WEB", "v1"],
        ["TAG=v3 deploy -q --detach=false", "v3"],
      ] as const) {
        await o.try(`${command}; ${runsOnly(tag)}`);
        await o.settle();
      }
    },
    wanted: { running: { web: "v3 v3 v3" }, statuses: [0, 0, 0], outages: [] },
    difference: { aspects: ["statuses", "outages"], row: "the CLI waits for every eligible node", sometimes: true },
  },
];
