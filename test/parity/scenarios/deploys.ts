/** Releases, failed releases and rollbacks. A comment names the public report or script that suggested a scenario. */
import type { Scenario } from "../support/operator.ts";

const startFirst = { order: "start-first" };
const guarded = { ...startFirst, failure_action: "rollback", monitor: "5s" };
const oneShot = { node: "worker-1", volumes: ["data:/data"], environment: { EXIT: "0" } };
const never = { restart_policy: { condition: "none" } };
export const globalUpdate = {
  aspects: ["outages"],
  row: "`service update` of a global service",
  sometimes: true,
} as const;

export const deploys: readonly Scenario[] = [
  {
    // moby/moby#31115, moby/moby#34242
    name: "CI deploys an unchanged stack again and again",
    given: (o) => o.stack({ web: { replicas: 2 }, db: { volumes: ["data:/data"] } }),
    when: (o) => o.run("deploy", "deploy --resolve-image changed", "deploy --prune --with-registry-auth"),
    wanted: { running: { web: "v1 v1", db: "v1" }, stopped: {}, data: { data: ["v1"] } },
  },
  {
    // moby/moby#32522
    name: "a stack file changes only the replicas and a proxy's label",
    given: (o) => o.stack({ web: { replicas: 2 } }),
    when: (o) => o.stack({ web: { replicas: 3, deploy: { labels: { "traefik.enable": "true" } } } }),
    wanted: { running: { web: "v1 v1 v1" }, stopped: {} },
  },
  {
    name: "a rolling release leaves the stack's database alone",
    given: (o) => o.stack({ web: { replicas: 2 }, db: { image: "$APP:v1", volumes: ["data:/data"] } }),
    when: (o) => o.run("TAG=v2 deploy"),
    wanted: { running: { web: "v2 v2", db: "v1" }, stopped: { web: 2 }, outages: [] },
  },
  {
    name: "a second release overtakes the first",
    given: (o) => o.stack({ web: { replicas: 2, update: { ...startFirst, delay: "1h" } } }),
    async when(o) {
      await o.start("TAG=v2 deploy");
      await o.until("docker service ps --format '{{.CurrentState}}' $WEB | grep Shutdown");
      await o.stack({ web: { replicas: 2, update: startFirst } }, "TAG=v3 deploy");
    },
    wanted: { running: { web: "v3 v3" }, stopped: { web: 3 }, outages: [] },
  },
  {
    name: "a canary, held by a long update delay, is rolled back",
    given: (o) => o.stack({ web: { replicas: 3, update: { delay: "1h" } } }),
    async when(o) {
      await o.start("docker service update -d --image $APP:v2 $WEB");
      await o.sees("v2", "ready");
      await o.try("docker service rollback -d $WEB");
      await o.settle();
    },
    wanted: { running: { web: "v1 v1 v1" }, stopped: { web: 2 }, outages: [], statuses: [0] },
  },
  {
    // moby/moby#34111
    name: "a release that never becomes healthy rolls back",
    given: (o) => o.stack({ web: { replicas: 2, update: { ...guarded, parallelism: 0 } } }),
    async when(o) {
      await o.try(
        "docker service update -q --image $APP:unhealthy --health-start-period 1ms --health-interval 1s --health-retries 1 $WEB",
      );
      await o.settle();
    },
    wanted: { running: { web: "v1 v1" }, stopped: {} },
    difference: { aspects: ["stopped"], row: "`service update` whose new task fails", sometimes: true },
  },
  {
    // moby/moby#37972
    name: "CI retries a release that crashes",
    given: (o) => o.stack({ web: { update: guarded } }),
    when: (o) => o.run("TAG=crash deploy", "TAG=crash deploy"),
    wanted: { running: { web: "v1" }, stopped: {} },
  },
  {
    // containrrr/shepherd#121
    name: "an updater rolls back when the update command fails",
    given: (o) => o.stack({ web: { replicas: 2, update: { monitor: "5s" } } }),
    async when(o) {
      await o.try("docker service update -q --image $APP:crash $WEB");
      await o.run("docker service update -d --rollback $WEB");
    },
    wanted: { running: { web: "v1 v1" }, statuses: [1], stopped: { web: 1 }, outages: [] },
    difference: { aspects: ["stopped", "outages"], row: "`service update` whose new task fails", sometimes: true },
  },
  {
    name: "a mistyped tag is corrected by the next deploy",
    given: (o) => o.stack({ web: { update: startFirst } }),
    async when(o) {
      await o.try("docker service update -q --image $APP:vv2 $WEB");
      await o.run("TAG=v2 deploy");
    },
    wanted: { running: { web: "v2" }, statuses: [1], outages: [], stopped: { web: 1 } },
    difference: { aspects: ["stopped"], row: "while an update is paused, only the old task runs", sometimes: true },
  },
  {
    // moby/moby#33427
    name: "a rollback before any update, and one after scaling",
    given: (o) => o.stack({ web: {} }),
    async when(o) {
      await o.try("docker service rollback -d $WEB");
      await o.run("TAG=v2 deploy", "docker service scale -d $WEB=2", "docker service rollback -d $WEB");
    },
    wanted: { running: { web: "v2" }, statuses: [1] },
  },
  {
    // moby/moby#40797
    name: "a start-first release that has no room is repeated stop-first",
    given: (o) =>
      o.stack({
        web: {
          update: startFirst,
          // Docker may start the new task beside the old one, and an instant start would then sometimes hide the outage.
          environment: { START_SECONDS: "5" },
          deploy: { placement: { constraints: ["node.role==manager"], max_replicas_per_node: 1 } },
        },
      }),
    when: (o) => o.run("TAG=v2 deploy", "docker service update -d --update-order stop-first --image $APP:v3 $WEB"),
    wanted: { running: { web: "v3" } },
  },
  {
    name: "a global proxy with a host port is upgraded",
    given: (o) =>
      o.stack({ web: { ports: [{ target: 80, published: 8080, mode: "host" }], deploy: { mode: "global" } } }),
    when: (o) => o.run("TAG=v2 deploy"),
    wanted: { running: { web: "v2 v2 v2" }, stopped: { web: 3 }, outages: [] },
    difference: globalUpdate,
  },
  {
    name: "a secret is rotated by name and the old one removed",
    given: (o) =>
      o.stack({ web: { update: startFirst, secrets: ["key"] } }, "echo old >key; deploy", {
        secrets: { key: { file: "key", name: "$STACK.$TAG" } },
      }),
    async when(o) {
      await o.try("docker secret rm $STACK.v1");
      await o.run("echo new >key; TAG=v2 deploy");
      await o.try("docker secret rm $STACK.v1");
    },
    wanted: { running: { web: "v2+new" }, statuses: [1, 0], outages: [] },
  },
  {
    name: "a config file is edited and the stack deployed again",
    given: (o) =>
      o.stack({ web: { replicas: 2, configs: ["conf"] }, db: {} }, "echo old >conf; deploy", {
        configs: { conf: { file: "conf" } },
      }),
    async when(o) {
      await o.try("echo new >conf; deploy");
      await o.settle();
    },
    wanted: { running: { web: "v1+new v1+new", db: "v1" }, statuses: [0], stopped: { web: 2 }, outages: [] },
    difference: { aspects: ["running", "statuses", "stopped"], row: "`stack deploy` with a changed config or secret" },
  },
  {
    name: "a migration runs once for each release",
    given: (o) =>
      o.stack({
        job: { ...oneShot, healthcheck: { disable: true }, deploy: { restart_policy: { condition: "on-failure" } } },
        web: {},
      }),
    when: (o) => o.run("deploy", "TAG=v2 deploy"),
    wanted: { running: { web: "v2" }, data: { data: ["v1 v2"] } },
  },
  {
    name: "cron starts a one-shot service by a forced update",
    given: (o) => o.stack({ job: { ...oneShot, replicas: 0, deploy: never } }),
    when: (o) => o.run("docker service update -d --force --replicas 1 $JOB", "docker service update -d --force $JOB"),
    wanted: { running: {}, data: { data: ["v1 v1"] } },
  },
  {
    name: "a failing migration stops after its last attempt",
    given: (o) => o.stack({ web: {} }),
    when: (o) =>
      o.stack({
        web: {},
        job: {
          ...oneShot,
          environment: { EXIT: "3" },
          deploy: { restart_policy: { condition: "on-failure", delay: "500ms", max_attempts: 2 } },
        },
      }),
    wanted: { running: { web: "v1" }, data: { data: ["v1 v1 v1"] }, stopped: {} },
  },
];
