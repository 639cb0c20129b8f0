/** Maintenance of nodes. */
import assert from "node:assert/strict";
import { terminate } from "../../../src/base/process/process.ts";
import { hostOf } from "../../../src/lab/lab.ts";
import { ensureDaemon } from "../../support/faults.ts";
import type { Operator, Scenario, StackService } from "../support/operator.ts";
import { eventually } from "../../support/wait.ts";

const set = (availability: string, node: string) => `docker node update --availability ${availability} ${node}`;
/** The lab's shared directory is on a local file system, like one that another program replicates. */
const unpinned = { "skein.placement.stay": "false" };
const DRAIN = "`node update --availability drain`";
const OUTAGE = "a task whose registry is unavailable";

async function duringOutage(o: Operator, script: string): Promise<void> {
  const nft = async (command: string) => assert.equal((await o.swarm.lab.in("manager", "nft", command)).code, 0);
  await nft("table ip outage { chain input { type filter hook input priority 0; tcp dport 5000 reject; }; }");
  await o.run(script).finally(() => nft("delete table ip outage"));
}

/** Deploys every task to worker-1, and leaves worker-2 as the only other node that accepts tasks. */
async function onFirstWorker(o: Operator, services: Record<string, StackService>): Promise<void> {
  await o.stack(services, `${set("pause", "manager")}; ${set("pause", "worker-2")}; deploy`);
  await o.start(set("active", "worker-2"));
}

const scenarios: readonly Scenario[] = [
  {
    name: "the node with all replicas of a service is drained",
    given: (o) => onFirstWorker(o, { web: { replicas: 2 } }),
    when: (o) => o.run(set("drain", "worker-1")),
    wanted: { running: { web: "v1 v1" }, stopped: { web: 2 }, outages: [] },
    difference: { aspects: ["outages"], row: DRAIN, sometimes: true },
  },
  {
    name: "the node of a pinned database and a global agent is drained and returns",
    given: (o) => o.stack({ db: { node: "worker-1", volumes: ["data:/data"] }, agent: { deploy: { mode: "global" } } }),
    when: (o) => o.run(set("drain", "worker-1"), set("active", "worker-1")),
    wanted: { running: { db: "v1", agent: "v1 v1 v1" }, data: { data: ["v1 v1"] }, stopped: { db: 1, agent: 1 } },
  },
  {
    name: "a database on shared storage follows two drains in turn",
    given: (o) =>
      onFirstWorker(o, {
        db: {
          volumes: ["$SHARED:/data"],
          deploy: { labels: unpinned },
          environment: { STOP_SECONDS: "2" },
          update: { order: "start-first" },
        },
      }),
    when: (o) => o.run(set("drain", "worker-1"), `${set("active", "worker-1")}; ${set("drain", "worker-2")}`),
    wanted: { running: { db: "v1" }, data: { shared: ["v1 v1 v1"] }, overlaps: [], killed: [] },
  },
  {
    // moby/moby#26259
    name: "a replica per site has nowhere to go during maintenance, and a release follows",
    given: (o) =>
      o.stack({
        web: { replicas: 2, deploy: { placement: { constraints: ["node.role==worker"], max_replicas_per_node: 1 } } },
      }),
    when: (o) => o.run(set("drain", "worker-1"), set("active", "worker-1"), "TAG=v2 deploy"),
    wanted: { running: { web: "v2 v2" }, stopped: { web: 3 }, outages: [] },
  },
  {
    name: "a forced update spreads a service over a node that has returned",
    given: (o) =>
      onFirstWorker(o, {
        web: { replicas: 2, volumes: ["data:/cache"], deploy: { labels: { "skein.placement.stay": "false" } } },
      }),
    async when(o) {
      await o.run("docker service update -d --force $WEB");
      await o.try("on worker-2 containers $WEB | grep .");
    },
    wanted: { running: { web: "v1 v1" }, statuses: [0], outages: [] },
  },
  {
    name: "a node label that places a database on shared storage moves to another node",
    given: (o) =>
      o.stack(
        {
          db: {
            volumes: ["$SHARED:/data"],
            environment: { STOP_SECONDS: "4" },
            deploy: { labels: unpinned, placement: { constraints: ["node.labels.db==true"] } },
          },
        },
        "docker node update --label-add db=true worker-1; deploy",
      ),
    async when(o) {
      await o.start("docker node update --label-add db=true worker-2; docker node update --label-rm db worker-1");
      // Docker reports the old task as ended before its node has stopped it, so the stack can look settled too early.
      await o.until('test -z "$(on worker-1 containers $DB)"');
      await o.settle();
    },
    wanted: { running: { db: "v1" }, data: { shared: ["v1 v1"] }, overlaps: [], outages: ["db"] },
    difference: {
      aspects: ["overlaps", "outages"],
      row: "no longer meets the constraints of a task with state",
      sometimes: true,
    },
  },
  {
    name: "a task moves to a node without its image while the registry is down",
    async given(o) {
      await o.start("release $REGISTRY/$STACK v1");
      await onFirstWorker(o, {
        web: { image: "$REGISTRY/$STACK", deploy: { restart_policy: { delay: "500ms", max_attempts: 2 } } },
      });
    },
    when: (o) => duringOutage(o, set("drain", "worker-1")),
    wanted: { running: { web: "v1" } },
    difference: { aspects: ["running"], row: OUTAGE },
  },
  {
    name: "the registry is down during a release, and the manager has an old build of its tag",
    given: (o) =>
      o.stack(
        { web: { image: "$REGISTRY/$STACK:$TAG", node: "manager", update: { order: "start-first" } } },
        "build $REGISTRY/$STACK:next experiment; release $REGISTRY/$STACK:v1 v1; deploy",
      ),
    when: (o) => duringOutage(o, "TAG=next deploy"),
    wanted: { running: { web: "v1" }, stopped: {} },
    difference: { aspects: ["running", "stopped"], row: OUTAGE },
  },
  {
    name: "a package upgrade restarts the daemon under a database",
    given: (o) => o.stack({ db: { node: "worker-2", volumes: ["data:/data"] } }),
    async when(o) {
      const { daemon } = hostOf(o.swarm.lab.lab, "worker-2").state;
      assert.ok(daemon && (await terminate(daemon, "SIGTERM", 120_000)));
      await ensureDaemon(o.swarm.lab, "worker-2");
      await eventually("the node runs the task", async () => {
        if ((await o.swarm.lab.ok("worker-2", "ps", "--quiet", "--filter", "name=_db")) !== "") return true;
        // Docker sometimes leaves the network's VXLAN device on the host, and rejects the task until it is deleted.
        const stray = "ip -o link | grep -o 'vx-[0-9a-f]*-[0-9a-z]*' | xargs -rn1 ip link del";
        await o.swarm.lab.in("worker-2", "sh", "-c", stray);
        return false;
      });
      await o.sees("v1", "ready");
      await o.settle();
    },
    wanted: { running: { db: "v1" }, data: { data: ["v1"] }, stopped: {}, outages: [] },
    difference: { aspects: ["data", "stopped", "outages"], row: "a node's daemon is restarted" },
  },
  {
    name: "a worker is drained, removed, and joins again with its volume",
    given: (o) =>
      onFirstWorker(o, {
        db: { node: "worker-1", volumes: ["data:/data"] },
        web: { environment: { STOP_SECONDS: "1" } },
      }),
    async when(o) {
      await o.run(set("drain", "worker-1"));
      await o.try("docker node rm worker-1");
      await o.start(`on worker-1 docker swarm leave; docker node rm --force worker-1
        on worker-1 docker swarm join --token $(docker swarm join-token -q worker) $MANAGER:2377`);
      await o.until("on worker-1 containers $DB | grep .");
      await o.settle();
    },
    wanted: { running: { db: "v1", web: "v1" }, data: { data: ["v1 v1"] }, statuses: [1], killed: [] },
  },
];

export const nodes = scenarios.map((scenario) => ({ ...scenario, alone: true }));
