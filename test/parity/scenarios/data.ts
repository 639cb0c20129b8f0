/** Services with data. */
import type { Scenario } from "../support/operator.ts";

const db = { node: "worker-1", volumes: ["data:/data"] };
const server = { ...db, environment: { SERVER: "postgres" } };
/** The lab's shared directory is on a local file system, like one that another program replicates. */
const onSharedStorage = { volumes: ["$SHARED:/data"], deploy: { labels: { "skein.placement.stay": "false" } } };
const slow = { environment: { STOP_SECONDS: "6" }, stop_grace_period: "1m" };
const waits = {
  aspects: ["overlaps", "outages"],
  row: "task waits until its predecessor has exited",
  sometimes: true,
} as const;
const stays = { aspects: ["data"], row: "prefers the node that has", sometimes: true } as const;

export const data: readonly Scenario[] = [
  {
    name: "a database that stops slowly is upgraded and rolled back",
    given: (o) => o.stack({ db: { ...db, environment: { STOP_SECONDS: "2" } } }),
    when: (o) => o.run("TAG=v2 deploy", "docker service rollback -d $DB"),
    wanted: { running: { db: "v1" }, data: { data: ["v1 v2 v1"] }, overlaps: [], killed: [] },
  },
  {
    // moby/moby#31357
    name: "a script removes a service and deploys it again at once",
    given: (o) => o.stack({ db: { ...db, ...slow } }),
    when: (o) => o.run("docker service rm $DB; TAG=v2 deploy"),
    wanted: { running: { db: "v2" }, data: { data: ["v1 v2"] }, overlaps: [], outages: ["db"], killed: [] },
    difference: waits,
  },
  {
    name: "a database is renamed in the stack file and deployed with --prune",
    given: (o) => o.stack({ db: { ...db, ...slow } }),
    when: (o) => o.stack({ postgres: db }, "deploy --prune"),
    wanted: { running: { postgres: "v1" }, data: { data: ["v1 v1"] }, overlaps: [] },
    difference: waits,
  },
  {
    name: "a database is renamed without --prune, and the old file is deployed again",
    given: (o) => o.stack({ db: server }),
    async when(o) {
      await o.stack({ postgres: server });
      await o.stack({ db: server }, "deploy --prune");
    },
    wanted: { running: { db: "v1" }, data: { data: ["v1"] }, overlaps: [], stopped: {}, outages: [] },
    difference: {
      aspects: ["data", "overlaps", "stopped", "outages"],
      row: "a later service that writes a database's files",
      sometimes: true,
    },
  },
  {
    name: "a stack and its volume are removed, and the database starts afresh on another node",
    given: (o) => o.stack({ db }),
    async when(o) {
      await o.run("docker stack rm $STACK");
      await o.until('on worker-1 docker volume rm "$STACK"_data');
      await o.until('! docker network inspect "$STACK"_default');
      await o.stack({ db: { ...db, node: "worker-2" } }, "TAG=v2 deploy");
    },
    wanted: { running: { db: "v2" }, data: { data: ["v2"] } },
  },
  {
    name: "roles that differ only in variables share a volume from the first deploy",
    given: (o) =>
      o.stack({ web: { ...db, environment: { ROLE: "web" } }, worker: { ...db, environment: { ROLE: "worker" } } }),
    when: (o) => o.run("docker service update -d --force $WEB"),
    wanted: { running: { web: "v1", worker: "v1" }, data: { data: ["v1 v1 v1"] } },
  },
  {
    name: "a web server, a worker and a reader share different volumes",
    given: (o) =>
      o.stack(
        {
          web: { volumes: ["data:/data"] },
          worker: { volumes: ["data:/data", "static:/static"] },
          reader: { volumes: ["static:/static:ro"] },
        },
        "deploy",
        { volumes: { data: {}, static: {} } },
      ),
    when: (o) => o.run('docker service update -d --force "$STACK"_reader'),
    wanted: { running: { web: "v1", worker: "v1", reader: "v1" }, data: { data: ["v1 v1"] } },
    difference: { aspects: ["data"], row: "spread, each node with its own volume", sometimes: true },
  },
  {
    name: "a cluster grows from one member to three",
    given: (o) => o.stack({ db: { volumes: ["data:/data"] } }),
    when: (o) =>
      o.stack({
        db: { replicas: 3, volumes: ["data:/data"], deploy: { labels: { "skein.replica.volumes": "separate" } } },
      }),
    wanted: { running: { db: "v1 v1 v1" }, data: { data: ["v1", "v1", "v1"] }, overlaps: [] },
  },
  {
    name: "the node of a database without a label is drained for a reboot",
    alone: true,
    given: (o) => o.stack({ db: { volumes: ["data:/data"] } }),
    when: (o) =>
      o.run(
        "docker service ps --format '{{.Node}}' $DB >home; docker node update --availability drain $(cat home)",
        "docker node update --availability active $(cat home)",
      ),
    wanted: { running: { db: "v1" }, data: { data: ["v1 v1"] } },
    difference: { aspects: ["data"], row: "fails over, to an empty volume" },
  },
  {
    name: "a database is restarted by scaling to zero and back",
    given: (o) => o.stack({ db: { ...db, ...slow } }),
    async when(o) {
      await o.start("docker service scale -d $DB=0");
      await o.sees("v1", "stopping");
      await o.run("docker service scale -d $DB=1");
    },
    wanted: { running: { db: "v1" }, data: { data: ["v1 v1"] }, overlaps: [] },
    difference: waits,
  },
  {
    name: "a volume is restored while its service is scaled to zero",
    given: (o) => o.stack({ db }),
    when: (o) =>
      o.run(
        "docker service scale -d $DB=0",
        `on worker-1 docker run --rm -v "$STACK"_data:/data $APP:v1 sh -c 'echo backup >/data/log'; docker service scale -d $DB=1`,
      ),
    wanted: { running: { db: "v1" }, data: { data: ["backup v1"] } },
  },
  {
    // caprover/caprover#916
    name: "docker restart is used on a database's container",
    given: (o) => o.stack({ db }),
    async when(o) {
      // Docker's agent may remove the network between the stop and the start.
      const orLostNetwork = o.swarm.engine === "docker" ? " || true" : "";
      await o.run(`on worker-1 docker restart $(on worker-1 containers $DB)${orLostNetwork}`);
      await o.until("on worker-1 docker exec $(on worker-1 containers $DB | head -1) ping -c 1 tasks.$DB");
    },
    wanted: { running: { db: "v1" }, data: { data: ["v1 v1"] }, overlaps: [] },
    difference: { aspects: ["running", "data", "overlaps"], row: "`restart` of a task's container", sometimes: true },
  },
  {
    name: "an application with uploads is released start-first beside its worker",
    given: (o) =>
      o.stack({
        web: { ...db, update: { order: "start-first" }, deploy: { labels: { "skein.placement.writers": "multiple" } } },
        worker: { ...db, image: "$APP:v1" },
      }),
    when: (o) => o.run("TAG=v2 deploy"),
    wanted: { running: { web: "v2", worker: "v1" }, data: { data: ["v1 v1 v2"] }, overlaps: ["web"], outages: [] },
  },
  {
    name: "a worker outlasts its grace period in a release",
    given: (o) => o.stack({ worker: { ...db, environment: { STOP_SECONDS: "600" }, stop_grace_period: "1s" } }),
    when: (o) => o.run("TAG=v2 deploy"),
    wanted: { running: { worker: "v2" }, killed: ["worker"], overlaps: [] },
  },
  {
    // caprover/caprover#632
    name: "replicas with a volume per slot and no constraint are upgraded",
    given: (o) =>
      o.stack({ db: { replicas: 2, volumes: ["data:/data"] } }, "deploy", {
        volumes: { data: { name: "{{.Service.Name}}{{.Task.Slot}}" } },
      }),
    when: (o) => o.run("TAG=v2 deploy"),
    wanted: { running: { db: "v2 v2" }, data: { db1: ["v1 v2"], db2: ["v1 v2"] }, outages: [] },
    difference: stays,
  },
  {
    name: "a database without a constraint crashes on the busiest node",
    alone: true,
    async given(o) {
      await o.start(
        "docker node update --availability pause manager; docker node update --availability pause worker-2",
      );
      await o.stack({ db: { volumes: ["data:/data"] }, web: { replicas: 2 } });
      await o.start("docker node update --availability active worker-2");
    },
    when: (o) => o.run("on worker-1 docker kill $(on worker-1 containers $DB)"),
    wanted: { running: { db: "v1", web: "v1 v1" }, data: { data: ["v1 v1"] } },
    difference: stays,
  },
  {
    name: "a database on shared storage is moved by changing its constraint",
    given: (o) => o.stack({ db: { ...slow, node: "worker-1", ...onSharedStorage } }),
    when: (o) => o.stack({ db: { node: "worker-2", ...onSharedStorage } }),
    wanted: { running: { db: "v1" }, data: { shared: ["v1 v1"] }, overlaps: [] },
  },
];
