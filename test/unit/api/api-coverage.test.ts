/**
 * Checks that every parameter and body field of Engine API 1.57 (`test/support/engine-api-1.57.json`, names only) is
 * read by its route or refused by name. A parameter counts as read if its route accesses it, and a field if a value of
 * the wrong type causes an error. Exceptions are listed below with their reasons.
 */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { request as httpRequest, type Server } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { listenUnix } from "../../../src/api/http/listen.ts";
import { createApi } from "../../../src/api/index.ts";
import { conflict } from "../../../src/base/errors.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { execConfig } from "../../../src/engine/request-schemas.ts";
import api from "../../support/engine-api-1.57.json" with { type: "json" };
import { HANG_TIMEOUT_MS } from "../../support/wait.ts";
import { FakeSwarm } from "./swarm/fake.ts";
import { oneInterface } from "./swarm/server.ts";
import { request as createRequest, fakeBuilder, fakeBuildkit, type TestHost, testHost } from "../engine/fakes.ts";

interface Documented {
  readonly query?: readonly string[];
  /** Field paths: a dot enters an object, [] a list and {} a map. A route name refers to that route's body. */
  readonly body?: readonly string[] | string;
}
const documented: Readonly<Record<string, Documented>> = api;

/** Parameters that are deliberately not read, by route and name. */
const unreadParameters: Readonly<Record<string, string>> = {
  "POST /containers/{id}/start detachKeys": "of attach; Docker does not read it here",
  "GET /images/json all": "there are no intermediate images",
  "GET /images/json digests": "they are always there",
  "POST /build rm": "a build keeps no containers",
  "POST /build forcerm": "a build keeps no containers",
  "DELETE /images/{name} noprune": "an image goes alone, its parents stay",
};

/** Fields that are accepted and ignored, as in Docker. */
const idleFields: readonly (readonly [pattern: RegExp, why: string])[] = [
  [
    /(EndpointsConfig\{\}|EndpointConfig)\.(NetworkID|EndpointID|Gateway|IPAddress|IPPrefixLen|IPv6Gateway|GlobalIPv6\w+|DNSNames)$/,
    "endpoint state from the engine, which clients send back unchanged",
  ],
  [/^POST \/containers\/\{id\}\/update Init$/, "no field of Docker's update, though documented"],
  [/(Configs\[\]\.Runtime|Mode\.Global|Mode\.GlobalJob)$/, "an empty object, whose presence is all that matters"],
  [/^POST \/auth email$/, "of former registries"],
];

const web = { Name: "web", TaskTemplate: { ContainerSpec: { Image: "alpine" } } };
/** Bodies for routes that reject an empty body before they have read the whole query. */
const bodies: Readonly<Record<string, object>> = { "POST /services/{id}/update": web };

let host: TestHost;
let swarm: FakeSwarm;
let server: Server;
let dir: string;
let socketPath: string;

before(async () => {
  host = await testHost();
  dir = mkdtempSync(join(tmpdir(), "skein-whole-"));
  mkdirSync(join(dir, "root/etc"), { recursive: true });
  host.runtime.withRootfs = async (_id, fn) => fn(join(dir, "root"));
  host.runtime.withLayers = host.runtime.withRootfs;
  swarm = new FakeSwarm();
  host.engine.connectSwarm(swarm.node, {
    list: () => [],
    predefined: () => undefined,
    create: async () => {
      throw conflict("no swarm networks here");
    },
    remove: async () => {},
    attachments: async () => [],
  });
  socketPath = join(dir, "s.sock");
  server = createApi({
    engine: host.engine,
    diagnostics: host.diagnostics,
    builder: fakeBuilder,
    buildkit: fakeBuildkit,
    log: nullLogger,
    interfaces: () => oneInterface,
  });
  await listenUnix(server, socketPath);
});
after(async () => {
  server.closeAllConnections();
  server.close();
  await host[Symbol.asyncDispose]();
  rmSync(dir, { recursive: true, force: true });
});

/** Returns the part of the response that arrives within a short time. */
function call(method: string, path: string, body?: unknown): Promise<{ status: number; text: string }> {
  return new Promise((resolve) => {
    const headers = body === undefined ? {} : { "content-type": "application/json" };
    const client = httpRequest({ socketPath, method, path: `/v1.57${path}`, headers });
    let text = "";
    const finish = (status: number) => {
      clearTimeout(timer);
      client.destroy();
      resolve({ status, text });
    };
    let timer = setTimeout(() => finish(0), HANG_TIMEOUT_MS);
    client.on("error", () => finish(0));
    client.on("upgrade", (response) => finish(response.statusCode ?? 0));
    client.on("response", (response) => {
      clearTimeout(timer);
      // A successful stream may never end.
      if ((response.statusCode ?? 0) < 400) timer = setTimeout(() => finish(response.statusCode ?? 0), 20);
      response.on("data", (chunk) => {
        text += String(chunk);
      });
      response.on("error", () => {});
      response.on("end", () => finish(response.statusCode ?? 0));
    });
    client.end(body === undefined ? undefined : JSON.stringify(body));
  });
}

let made = 0;

async function things(): Promise<Readonly<Record<string, string>>> {
  // An earlier request has left the swarm.
  await call("POST", "/swarm/init", { ListenAddr: "0.0.0.0:2377" });
  const { Id: container } = await host.engine.containers.create(createRequest({ name: `c${++made}` }));
  const id = String(container);
  await host.engine.containers.start(id);
  const exec = await host.engine.containers.execCreate(id, execConfig({ Cmd: ["true"] }, ""));
  const { nodeId } = swarm.node.local();
  if (!swarm.control.services().some(({ spec }) => spec?.annotations?.name === "web")) {
    await call("POST", "/services/create", web);
  }
  const task = swarm.control.tasks()[0]?.id ?? "";
  return {
    nodes: nodeId,
    services: "web",
    tasks: task,
    secrets: "x",
    configs: "x",
    containers: id,
    exec: String(exec.Id),
    images: "alpine",
    volumes: "v",
    networks: "bridge",
  };
}

/** Fills a documented path with the IDs of existing objects. */
const filled = (path: string, known: Readonly<Record<string, string>>): string =>
  path.replace(/\{\w+\}/, known[path.split("/")[1] ?? ""] ?? "x");

/** Returns a body in which one field has this value. */
function bodyWith(path: string, value: unknown): unknown {
  const steps = path.match(/[^.[\]{}]+|\[\]|\{\}/g) ?? [];
  return steps.reduceRight<unknown>((inner, step) => {
    if (step === "[]") return [inner];
    return { [step === "{}" ? "k" : step]: inner };
  }, value);
}

test("every parameter of a query is read, or refused by name", async () => {
  const read = new Set<string>();
  const { get, getAll, has } = URLSearchParams.prototype;
  Object.assign(URLSearchParams.prototype, {
    get(this: URLSearchParams, name: string) {
      read.add(name);
      return get.call(this, name);
    },
    getAll(this: URLSearchParams, name: string) {
      read.add(name);
      return getAll.call(this, name);
    },
    has(this: URLSearchParams, name: string) {
      read.add(name);
      return has.call(this, name);
    },
  });
  const unread: string[] = [];
  try {
    for (const [name, { query = [] }] of Object.entries(documented)) {
      const [method = "", path = ""] = name.split(" ");
      for (const parameter of query) {
        if (unreadParameters[`${name} ${parameter}`]) continue;
        let found = false;
        for (const value of ["1", "{}", "alpine"]) {
          const others: Record<string, string> = {
            fromImage: "alpine",
            stdout: "1",
            path: "/",
            container: "x",
            version: "1",
            [parameter]: value,
          };
          if (["fromSrc", "repo", "changes", "message"].includes(parameter)) {
            Object.assign(others, { fromImage: "", fromSrc: "-" });
          }
          const target = `${filled(path, await things())}?${new URLSearchParams(others)}`;
          read.clear();
          const { status, text } = await call(method, target, method === "POST" ? (bodies[name] ?? {}) : undefined);
          found ||= read.has(parameter) || text.includes(parameter) || status === 501;
          if (found) break;
        }
        if (!found) unread.push(`${name} ${parameter}`);
      }
    }
  } finally {
    Object.assign(URLSearchParams.prototype, { get, getAll, has });
  }
  assert.deepEqual(unread, []);
});

test("every field of a body is read, or refused by name", async () => {
  const unread: string[] = [];
  for (const [name, { body = [] }] of Object.entries(documented)) {
    const [method = "", path = ""] = name.split(" ");
    const target = filled(path, await things());
    const fields = typeof body === "string" ? (documented[body]?.body ?? []) : body;
    for (const field of Array.isArray(fields) ? fields : []) {
      if (idleFields.some(([pattern]) => pattern.test(`${name} ${field}`))) continue;
      let found = false;
      for (const value of [[[]], 5, { x: 5 }]) {
        const { status, text } = await call(method, `${target}?version=1`, bodyWith(field, value));
        found = /cannot unmarshal/.test(text) || status === 501;
        if (found) break;
      }
      if (!found) unread.push(`${name} ${field}`);
    }
  }
  assert.deepEqual(unread, []);
});
