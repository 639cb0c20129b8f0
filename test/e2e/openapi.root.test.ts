/** The responses of every route under /skein/v1 match docs/openapi.json, and have no field that it lacks. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import * as z from "zod";
import { call, hijackConnection, lines } from "../../src/base/engine-client.ts";
import { emptyDirectoryArchive } from "../../src/cli/deploy/path-archive.ts";
import { alertReceiver } from "../support/alerts.ts";
import { TestLab } from "../support/lab.ts";
import { eventually } from "../support/wait.ts";

const text = readFileSync(new URL("../../docs/openapi.json", import.meta.url), "utf8");
const document = JSON.parse(text.replaceAll("#/components/schemas/", "#/$defs/"), (_, value) =>
  value?.type === "object" && value.properties ? { additionalProperties: false, ...value } : value,
);

test("every route responds as described", async () => {
  await using lab = await TestLab.up("openapi", "10.159.77.0/24", { hosts: 2 });
  await lab.swarm();
  const docker = (command: string) => lab.ok("manager", ...command.split(" "));
  await docker("network create -d overlay --label skein.flows=true net");
  const common = "--no-resolve-image --stop-grace-period 0s --network net --label com.docker.stack.namespace=s -q";
  await docker(`service create ${common} --name s_web --replicas 2 -p 8080:80 skein/hello`);
  const client = ["skein/box", "sh", "-c", "while :; do wget -qO /dev/null s_web; echo hello; sleep 1; done"];
  const pinned =
    "--name s_db --label skein.placement.stay=true --mount src=data,dst=/data --constraint node.role==manager";
  await lab.ok("manager", ...`service create ${common} ${pinned}`.split(" "), ...client);
  await docker("service create -d --no-resolve-image --name s_none --constraint node.labels.a==b alpine");
  const engine = { kind: "unix", path: lab.host("manager").socket } as const;
  const docked = (path: string, body?: object) => call(engine, { method: body ? "POST" : "GET", path, body });
  for (const kind of ["secrets", "configs"]) await docked(`/${kind}/create`, { Name: "one", Data: "eA==" });
  type Stored = { Spec: object; Version: { Index: number } };
  const [web, node] = (await Promise.all(["/services/s_web", "/nodes/worker-1"].map((path) => docked(path)))) as [
    Stored,
    Stored,
  ];
  await eventually("a flow is recorded", async () => JSON.stringify(await docked("/skein/v1/flows")).includes("s_web"));

  const tried = new Set<string>();
  async function check(route: string, path = "", body?: object, streamed = 0) {
    const [method = "", template = ""] = route.split(" ");
    const { responses } = document.paths[`/skein/v1/${template}`][method.toLowerCase()];
    const schema = responses["200"]?.content?.["application/json"].schema;
    const parser = schema ? z.fromJSONSchema({ ...schema, $defs: document.components.schemas }) : z.undefined();
    const request = { method, path: `/skein/v1/${path || template}`, body };
    const values: unknown[] = streamed > 0 ? [] : [await call(engine, request)];
    if (streamed > 0) {
      for await (const line of lines(engine, request.path, AbortSignal.timeout(60_000)))
        if (values.push(line) === streamed) break;
      assert.equal(values.length, streamed, route);
    }
    for (const value of values)
      assert.equal(parser.safeParse(value).error?.message, undefined, `${route}: ${JSON.stringify(value)}`);
    tried.add(`${method} /skein/v1/${template}`);
  }
  const plain = "status networks gossip services ports usage events flows doctor doctor/facts rebalance rebalance/plan";
  for (const path of [...plain.split(" "), "swarm/networks", "images/clock"]) await check(`GET ${path}`);
  await check("GET doctor/listeners");
  await check("GET stats", "stats?since=1h");
  await check("POST stats/node", "", { name: "", bounds: [0, 1], isLive: true });
  await check("GET stats/node/traffic");
  await check("GET doctor/ports", `doctor/ports?services=${await docker("service inspect -f {{.ID}} s_web")}`);
  await check("POST services/warnings", "", web.Spec);
  await check("GET store");
  for (const kind of ["contents", "images", "volumes"]) await check(`GET uses/${kind}`);
  await check("POST nodes/{id}/drain/images", "nodes/worker-1/drain/images");
  await check("POST images/replicate");
  await check("GET tasks/{id}/last-lines", `tasks/${await docker("service ps -q s_db")}/last-lines`);
  await docker("volume create spare");
  await check("DELETE projects/{project}/volumes/{name}", "projects/s/volumes/spare");
  await check("GET containers/{name}/forward", "containers/s_web/forward?port=80");
  (await hijackConnection(engine, { method: "POST", path: "/skein/v1/containers/s_web/forward?port=80" })).destroy();
  tried.add("POST /skein/v1/containers/{name}/forward");

  await docker(
    "service create -d --no-resolve-image --name r_app --label com.docker.stack.namespace=r --replicas 0 alpine",
  );
  const lock = "mine";
  await check("POST stacks/{name}/plan", "stacks/s/plan", { services: [{ spec: web.Spec }] });
  await check("POST stacks/{name}/lock", "stacks/r/lock", { id: lock, user: "ann", action: "deploy", step: "take" });
  await check("POST stacks/{name}/lock", "stacks/r/lock", { id: "other", user: "bob", action: "deploy", step: "take" });
  await check("POST stacks/{name}/releases", "stacks/r/releases", { lock, changed: ["r_app"] });
  await docker("service update -d --no-resolve-image --env-add V=2 r_app");
  await check("POST stacks/{name}/releases/{number}", "stacks/r/releases/2", { lock, state: "applied" });
  await check("POST stacks/{name}/rollback/plan", "stacks/r/rollback/plan", { release: 1 });
  const { fingerprint } = (await docked("/skein/v1/stacks/r/rollback/plan", { release: 1 })) as { fingerprint: string };
  await check("POST stacks/{name}/rollback", "stacks/r/rollback", { release: 1, lock, fingerprint });
  await check("GET stacks/{name}/releases", "stacks/r/releases");
  await check("GET stacks/{name}/rollback/targets", "stacks/r/rollback/targets");
  await check("DELETE stacks/{name}/lock", `stacks/r/lock?id=${lock}`);
  const root = `${lab.host("manager").stateDir}/copied`;
  await check("PUT paths/content", `paths/content?root=${root}`, emptyDirectoryArchive());
  await check("POST paths/summaries", "", { paths: [{ path: root, withFiles: true }] });
  await check("GET networks/{name}", "networks/net");
  await check("GET services/{name}", "services/s_web");
  await check("GET ports/{port}", "ports/8080");
  for (const to of ["s_web:80", "s_web:81", "nothing:80"]) await check("GET trace", `trace?from=s_db&to=${to}`);
  await check("POST trace/{step}", "trace/locate", { name: "nothing" });
  await check("GET policy/check", "policy/check?from=s_db&to=s_web&port=80");
  await check("GET policy/suggest", "policy/suggest?stack=s");
  await check("GET logs", "logs?service=s_db&stdout=1&follow=1", undefined, 1);
  const topics = [
    "summary",
    "services",
    "nodes",
    "networks",
    "containers",
    "placement",
    "tasks:s_web",
    "flows",
    "usage",
  ];
  await check("GET watch", `watch?topic=${topics}`, undefined, topics.length);
  await check("POST events", "", { type: "service", action: "note" });
  for (const name of ["alpine", "missing"]) await check("GET images/tag", `images/tag?name=${name}`);
  await check("GET images/holds", "images/holds?reference=alpine&platform=linux");
  await check("POST services/normalize", "", web.Spec);
  await check("POST services/{id}/plan", `services/s_web/plan?version=${web.Version.Index}`, {
    ...web.Spec,
    Mode: { Replicated: { Replicas: 3 } },
  });
  await check("POST nodes/{id}/plan", `nodes/worker-1/plan?version=${node.Version.Index}`, {
    ...node.Spec,
    Availability: "drain",
  });
  for (const kind of ["secrets", "configs"])
    await check(`POST ${kind}/{id}/plan`, `${kind}/one/plan`, { Name: "one", Data: "eQ==" });
  await using receiver = await alertReceiver(lab);
  await check("POST alerts", "", { url: receiver.url });
  await check("GET alerts");
  const { receivers } = (await docked("/skein/v1/alerts")) as { receivers: { id: string }[] };
  await check("POST alerts/{id}/test", `alerts/${receivers[0]?.id}/test`);
  await check("DELETE alerts/{id}", `alerts/${receivers[0]?.id}`);
  await check("GET problems");
  await check("POST rebalance");
  await check("POST images/fetch", "", { Spec: btoa("\n\x09skein/box") });
  const job = "--name s_job --mode replicated-job --label skein.schedule=manual --constraint node.labels.a==b";
  await docker(`service create -d --no-resolve-image ${job} alpine`);
  await check("POST jobs/{id}/run", "jobs/s_job/run");
  await check("GET jobs/{id}/runs/{number}", "jobs/s_job/runs/1");
  await check("POST jobs/{id}/stop", "jobs/s_job/stop");
  for (const action of ["stop", "start", "restart"])
    await check(`POST services/{id}/${action}`, `services/s_none/${action}`);
  await check("GET services/{id}/activity", "services/s_web/activity");
  const oneOff = { Name: "once", Entrypoint: ["sleep", "999"], Tty: true };
  await check("POST services/{id}/run", "services/s_db/run", oneOff);
  const container = await eventually("the one-off runs", async () => (await docker("ps -qf name=^once")) || false);
  const path = `one-offs/${container}`;
  (await hijackConnection(engine, { method: "POST", path: `/skein/v1/${path}/attach` })).destroy();
  tried.add("POST /skein/v1/one-offs/{container}/attach");
  await check("POST one-offs/{container}/resize", `${path}/resize?h=9&w=9`);
  await check("POST one-offs/{container}/kill", `${path}/kill`);
  const other = await docker("ps -qf name=s_db");
  await assert.rejects(docked(`/skein/v1/one-offs/${other}/kill`, {}), /is not a one-off/);
  await docker("service rm once");
  await check("GET slots", "slots?oldCopies=1");
  await check("GET jobs");
  await check("GET verdicts/{name}", "verdicts/s_job");
  await check("GET pins");
  await check("GET nodes/{id}/drain/volumes", "nodes/manager/drain/volumes");
  await check("POST transfers/check-task", "", { task: "", fetch: false, incoming: [] });
  await check("GET transfers/nested-volumes");
  await check("POST transfers/missing-files", "", { check: "" });
  await check("POST transfers/find-volumes", "", { names: ["data", "missing"] });
  await check("GET services/{id}/move/plan", "services/s_db/move/plan?slot=1&node=worker-1");
  await docker("service update -d --no-resolve-image --constraint-rm node.role==manager s_db");
  // With this limit it is never committed, so it can always be cancelled.
  await check("POST services/{id}/move", "services/s_db/move?slot=1&node=worker-1&maxDowntime=1ms");
  const { moves } = (await docked("/skein/v1/volume-moves")) as { moves: { id: string }[] };
  await check("POST volume-moves/{id}/cancel", `volume-moves/${moves[0]?.id}/cancel`);
  await check("GET volume-moves/{id}", `volume-moves/${moves[0]?.id}`);
  await check("GET volume-moves");
  (await hijackConnection(engine, { method: "POST", path: "/skein/v1/nodes/worker-1/connect" })).destroy();
  await docker("node update --availability drain worker-1");
  await check("GET nodes/{id}/drain", "nodes/worker-1/drain");
  await docker("service scale -d s_db=0");
  await check("POST services/{id}/repin", "services/s_db/repin?slot=1&node=manager");
  const earlier = { id: "earlier", volumes: ["data"] };
  await check("POST transfers/prepare", "", {
    ...earlier,
    sourceNodeId: await docker("info -f {{.Swarm.NodeID}}"),
    labels: {},
  });
  await eventually("s_db has stopped", async () => (await docker("ps -aqf name=s_db")) === "");
  await check("POST transfers/end", "", { ...earlier, outcome: "committed", role: "target", movedTo: "manager" });
  await check("POST old-copies/{id}/restore", "old-copies/earlier/restore?node=manager");
  await check("POST transfers/copies", "", { swarm: "other", identify: [{ name: "data" }], supersede: [] });
  await check("POST slots/release", "slots/release", { slots: [{ service: "s_db", slot: 1 }], dryRun: true });
  await check("POST services/{id}/release", "services/s_db/release?slot=1");
  await check("POST services/{id}/pin", "services/s_db/pin");
  await check("POST services/{id}/unpin", "services/s_db/unpin");

  // A restore of a new volume, three times, which leaves two old copies.
  const self = await docker("info -f {{.Swarm.NodeID}}");
  for (const id of ["first", "second", "third"]) {
    const ref = { id, volumes: ["restored"] };
    await check("POST transfers/prepare", "", { ...ref, sourceNodeId: self, labels: {} });
    await check("POST transfers/emptied", "", ref);
    await check("POST transfers/seal", "", ref);
    await check("GET transfers");
    await check("POST transfers/end", "", { ...ref, outcome: "committed", role: "target", movedTo: "manager" });
  }
  await check("POST transfers/survey", "", { volumes: ["restored", "data", "missing"], measure: true });
  const pass = { pass: 1, targetNodeId: "none", isFinal: false, verify: "quick" };
  await check("POST transfers/copy", "", { id: "unknown", volumes: ["restored"], ...pass });
  await check("GET transfers/old-copies");
  await check("DELETE transfers/old-copies/{id}/{volume}", "transfers/old-copies/second/restored");
  await check("GET old-copies");
  await check("DELETE old-copies/{id}/{volume}", "old-copies/third/restored");

  // Nothing listens at this CA. The image has no HAProxy, so the proxy keeps waiting for its configuration.
  const https = { email: "ops@shop.test", directory: "https://127.0.0.1:1/", image: "alpine" };
  await check("GET https/node/ports");
  await check("POST node/port-probe", "", { run: crypto.randomUUID(), self: 0, sends: [] });
  await check("GET swarm/encryption");
  await check("POST swarm/encryption", "", { default: "none" });
  await check("POST https/plan", "", https);
  await check("POST https/enable", "", https);
  await check("GET https", "https?probe=1");
  const proxy = await eventually("a proxy has started", async () => {
    const names = await docker("ps --filter name=skein-https --format {{.Names}}");
    return /\.(\w+)$/.exec(names)?.[1];
  });
  await check("POST https/node/configure", "", { taskId: proxy });
  await check("GET https/node/sockets", `https/node/sockets?taskId=${proxy}`);
  await check("GET https/pages", "https/pages?stack=s");
  await check("POST https/disable");

  const all = Object.entries(document.paths).flatMap(([path, methods]) =>
    Object.keys(methods as object).map((method) => `${method.toUpperCase()} ${path}`),
  );
  // The first needs a manager's token, as `transfers/receive` does, and is part of every image transfer. The second has no document.
  // `https/node/page` needs a proxy that runs HAProxy.
  const needMore = ["POST /skein/v1/transfers/receive", "POST /skein/v1/https/node/page"];
  assert.deepEqual(
    all.filter((route) => !tried.has(route) && !needMore.includes(route)),
    ["POST /skein/v1/images/send", "POST /skein/v1/nodes/{id}/connect"],
  );
});
