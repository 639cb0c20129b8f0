/** Tests the console's routes for secrets, configs, volumes, stacks and joining against a fake engine. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, beforeEach, test } from "node:test";
import { systemClock } from "../../../src/base/time/clock.ts";
import { Channels } from "../../../src/console-server/channels.ts";
import { engineRoutes } from "../../../src/console-server/engine.ts";
import { queryAcrossNodes } from "../../../src/console-server/node-queries.ts";
import { redactService } from "../../../src/base/redaction/service.ts";
import { replacerFor } from "../../../src/console-server/redact.ts";
import { findRoute } from "../../../src/console-server/routes.ts";
import { Terminals } from "../../../src/console-server/terminals.ts";
import { HANG_TIMEOUT_MS } from "../../support/wait.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-console-"));
const target = { kind: "unix", path: join(dir, "engine.sock") } as const;
const user = { name: "anna", from: "192.0.2.1", role: "admin" } as const;
const routes = engineRoutes({ target, clock: systemClock });
const Labels = { "com.docker.stack.namespace": "shop" };
const uses = (SecretID: string) => ({
  Name: "shop_db",
  Labels,
  TaskTemplate: { ContainerSpec: { Secrets: [{ SecretID }], Mounts: [{ Source: "data" }] } },
});
const node = (ID: string, State: string) => ({ ID, Description: { Hostname: ID }, Status: { State } });
/** An engine never returns a secret's data; this one does, to show that the console would not pass it on. */
const secret = (ID: string) => ({ ID, Spec: { Name: `name-${ID}`, Labels, Data: "VALUE" } });

const documents: Readonly<Record<string, unknown>> = {
  "/info": { Name: "here", Swarm: { NodeID: "here", ControlAvailable: true } },
  "/nodes": [node("here", "ready"), node("down", "down"), node("docker", "ready")],
  "/nodes/here": {
    ManagerStatus: { Addr: "192.0.2.9:2377" },
    Description: {
      Engine: {
        Plugins: [
          { Type: "Feature", Name: "device:/dev/dri" },
          { Type: "Feature", Name: "policy" },
        ],
      },
      Resources: {
        GenericResources: [
          { NamedResourceSpec: { Kind: "gpu", Value: "a" } },
          { DiscreteResourceSpec: { Kind: "ssd", Value: 2 } },
        ],
      },
    },
  },
  "/swarm": { ID: "c", Version: { Index: 4 }, Spec: {}, JoinTokens: { Worker: "TOKEN-W", Manager: "TOKEN-M" } },
  "/services": [{ ID: "db", Spec: uses("new"), PreviousSpec: uses("old") }],
  "/secrets": [secret("new"), secret("old")],
  "/skein/v1/uses/contents": [
    { kind: "secret", id: "new" },
    { kind: "config", id: "site" },
  ],
  "/skein/v1/uses/volumes": [{ reference: "data", service: "shop_db" }],
  "/secrets/old": secret("old"),
  "/configs": [],
  "/tasks": [],
  "/skein/v1/rebalance": { moves: [{ task: "web.1", to: "here" }] },
  "/configs/old": secret("old"),
  "/networks": [
    { Id: "n1", Name: "shop_net", Labels },
    { Id: "n2", Name: "other" },
  ],
  "/networks/n1": { Id: "n1", Name: "shop_net" },
  "/volumes": { Volumes: [{ Name: "data", Driver: "local", Options: { o: "password=VALUE" } }, { Name: "used" }] },
  "/containers/json": [{ Names: ["/tool"], Mounts: [{ Type: "volume", Name: "used" }] }],
};

let writes: string[] = [];
let audited: { type: string; action: string; attributes: Record<string, string> }[] = [];
/** The error messages with which a request fails, one per attempt. */
let refusals: Record<string, string[]> = {};
let typed = Promise.withResolvers<string>();

const engine = createServer(async (request, response) => {
  let body = "";
  for await (const part of request) body += part;
  const [path = ""] = (request.url ?? "").split("?");
  const message = refusals[path]?.shift();
  if (path === "/skein/v1/events") audited.push(JSON.parse(body));
  else if (request.method !== "GET") writes.push(`${request.method} ${request.url}`);
  if (path === "/hang") return;
  response.statusCode = message ? 400 : 200;
  response.end(JSON.stringify(message ? { message } : (documents[path] ?? { Id: "made" })));
});
engine.on("upgrade", (request, connection) => {
  if (request.url?.startsWith("/exec/")) {
    connection.write("HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n");
    let input = "";
    connection.on("data", (part) => {
      input += part;
      if (input.includes("\r")) typed.resolve(input);
    });
    connection.on("end", () => connection.destroy());
  } else connection.end('HTTP/1.1 503 No\r\nConnection: close\r\n\r\n{"message":"it runs another engine"}');
});

before(() => once(engine.listen(target.path), "listening"));
beforeEach(() => {
  [writes, audited, refusals, typed] = [[], [], {}, Promise.withResolvers()];
});
after(() => {
  engine.closeAllConnections();
  engine.close();
  rmSync(dir, { recursive: true });
});

/** Calls a route's handler, and returns its JSON. A body makes it a POST request. */
async function request(path: string, body?: unknown) {
  const { route, params } = findRoute(routes, body === undefined ? "GET" : "POST", path);
  assert.ok(route.role !== "anyone");
  const common = { params, body, user, query: new URLSearchParams(), signal: new AbortController().signal };
  const response = await route.handle({ ...common, require: () => {} });
  return JSON.parse(JSON.stringify(response.kind === "json" && response.value));
}

const actions = [
  [
    "/api/services/create",
    { spec: { Name: "web", TaskTemplate: { ContainerSpec: { Env: ["A=VALUE"] } } } },
    "service create",
  ],
  ["/api/networks/create", { name: "back" }, "network create"],
  ["/api/networks/n1/remove", {}, "network remove"],
  ["/api/secrets/create", { name: "pw", data: "VALUE" }, "secret create"],
  ["/api/secrets/old/remove", {}, "secret remove"],
  ["/api/configs/create", { name: "site", data: "VALUE" }, "config create"],
  ["/api/configs/old/remove", {}, "config remove"],
  ["/api/volumes/data/remove", {}, "volume remove"],
  ["/api/images/a%2Fb:1/remove", {}, "image remove"],
  ["/api/stacks/shop/remove", {}, "stack remove"],
  ["/api/services/db/move", { slot: 1, node: "a&verify=b" }, "service move"],
  ["/api/services/db/move", { slot: 2, discardNested: true }, "service move"],
  ["/api/services/db/pin", {}, "service pin"],
  ["/api/services/db/unpin", {}, "service unpin"],
  ["/api/old-copies/m1/data/remove", { node: "a&b" }, "volume remove-old-copy"],
  ["/api/old-copies/m1/restore", { node: "a", task: "db.2" }, "service restore-old-copy"],
  ["/api/volume-moves/m1/cancel", {}, "service cancel-move"],
  ["/api/swarm/join-command", { role: "worker" }, "swarm show"],
] as const;

test("every action needs the admin role, and is audited with the user but without values", async () => {
  for (const [path, body, expected] of actions) {
    assert.equal(findRoute(routes, "POST", path).route.role, "admin", path);
    audited = [];
    const response = await request(path, body);
    assert.deepEqual(
      audited.map(({ type, action, attributes }) => `${type} ${action} by ${attributes.by}`),
      [`${expected} by anna`],
    );
    assert.doesNotMatch(JSON.stringify(audited), /VALUE|TOKEN/, path);
    assert.doesNotMatch(JSON.stringify(response), /VALUE/, path);
  }
  assert.ok(writes.includes("DELETE /images/a%2Fb%3A1"));
  assert.ok(writes.includes("POST /skein/v1/services/db/move?slot=1&node=a%26verify%3Db&maxDowntime=&verify="));
  assert.ok(writes.some((write) => /slot=2.*&discardNested=1$/.test(write)));
  assert.ok(writes.includes("DELETE /skein/v1/old-copies/m1/data?node=a%26b"));
  assert.ok(writes.includes("POST /skein/v1/old-copies/m1/restore?node=a&task=db.2"));
  assert.ok(!writes.some((write) => write.includes("force")));
  assert.equal(findRoute(routes, "GET", "/api/configs/old/data").route.role, "admin");
  assert.throws(() => findRoute(routes, "GET", "/api/secrets/old/data"), /no such page/);
});

test("bad input is refused before it reaches the engine, and a refused action is not audited", async () => {
  for (const [path, body] of [
    ["/api/services/create", { spec: "x" }],
    ["/api/services/create", null],
    ["/api/networks/create", { name: "a", internal: "yes" }],
    ["/api/secrets/create", { name: "pw" }],
    ["/api/configs/create", { data: "eA==" }],
    ["/api/swarm/join-command", { role: "root" }],
  ] as const) {
    await assert.rejects(request(path, body), { code: "invalid" }, path);
  }
  assert.deepEqual(writes, []);
  refusals = { "/volumes/data": ["volume is in use"] };
  await assert.rejects(request("/api/volumes/data/remove", {}), /in use/);
  assert.deepEqual(audited, []);
});

test("the list of secrets is the engine's, without the configs", async () => {
  assert.deepEqual(await request("/api/secrets"), [{ kind: "secret", id: "new" }]);
});

test("volumes are listed without their options, and nodes that cannot respond are named", async () => {
  const { nodes } = await request("/api/volumes");
  assert.doesNotMatch(JSON.stringify(nodes), /VALUE/);
  const [data, used] = nodes[0].value;
  assert.deepEqual([data.containers, data.neededBy, used.containers], [[], ["shop_db"], ["tool"]]);
  assert.deepEqual([nodes[1].error, nodes[2].error], ["the node is down", "it runs another engine"]);
  const { signal } = new AbortController();
  const slow = await queryAcrossNodes(target, { nodes: ["here"], signal, timeoutMs: 50, run: (get) => get("/hang") });
  assert.deepEqual(slow.nodes, [{ id: "here", name: "here", local: true, error: "no response within 0.05 s" }]);
});

test("a node's devices are listed", async () => {
  assert.deepEqual(await request("/api/devices/here"), { shared: ["/dev/dri"], reservable: ["gpu=a", "ssd=2"] });
});

test("removing a stack waits for its network, continues after a failure and reports it", async () => {
  refusals = { "/networks/n1": ["network n1 is in use by task t"], "/secrets/new": ["in use by another service"] };
  await assert.rejects(
    request("/api/stacks/shop/remove", {}),
    /failed to remove name-new: in use by another service; removed shop_db, name-old, shop_net$/,
  );
  const removed = ["services/db", "secrets/new", "secrets/old", "networks/n1", "networks/n1"];
  assert.deepEqual(
    writes,
    removed.map((path) => `DELETE /${path}`),
  );
  assert.equal(audited[0]?.attributes.change, "shop_db, name-old, shop_net");
  await assert.rejects(request("/api/stacks/sho/remove", {}), /nothing found in stack/);
});

test("the join command has the role's token, which can be rotated", async () => {
  const { command } = await request("/api/swarm/join-command", { role: "manager", rotate: true });
  assert.equal(command, "docker swarm join --token TOKEN-M 192.0.2.9:2377");
  assert.deepEqual(writes, ["POST /swarm/update?version=4&rotateManagerToken=true"]);
  assert.deepEqual(
    audited.map(({ action }) => action),
    ["rotate", "show"],
  );
});

test("an operator sees which variables a rollback changes, but no value or mount password", () => {
  const Mounts = [{ VolumeOptions: { DriverConfig: { Options: { o: "addr=nas,password=VAL,UE" } } } }];
  const spec = (...Env: string[]) => ({ TaskTemplate: { ContainerSpec: { Env, Mounts } } });
  const text = JSON.stringify(
    redactService({ Spec: spec("A=VALUE", "B=VALUE"), PreviousSpec: spec("A=VALUE", "B=VALUE2", "C=VALUE") }),
  );
  assert.doesNotMatch(text, /VAL|UE/);
  assert.ok(text.includes('["A=…","B=… (another value)","C=…"]') && text.includes('"o":"…"'), text);
});

test("a viewer gets the reason of a failure without the container's output", () => {
  const reasons = [
    'exit (1); last log lines: "VALUE" "x"',
    'exit (1); health check exited with 2: "VALUE"',
    'exit (1); health check failed: "VALUE"',
  ];
  const seenBy = (role: "viewer" | "logs") => JSON.stringify({ reasons }, replacerFor({ ...user, role }));
  assert.doesNotMatch(seenBy("viewer"), /VALUE/);
  assert.match(seenBy("viewer"), /health check exited with 2: hidden/);
  assert.equal(seenBy("logs"), JSON.stringify({ reasons }));
});

test("an operator may rebalance, which is audited", async () => {
  assert.equal(findRoute(routes, "POST", "/api/rebalance").route.role, "operate");
  await request("/api/rebalance", {});
  assert.deepEqual([writes, audited[0]?.attributes.change], [["POST /skein/v1/rebalance"], "web.1 to here"]);
});

test("input that arrives while a terminal's shell is starting reaches it in order", async (t) => {
  const terminals = new Terminals(target, systemClock);
  const channels = new Channels({
    target,
    clock: systemClock,
    person: { ...user, sessionId: "s", ended: new AbortController().signal, noteActivity() {} },
    terminals,
    check: () => {},
    send: () => {},
    isBehind: () => false,
    room: async () => {},
  });
  t.after(() => terminals.close());
  channels.onMessage({ channel: "t", open: "terminal", container: "c" });
  for (const input of ["ec", "ho", "\r"]) channels.onMessage({ channel: "t", input });
  assert.match(
    await Promise.race([typed.promise, once(AbortSignal.timeout(HANG_TIMEOUT_MS), "abort").then(() => "lost")]),
    /echo\r$/,
  );
});
