/** Puts a canary into every text field of the engine's documents, and searches all that each lesser role receives. */
import assert from "node:assert/strict";
import { on, once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { WebSocket } from "ws";
import { isObject } from "../../../src/base/collections/object.ts";
import { systemClock } from "../../../src/base/time/clock.ts";
import { redactService } from "../../../src/base/redaction/service.ts";
import { type Role, roles } from "../../../src/console-server/roles.ts";
import { listenOnPort, type RunningConsole, serveConsole } from "../../../src/console-server/server.ts";
import { freePort } from "../../support/team.ts";
import { fullService } from "../api/swarm/specs.ts";

/** The fields that the manual calls visible: names, paths, addresses and keywords. All others get a canary. */
const publicFields = new Set(
  `Name Image Hostname Dir User Groups StopSignal Isolation Hosts DNSConfig Secrets Configs CapabilityAdd CapabilityDrop
  Type Source Target Consistency BindOptions Subpath Mode Resources RestartPolicy Placement Aliases Runtime UpdateConfig
  RollbackConfig EndpointSpec Ulimits AppArmor`.split(/\s+/),
);

function withCanaries(value: unknown, key = ""): unknown {
  if (publicFields.has(key)) return value;
  if (Array.isArray(value)) return value.map((item) => withCanaries(item, key));
  if (isObject(value)) {
    const fields = Object.entries({ ...value, Later: "" }).map(([name, item]) => [name, withCanaries(item, name)]);
    return Object.fromEntries(fields);
  }
  return typeof value === "string" ? `A=canary-${key}` : value;
}

const lesserRoles = ["viewer", "logs", "operate"] as const;
const labels = { users: "canary-label", error: "canary-label", "token: canary-name": "" };
const errors = [
  'starting container failed: exec: "db -p canary": stat db -p canary: no such file or directory',
  "failed to mount local volume: mount //u:canary@nas:/v, data: key=canary: permission denied",
  "create v: VolumeDriver.Create: the key canary was refused",
  'expanding env failed: expanding env "A=canary{{"',
  "invalid syslog-address tcp://u:canary@logs",
  "syslog-address should be in form proto://address, got u:canary@logs",
  'unknown value "canary" for log opt "gelf-compression-type" for gelf log driver',
  "this kernel refuses sysctl net.ipv4.tcp_fastopen_key=canary in a container: EINVAL",
  'task: non-zero exit (1); health check failed: "OCI runtime exec failed: ping -pcanary"',
];
const spec = withCanaries(fullService);
const service = { ID: "s", Version: { Index: 1 }, Spec: spec, PreviousSpec: spec };
const events = [
  { type: "service", action: "task_exec", attributes: { name: "db", command: "mysql -pcanary" } },
  { type: "container", action: "start", attributes: { name: "db", ...labels } },
  { type: "daemon", action: "reload", attributes: { labels: '["a=canary"]' } },
  ...errors.map((error) => ({ type: "task", action: "update", attributes: { error } })),
];
const node = { ID: "s", Version: { Index: 1 }, Spec: { Labels: labels }, Description: {}, Status: { State: "ready" } };
const secrets = [{ ID: "s", Spec: { Name: "s", Labels: labels, Data: "canary" } }];
const documents: Record<string, unknown> = {
  "/info": { Swarm: { NodeID: "s", ControlAvailable: true }, Labels: ["a=canary"] },
  "/services": [service],
  "/services/s": service,
  "/nodes": [node],
  "/nodes/s": node,
  "/secrets": secrets,
  "/configs": secrets,
  "/networks/s": { Labels: labels, Options: labels },
  "/volumes": { Volumes: [{ Name: "v", Labels: labels, Options: labels, Status: labels }] },
  "/images/json": [{ Id: "i", Labels: labels }],
  "/containers/json": [{ Names: ["/db"], Command: "db -p canary", Labels: labels }],
  "/skein/v1/events": events,
  "/skein/v1/doctor": { findings: errors.map((why) => ({ why })) },
  "/skein/v1/watch": { all: [{ labels }, ...errors.map((error) => ({ error }))] },
};

const dir = mkdtempSync(join(tmpdir(), "skein-roles-"));
const engineRequests: string[] = [];
const engine = createServer((request, response) => {
  engineRequests.push(`${request.method} ${request.url}`);
  const document = documents[request.url?.split("?")[0] ?? ""];
  response.writeHead(document ? 200 : 400).end(`${JSON.stringify(document ?? { message: errors[3] })}\n`);
}).on("upgrade", (_request, socket) => {
  socket.write("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n");
  engine.emit("connection", socket);
});
let running: RunningConsole;
let host = "";

before(async () => {
  for (const name of ["index.html", "page.js", "page.css", "icon.svg", "terminal.html", "terminal.js", "terminal.css"])
    writeFileSync(join(dir, name), name);
  const path = join(dir, "engine.sock");
  await once(engine.listen(path), "listening");
  const port = await freePort();
  host = `127.0.0.1:${port}`;
  const server = createServer();
  running = serveConsole(server, {
    target: { kind: "unix", path },
    files: dir,
    clock: systemClock,
    place: () => ({ host, origin: `http://${host}` }),
    gate: {
      routes: [],
      roleError: () => "refused",
      userOf({ headers }, token = headers.authorization) {
        const role = roles.find((name) => name === token);
        return (
          role && {
            name: role,
            from: "",
            role,
            sessionId: role,
            ended: new AbortController().signal,
            noteActivity() {},
          }
        );
      },
    },
  });
  await listenOnPort(server, "127.0.0.1", port, "");
});

after(async () => {
  await running[Symbol.asyncDispose]();
  engine.closeAllConnections();
  engine.close();
  rmSync(dir, { recursive: true });
});

async function requestAs(role: Role, path: string, body?: object) {
  const response = await fetch(`http://${host}${path}`, {
    headers: { authorization: role, "content-type": "application/json", origin: `http://${host}` },
    ...(body && { method: "POST", body: JSON.stringify(body) }),
  });
  return { status: response.status, text: await response.text() };
}

async function firstMessageAs(role: Role, request: object): Promise<string> {
  const socket = new WebSocket(`ws://${host}/live`, { origin: `http://${host}` });
  await once(socket, "open");
  socket.send(JSON.stringify({ session: role }));
  socket.send(JSON.stringify(request));
  try {
    for await (const [data] of on(socket, "message")) if (!String(data).includes('"alive"')) return String(data);
    return "";
  } finally {
    socket.terminate();
  }
}

test("no response, error or event shows a hidden value to a lesser role", async () => {
  for (const role of lesserRoles) {
    for (const { method, pattern } of running.routes) {
      const path = pattern.replace(":what", "containers").replace(/:\w+/g, "s");
      const { text } = await requestAs(role, path, method === "POST" ? { act: "rollback" } : undefined);
      assert.equal(/.{0,80}canary.{0,20}/.exec(text)?.[0], undefined, `${role}: ${path}`);
    }
    const rows = await firstMessageAs(role, { topics: ["nodes"] });
    assert.doesNotMatch(rows, /canary/);
    assert.match(rows, /failed to mount local volume: permission denied/);
  }
  for (const path of ["services/s", "events", "doctor", "networks/s/options", "nodes/s/containers"]) {
    assert.equal((await requestAs("viewer", `/api/${path}`)).status, 200, path);
    assert.match((await requestAs("admin", `/api/${path}`)).text, /canary/, path);
  }
});

test("a search of the events does not confirm a hidden value", async () => {
  assert.equal((await requestAs("viewer", "/api/events?about=canary")).text, "[]");
  assert.equal(JSON.parse((await requestAs("viewer", "/api/events?about=DB+exec")).text).length, 1);
});

test("the preview of a rollback marks a hidden argument that changes", () => {
  const withArgs = (...Args: string[]) => ({ TaskTemplate: { ContainerSpec: { Args } } });
  assert.deepEqual(redactService({ Spec: withArgs("-p", "a"), PreviousSpec: withArgs("-p", "b") }), {
    Spec: withArgs("…", "…"),
    PreviousSpec: withArgs("…", "… (another value)"),
  });
});

test("CVE-2026-44849: an operator can neither create a service nor edit what it runs, and is refused first", async () => {
  const container = Object.keys(fullService.TaskTemplate.ContainerSpec);
  const paths = [["TaskTemplate"], ["Labels"], ...container.map((name) => ["TaskTemplate", "ContainerSpec", name])];
  engineRequests.length = 0;
  for (const action of ["services/s/plan", "services/s/apply", "nodes/s/apply", "services/create"]) {
    for (const path of paths) {
      const edits = [
        { path: ["Mode", "Replicated", "Replicas"], from: 2, to: 3 },
        { path, to: ["ALL"] },
      ];
      assert.equal((await requestAs("operate", `/api/${action}`, { edits, spec })).status, 403, `${action} ${path}`);
    }
  }
  assert.deepEqual(engineRequests, []);
});

test("CVE-2026-44848: no request falls through to the engine's plugin routes", async () => {
  engineRequests.length = 0;
  for (const path of ["/plugins/pull", "/api/plugins/pull", "/api/plugins/p/enable", "/api/nodes/s/plugins"]) {
    for (const body of [undefined, {}]) assert.equal((await requestAs("operate", path, body)).status, 404, path);
  }
  assert.deepEqual(engineRequests, []);
});

test("a viewer opens no logs, and only an admin opens a terminal", async () => {
  assert.match(await firstMessageAs("viewer", { channel: "c", open: "logs" }), /"end":"refused"/);
  for (const role of lesserRoles)
    assert.match(await firstMessageAs(role, { channel: "c", open: "terminal" }), /"end":"refused"/);
});
