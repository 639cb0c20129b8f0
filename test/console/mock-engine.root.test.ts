/** Browser tests of sessions, forms, logs, events and filters, against a mock engine. */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { after, afterEach, before, beforeEach, test } from "node:test";
import type { Page } from "playwright-core";
import { invalid, notFound, unavailable } from "../../src/base/errors.ts";
import type { Console } from "../../src/console-server/single-user.ts";
import type { NodeRow, ServiceRow, TaskRow } from "../../src/diagnostics/rows/types.ts";
import type { StoredEvent } from "../../src/engine/event-types.ts";
import { Browser, consoleFor } from "../support/browser.ts";
import { MockEngine } from "../support/mock-engine.ts";
import { freePort, PASSWORD, teamFor } from "../support/team.ts";
import { eventually } from "../support/wait.ts";

const engine = new MockEngine();
let browser: Browser;
let server: Console;
let page: Page;
let team: Awaited<ReturnType<typeof teamFor>> | undefined;

const NETWORK_ID = "n".repeat(25);
const service: ServiceRow = {
  ...{ id: "db", name: "db", stack: "", mode: "replicated", running: 1, wanted: 1, completed: 0, image: "redis" },
  ...{ networks: [], ports: [], failures: 0, why: "", version: 1, canRollBack: false, updatedAt: 1 },
  verdict: { state: "ready", cause: "done", summary: "", reason: "", done: 1, wanted: 1, serving: [] },
  update: { state: "", message: "" },
};
const task: TaskRow = {
  ...{ id: "t", service: "db", serviceName: "db", slot: 1, node: "w", nodeName: "w", container: "c", image: "redis" },
  ...{ state: "running", desired: "running", message: "", error: "", exitCode: 0, since: 1, created: 1 },
  ...{ addresses: [], ports: [], current: true },
};
const container = { Image: "redis", Args: ["--save", "", "--port", "6379", "a "], Env: ["PW=hunter2", "PEM=a\nb"] };
const spec = { Name: "db", Mode: { Replicated: { Replicas: 1 } }, TaskTemplate: { ContainerSpec: container } };
const plan = { stay: 1, steps: [], counts: {}, nowhere: 0, parallelism: 1, startFirst: false };

function setNodes(worker: Partial<NodeRow>, leader: Partial<NodeRow> = {}): void {
  const capacity = { reserved: 0, total: 1 };
  const node = (id: string, role: NodeRow["role"]): NodeRow => ({
    ...{ id, name: id, role, address: "192.0.2.1", state: "ready", message: "", availability: "active", labels: {} },
    ...{ engine: "1", skein: false, tasks: { running: 0, wanted: 0 }, cpus: capacity, memory: capacity, version: 1 },
  });
  const rows = [
    { ...node("m", "leader"), ...leader },
    { ...node("w", "worker"), ...worker },
  ];
  engine.setTable("nodes", rows);
  const documents = rows.map(({ id, state }) => ({ ID: id, Description: { Hostname: id }, Status: { State: state } }));
  engine.routes.set("GET /nodes", () => documents);
}

before(async () => {
  await engine.listen();
  server = await consoleFor(engine.socket, true);
  browser = await Browser.launch();
});

beforeEach(async () => {
  const documents = {
    "GET /info": { Name: "m", Swarm: { NodeID: "m", ControlAvailable: true } },
    "GET /services": [{ ID: "db", Spec: spec }],
    "GET /services/db": { ID: "db", Version: { Index: 1 }, Spec: spec },
    "GET /nodes/w": { ID: "w", Spec: {} },
    "GET /skein/v1/uses/contents": [],
    "GET /skein/v1/uses/images": [],
    "GET /skein/v1/services/db": { networks: [] },
    "GET /skein/v1/networks": [],
    "GET /skein/v1/uses/volumes": [],
    "GET /skein/v1/slots": { slots: [] },
    "GET /skein/v1/volume-moves": { moves: [] },
    "GET /skein/v1/rebalance": { moves: [], finished: true },
    "GET /skein/v1/flows": { flows: [], periods: [] },
    "GET /skein/v1/events": [],
    "GET /skein/v1/usage": {},
    "GET /skein/v1/stats": { since: 0, until: 1, periods: [], services: [], missing: [] },
    "GET /skein/v1/doctor": { findings: [], checks: [], notes: [] },
    "POST /skein/v1/events": {},
    "POST /skein/v1/services/db/plan": plan,
    "POST /containers/c/exec": { Id: "e" },
  };
  for (const [route, document] of Object.entries(documents)) engine.routes.set(route, () => document);
  engine.setTable("summary", [{ id: "summary", host: "m", role: "leader", address: "", services: { total: 0 } }]);
  engine.setTable("services", [service]);
  engine.setTable("networks", [{ id: NETWORK_ID, name: "back", stack: "", subnets: [], services: [] }]);
  for (const topic of ["tasks:db", "node:w"]) engine.setTable(topic, [task]);
  setNodes({});
  engine.shells.length = 0;
  page = await browser.context.newPage();
});

afterEach(async () => {
  for (const tab of browser.context.pages().slice(1)) await tab.close();
  await browser.context.unrouteAll();
  await browser.context.clearCookies();
  await team?.[Symbol.asyncDispose]();
  browser.checkRequests();
});

after(async () => {
  await browser?.[Symbol.asyncDispose]();
  await server?.[Symbol.asyncDispose]();
  await engine[Symbol.asyncDispose]();
});

const open = (path: string) => page.goto(server.link().replace("/#", `${path}#`));
const button = (name: string | RegExp, tab = page) => tab.getByRole("button", { name });
const signInForm = (tab: Page) => tab.getByRole("heading", { name: "Sign in to Skein" }).waitFor();

async function signIn(tab: Page, name: string): Promise<void> {
  // Requests may be under way when a session ends.
  browser.expectFailures(/^GET \/api\/\S+ 401$/);
  await tab.getByLabel("Name").fill(name);
  await tab.getByLabel("Password").fill(PASSWORD);
  await button("Sign in", tab).click();
  await button("Sign out", tab).waitFor();
}

async function openShell(tab: Page) {
  const known = engine.shells.length;
  await button(/^Terminal/, tab).click();
  await tab.frameLocator("iframe").getByText("prompt$").first().waitFor();
  return eventually("the shell starts", () => engine.shells[known]);
}

test("signing out clears every tab and hangs up its terminals; the next user inherits nothing", async () => {
  team = await teamFor(engine.socket);
  await page.goto(`${team.origin}/services/db`);
  await signIn(page, "anna");
  const other = await browser.context.newPage();
  await other.goto(`${team.origin}/services/db`);
  await other.getByText("hunter2").first().waitFor({ state: "attached" });
  const shells = [await openShell(other), await openShell(page)];
  // The terminal must not cover the button, wherever the page is scrolled.
  await page.evaluate("scrollTo(0, 0)");
  const { x = 0, y = 0 } = (await button("Sign out").boundingBox()) ?? {};
  await page.mouse.click(x + 5, y + 5);
  await Promise.all([page, other].map(signInForm));
  await eventually("the shells are hung up", () => shells.every(({ connection }) => connection.destroyed));
  await signIn(page, "vera");
  await other.getByText("PW=…", { exact: true }).waitFor();
  assert.match(await other.locator(".about").innerText(), /vera/);
  assert.doesNotMatch(await other.content(), /hunter2|iframe/);
});

test("a tab drops what it has loaded when its user is demoted or removed", async () => {
  team = await teamFor(engine.socket);
  await page.goto(`${team.origin}/services/db`);
  await signIn(page, "anna");
  const { connection } = await openShell(page);
  const users = JSON.parse(readFileSync(team.users, "utf8"));
  users.users.anna.role = "viewer";
  writeFileSync(team.users, JSON.stringify(users));
  await page.locator(".about").getByText("viewer").waitFor();
  await page.getByText("PW=…", { exact: true }).waitFor();
  assert.doesNotMatch(await page.content(), /hunter2|iframe/);
  assert.ok(connection.destroyed);
  delete users.users.anna;
  writeFileSync(team.users, JSON.stringify(users));
  await signInForm(page);
});

test("signing out without a connection clears every tab, says that the session is open, and ends it later", async () => {
  team = await teamFor(engine.socket);
  await page.goto(`${team.origin}/services/db`);
  await signIn(page, "anna");
  const other = await browser.context.newPage();
  await other.goto(`${team.origin}/services/db`);
  for (const tab of [page, other]) await tab.getByText("hunter2").first().waitFor({ state: "attached" });
  const cookies = await browser.context.cookies();
  browser.expectFailures(/net::ERR_/);
  await browser.context.route("**/sign-out", (route) => route.abort());
  await button("Sign out").click();
  await other.reload();
  for (const tab of [page, other]) {
    await tab.getByText(/^The session is still open/).waitFor();
    assert.doesNotMatch(await tab.content(), /hunter2/);
  }
  await browser.context.unrouteAll();
  await Promise.all([page, other].map(signInForm));
  await browser.context.addCookies(cookies);
  assert.equal(await page.evaluate("fetch('/api/about').then(({ status }) => status)"), 401);
});

test("a tab joins a sign-in that happens while its own request for the session is under way", async () => {
  team = await teamFor(engine.socket);
  await page.goto(team.origin);
  const other = await browser.context.newPage();
  const signedOut = await page.evaluate<object>("fetch('/session').then((response) => response.json())");
  // Holds the request and all of its repetitions, until `respond` gives them one old response.
  await other.addInitScript(`{
    const [send, held] = [fetch, Promise.withResolvers()];
    window.fetch = (path, options) => (path === "/session" ? (window.isHeld = true) && held.promise : send(path, options));
    window.respond = (body) => {
      window.fetch = send;
      held.resolve({ json: async () => body });
    };
  }`);
  await other.goto(team.origin, { waitUntil: "commit" });
  await eventually("the tab has asked", () => other.evaluate<boolean>("window.isHeld === true"));
  await signIn(page, "anna");
  await eventually("the tab has heard", () => other.evaluate<boolean>("'skein-session' in sessionStorage"));
  await other.evaluate(`respond(${JSON.stringify(signedOut)})`);
  await button("Sign out", other).waitFor();
});

test("an identity provider that is down leaves the local accounts, and a viewer is offered no logs", async () => {
  team = await teamFor(engine.socket);
  const users = JSON.parse(readFileSync(team.users, "utf8"));
  users.oidc.issuer = `http://127.0.0.1:${await freePort()}`;
  writeFileSync(team.users, JSON.stringify(users));
  engine.setTable("services", [{ ...service, stack: "shop" }]);
  engine.routes.set("GET /skein/v1/stacks/shop/releases", () => ({ releases: [] }));
  await page.goto(team.origin);
  await page.getByRole("link", { name: "Continue with Example SSO" }).click();
  await page
    .getByRole("alert")
    .getByText(/identity provider/)
    .waitFor();
  await signIn(page, "vera");
  await page.goto(`${team.origin}/stacks/shop`);
  await page.getByRole("link", { name: "Map" }).waitFor();
  assert.equal(await page.getByRole("link", { name: "Logs" }).count(), 0);
});

test("a page that polls does not keep its session", async () => {
  team = await teamFor(engine.socket, 5 / 3600);
  engine.routes.set("GET /skein/v1/rebalance", () => ({ moves: [], finished: false }));
  await page.goto(`${team.origin}/nodes`);
  await signIn(page, "anna");
  await signInForm(page);
});

test("a terminal takes text without a key press, ends when it is closed, and is not restarted by a reload", async () => {
  await open("/services/db");
  const shell = await openShell(page);
  await page.locator("iframe").click();
  await page.keyboard.type("aB ");
  await page.keyboard.insertText("😀é");
  await page.keyboard.press("Enter");
  await eventually("the line arrives", () => shell.input.endsWith("\r"));
  assert.equal(shell.input, "aB 😀é\r");
  await button("Close db.1").click();
  await eventually("it is hung up", () => shell.connection.destroyed);
  (await openShell(page)).connection.end();
  await page.getByText("The shell has exited.").waitFor();
  await page.reload();
  await page.getByText("The shell has exited.").waitFor();
  assert.equal(engine.shells.length, 2);
});

test("pages follow a node that fails and returns, and say when they cannot", async () => {
  await open("/networks");
  await page.getByText("in sync on all 2 nodes").waitFor();
  setNodes({ state: "down" });
  await page.getByText("the node is down").waitFor();
  setNodes({});
  await page.getByText("in sync on all 2 nodes").waitFor();
  browser.expectFailures(/networks\/state 503/);
  setNodes({ state: "down" });
  engine.routes.set("GET /nodes", () => Promise.reject(unavailable("no leader")));
  await page.getByText(/^Part of this page is from [\d:]+, .*no leader/).waitFor();
});

test("a down node's tasks are unknown, and its removal leads to the list of nodes", async () => {
  setNodes({ state: "down" });
  engine.routes.set("DELETE /nodes/w", () => ({}));
  engine.setTable("placement", [{ id: "w", running: [1], waiting: [] }]);
  await open("/networks?on=nodes");
  await page.getByText("w is down; the state of 1 task is unknown").waitFor();
  for (const path of ["/services/db", "/nodes/w"]) {
    await open(path);
    await page.getByRole("row").getByText("unknown", { exact: true }).waitFor();
  }
  await button("Remove …").click();
  await page.getByRole("dialog").getByRole("button", { name: "Remove" }).click();
  await page.getByRole("heading", { name: "Nodes" }).waitFor();
  browser.expectFailures(/100% 400/);
  await open("/nodes/100%");
  await page.getByText("Node not found.").waitFor();
});

test("nodes of one name have their own pages and commands, and a missing stack has no actions", async () => {
  setNodes({ name: "twin", state: "down" }, { name: "twin" });
  await open("/nodes/twin");
  await page.getByText(/^2 nodes have this name/).waitFor();
  assert.equal(await button("Drain …").count(), 0);
  await open("/nodes");
  await page.getByRole("row", { name: "down" }).getByRole("link").click();
  await button("Remove …").click();
  await page.getByText("docker node rm w", { exact: true }).waitFor();
  assert.equal(await page.title(), "twin · m");

  await open("/stacks/nosuch");
  await page.getByText("Stack not found.").waitFor();
  assert.equal(await button("Remove …").count(), 0);
});

test("two users publish one port of the tasks twice", async () => {
  const port = (PublishedPort: number) => ({ Protocol: "tcp", TargetPort: 80, PublishedPort, PublishMode: "ingress" });
  await open("/services/db");
  await button("Edit …").click();
  await page.getByLabel("Ports").fill("9103:80 ");
  const Spec = { ...spec, EndpointSpec: { Ports: [port(9104)] } };
  engine.routes.set("GET /services/db", () => ({ ID: "db", Version: { Index: 2 }, Spec }));
  browser.expectFailures(/plan 409/);
  await button("Preview changes").click();
  assert.doesNotMatch(await page.getByText("was changed concurrently").innerText(), /[{"]/);
  await button("Back to the form").click();
  const { promise: sent, resolve } = Promise.withResolvers<unknown>();
  engine.routes.set("POST /services/db/update", (_, body) => resolve(body) ?? {});
  await button("Preview changes").click();
  await button("Apply").click();
  assert.deepEqual(await sent, { ...spec, EndpointSpec: { Ports: [port(9104), port(9103)] } });
});

test("a form stores what the CLI would, refuses what it would, and shows the engine's warnings", async () => {
  await open("/services");
  await button("Create a service …").click();
  await page.getByLabel("Name").fill("db");
  await page.getByLabel("Image").fill("redis");
  for (const [label, wrong, message, right] of [
    ["Replicas", "2.7", /expected a whole number/, "2"],
    ["Environment", "export A=1", /cannot contain white space/, "# comment\nA=2 #3"],
  ] as const) {
    const field = page.getByRole("dialog").getByLabel(label);
    await field.fill(wrong);
    await button(/^Create$/).click();
    await page.getByRole("alert").getByText(message).waitFor();
    await field.fill(right);
  }
  const { promise: sent, resolve } = Promise.withResolvers<unknown>();
  engine.routes.set("POST /services/create", (_, body) => resolve(body) ?? { ID: "db", Warnings: ["it is odd"] });
  await button(/^Create$/).click();
  const TaskTemplate = { ContainerSpec: { Image: "redis:latest", Env: ["A=2 #3"] } };
  assert.deepEqual(await sent, { Name: "db", Mode: { Replicated: { Replicas: 2 } }, TaskTemplate });
  await page.getByRole("heading", { name: "db", exact: true }).waitFor();
  await page.getByRole("alert").getByText("it is odd").waitFor();
  await page.getByLabel("Replicas of db").pressSequentially(".7");
  await button("Scale").click();
  assert.equal(await page.locator(".scale input:invalid").count(), 1);
});

test("a preview shows the engine's warnings, and a drain's shows every task", async () => {
  const warnings = ["the rollback skips a release", "this update is stop-first and not start-first"];
  engine.routes.set("POST /skein/v1/services/db/plan", () => ({ ...plan, warnings }));
  await open("/services/db");
  await button("Restart …").click();
  for (const warning of warnings) await page.getByRole("dialog").getByText(warning).waitFor();

  const step = { service: "web", what: "moves", from: "w", to: "m", why: "" };
  const steps = Array.from({ length: 20 }, (_, at) => ({ ...step, slot: at + 1 }));
  engine.routes.set("POST /skein/v1/nodes/w/plan", () => ({ ...plan, steps, counts: { moves: 20 } }));
  engine.routes.set("GET /skein/v1/nodes/w/drain/volumes", () => ({ slots: [], left: [] }));
  engine.routes.set("GET /nodes/w", () => ({ ID: "w", Version: { Index: 1 }, Spec: { Availability: "active" } }));
  await open("/nodes/w");
  await button("Drain …").click();
  await page.getByText("web.20").waitFor();
  const cut = `[...document.querySelectorAll("dialog *")]
    .filter((one) => getComputedStyle(one).overflowY !== "visible" && one.scrollHeight > one.clientHeight)
    .map((one) => one.className)`;
  assert.deepEqual(await page.evaluate(cut), []);
});

const ANONYMOUS = "a".repeat(64);

function setPinnedVolume(): void {
  const node = { id: "m", name: "m", state: "ready" };
  const volume = { source: ANONYMOUS, kind: "anonymous", node, pin: "pinned", otherCopies: [], oldCopies: [] };
  const slot = { name: "db.1", service: "db", serviceId: "db", slot: 1, pinnedBy: ["default"], volumes: [volume] };
  engine.routes.set("GET /skein/v1/slots", () => ({ slots: [slot], unreachable: [] }));
  engine.routes.set("GET /skein/v1/old-copies", () => ({ copies: [], unreachable: [] }));
  engine.routes.set("GET /containers/json", () => [{ Names: ["/old"], Mounts: [{ Type: "volume", Name: "moved" }] }]);
  const tombstone = { Name: "moved", Driver: "local", Status: { move: "it has moved", movedTo: "w" } };
  const own = [{ Name: ANONYMOUS, Driver: "local" }, tombstone];
  engine.routes.set("GET /volumes", (_query, _body, on) => ({ Volumes: on === "w" ? [] : own }));
}

test("the removal of a volume says whether it is a database's anonymous volume or only a tombstone", async () => {
  setPinnedVolume();
  await open("/volumes");
  const dialog = page.getByRole("dialog");
  const removeFrom = (name: string) => page.getByRole("row", { name }).getByRole("button", { name: "Remove" }).click();
  await removeFrom("current data of db.1");
  await dialog.getByText("This is the current data of db.1.").waitFor();
  await button("Cancel").click();
  await removeFrom("tombstone");
  await dialog.getByText("This removes only the tombstone.").waitFor();
  assert.doesNotMatch(await dialog.innerText(), /stopped container|data is deleted/i);
});

test("on a phone, where tables have no heads, a pin and a flow's ends have labels", async () => {
  setPinnedVolume();
  const ends = { caller: { kind: "service", name: "web" }, callee: { kind: "service", name: "db" } };
  const flow = { ...ends, network: "back", protocol: "tcp", port: 1, verdict: "allowed", label: "", count: 2 };
  engine.routes.set("GET /skein/v1/flows", () => ({
    flows: [{ ...flow, first: 1, last: 1 }],
    periods: [],
    warnings: [],
  }));
  await page.setViewportSize({ width: 360, height: 800 });
  await open("/volumes");
  assert.match(await page.getByRole("row", { name: "by default" }).innerText(), /pinned by default/);
  await open("/flows");
  assert.match(await page.getByRole("row", { name: "allowed" }).innerText(), /from web\s+to db/);
});

test("an edit changes only what was typed, and no refusal loses it", async () => {
  await open("/services/db");
  await page.getByText("hunter2").first().waitFor({ state: "attached" });
  browser.expectFailures(/services\/db 503/, /plan 400/);
  await page.route("**/api/services/db", (route) => route.fulfill({ status: 503, json: { message: "no leader" } }));
  await button("Edit …").click();
  await page.getByRole("alert").getByText("Failed to load the service: no leader").waitFor();
  await page.unrouteAll();

  engine.routes.set(`GET /networks/${NETWORK_ID}`, () => ({ Name: "back" }));
  engine.routes.set("POST /skein/v1/services/db/plan", () => {
    throw invalid(`rpc error: code = InvalidArgument desc = network ${NETWORK_ID} is full`);
  });
  await button("Edit …").click();
  const args = page.getByLabel("Arguments");
  await args.fill((await args.inputValue()).replace("6379", "6380"));
  const env = page.getByLabel("Environment");
  await env.fill(`${await env.inputValue()}\nGREETING="hello world"`);
  await button("Preview changes").click();
  await page.getByText("network back is full", { exact: true }).waitFor();
  await button("Back to the form").click();
  await button("Edit as JSON").click();
  const json = page.getByLabel("Specification");
  const edited = await json.inputValue();
  await json.fill(edited.replace("PW=hunter2", "=x"));
  await button("Preview changes").click();
  await page.getByText('invalid variable "=x"').waitFor();
  await button("Back to the form").click();
  await json.fill(edited);

  const { promise: sent, resolve } = Promise.withResolvers<unknown>();
  engine.routes.set("POST /skein/v1/services/db/plan", () => plan);
  engine.routes.set("POST /services/db/update", (_, body) => resolve(body) ?? {});
  await button("Preview changes").click();
  await button("Apply").click();
  const changed = { Args: ["--save", "", "--port", "6380", "a "], Env: [...container.Env, "GREETING=hello world"] };
  assert.deepEqual(await sent, { ...spec, TaskTemplate: { ContainerSpec: { ...container, ...changed } } });
});

test("an edit that is repeated after a conflict keeps the other user's entries", async () => {
  await open("/services/db");
  await button("Edit …").click();
  await page.getByLabel("Environment").fill('PW=mine\nPEM="a\\nb"\nMINE=1');
  await page.getByLabel("Labels").fill("mine=1");
  const specWith = (Env: string[], Labels: object) => ({
    ...spec,
    Labels,
    TaskTemplate: { ContainerSpec: { ...container, Env } },
  });
  const Spec = specWith(["PW=theirs", "THEIRS=1"], { theirs: "1" });
  engine.routes.set("GET /services/db", () => ({ ID: "db", Version: { Index: 2 }, Spec }));
  browser.expectFailures(/plan 409/);
  await button("Preview changes").click();
  await page.getByText("was changed concurrently").waitFor();
  await button("Back to the form").click();

  const { promise: sent, resolve } = Promise.withResolvers<unknown>();
  engine.routes.set("POST /services/db/update", (_, body) => resolve(body) ?? {});
  await button("Preview changes").click();
  await button("Apply").click();
  assert.deepEqual(await sent, specWith(["PW=mine", "THEIRS=1", "MINE=1"], { theirs: "1", mine: "1" }));
});

test("an image without a container is unused only if no service needs it to run or roll back", async () => {
  const digest = (digit: number) => `sha256:${String(digit).repeat(64)}`;
  engine.routes.set("GET /skein/v1/uses/images", () => [
    { service: "db", reference: "docker.io/library/redis:latest" },
    { service: "db", reference: digest(7), isPinned: true },
    ...[1, 2].map((digit) => ({ service: "cron", reference: `docker.io/library/app@${digest(digit)}` })),
  ]);
  engine.routes.set("GET /images/json", () => [
    { Id: digest(3), RepoTags: ["redis:latest"] },
    { Id: digest(4), RepoTags: ["previous:1"], RepoDigests: [`app@${digest(1)}`] },
    { Id: digest(5), RepoDigests: [`app@${digest(2)}`] },
    { Id: digest(6), RepoTags: ["app:2"] },
    { Id: digest(7) },
    { Id: digest(8), RepoTags: ["assets:latest"] },
  ]);
  engine.routes.set("GET /containers/json", () => [{ Names: ["/site"], Mounts: [{ Type: "image", Name: "assets" }] }]);
  setNodes({ state: "down" });
  await open("/images");
  const column = async (index: number) => (await page.locator(`tbody td:nth-child(${index})`).allInnerTexts()).sort();
  const needed = (name: string) => `no container; needed to run or roll back ${name}`;
  await page.getByText(needed("db")).nth(1).waitFor();
  const services = ["cron", "cron", "db", "db"].map(needed);
  assert.deepEqual(await column(4), ["container site", ...services, "unused"]);
  await page.getByRole("searchbox").fill("user:unused");
  await eventually("the filter applies", async () => (await column(1)).join() === "app:2");
});

test("the command that removes an image on another node has that node's tags", async () => {
  engine.routes.set("GET /images/json", (_query, _body, node) => [
    { Id: `sha256:${"1".repeat(64)}`, RepoTags: ["app:1", node === "w" ? "app:old" : "app:new"] },
  ]);
  engine.routes.set("GET /containers/json", () => []);
  const removed: string[] = [];
  for (const tag of ["1", "new", "old"]) engine.routes.set(`DELETE /images/app%3A${tag}`, () => [removed.push(tag)]);
  await open("/images");
  await button("Remove app:1").click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("docker image rm app:1 app:old").waitFor();
  await dialog.getByRole("button", { name: "Remove" }).click();
  await dialog.waitFor({ state: "detached" });
  assert.deepEqual(removed, ["1", "new"]);
});

test("logs have dates, forget that a node was down, and follow the browser's history", async () => {
  const time = new Date(2027, 0, 3, 4, 5, 6).getTime();
  const line = { time, stream: "stdout", service: "db", slot: 1, task: "t", node: "w", line: "hello" };
  const warnings = ["node w is down", "node w is back"].map((warning) => ({ warning, nodeId: "w" }));
  engine.routes.set("GET /skein/v1/logs", () => new Set([...warnings, line]));
  await open("/logs?search=hello");
  await page.getByText("Jan 03 04:05:06").waitFor();
  assert.deepEqual(await page.locator("p.warn").allInnerTexts(), ["node w is back"]);
  await page.getByRole("link", { name: "Logs" }).click();
  await page.getByLabel("Search").fill("other");
  await page.goBack();
  await eventually(
    "the box has the address's text",
    async () => (await page.getByLabel("Search").inputValue()) === "hello",
  );
});

test("a stack's variables are read as in a .env file", async () => {
  await open("/stacks");
  await button("Deploy a Compose file …").click();
  await page.getByLabel("Stack name").fill("shop");
  await page.getByText("Variables, configs, secrets").click();
  await page.getByLabel("Variables").fill(`GREETING="hello # world" # note\nexport A='b'\nC=d#e \nF=`);
  browser.expectFailures(/^POST \/api\/stacks\/\S+ 400$/);
  await page.route("**/api/stacks/shop/*", (route) => route.fulfill({ status: 400, json: { message: "seen" } }));
  const [request] = await Promise.all([page.waitForRequest("**/api/stacks/shop/*"), button("Preview changes").click()]);
  assert.deepEqual(request.postDataJSON().variables, { GREETING: "hello # world", A: "b", C: "d#e", F: "" });
});

test("logs say where they are cut and lead to earlier lines, shown as they were written", async () => {
  const written = '{"id":12345678901234567890,"id":1.0}';
  const all = Array.from({ length: 50_010 }, (_, at) => ({
    ...{ time: 1_000 + at, stream: "stdout", service: "db", slot: 1, task: "t", node: "w" },
    line: at === 50_009 ? written : `id ${at}.`,
  }));
  engine.routes.set("GET /skein/v1/logs", (query) => {
    if (query.has("service", "gone")) throw notFound("service gone not found");
    return new Set(all.slice(-(Number(query.get("tail")) || all.length)));
  });
  await open("/logs?service=gone&service=db");
  await page.getByText("service gone not found").waitFor();
  await page.getByText(written).click();
  assert.equal(await page.locator(".picked pre").innerText(), '{\n  "id": 12345678901234567890,\n  "id": 1.0\n}');
  await button("Earlier lines").click();
  await page.getByText("2,000 lines", { exact: true }).waitFor();

  await open("/logs");
  await page.getByLabel("Search").fill("id");
  await page.keyboard.press("Enter");
  await page.getByText(written).waitFor();
  await page.getByText("Only the last 50,000 are shown.").waitFor();
  await button("Earlier lines").click();
  await page.getByText("11 lines", { exact: true }).waitFor();
});

test("filters match what the tables show, and older events stay when new ones arrive", async () => {
  await open("/services?q=state:healthy");
  await page.getByRole("link", { name: "db" }).waitFor();
  await page.getByLabel("Filter").fill("health");
  await page.getByText("No service matches the filter.").waitFor();
  setNodes({ availability: "drain" });
  await open("/nodes");
  for (const [filter, name] of [
    ["role:manager", "m"],
    ["state:drain", "w"],
  ] as const) {
    await page.getByLabel("Filter").fill(filter);
    await eventually(filter, async () => (await page.locator("td.name").allInnerTexts()).join() === name);
  }

  const event = (at: number, action: string, attributes = {}): StoredEvent => ({
    at,
    action,
    type: "secret",
    id: `${at}/${action}`,
    attributes,
  });
  // Several events share each millisecond.
  const events = Array.from({ length: 1_200 }, (_, at) =>
    event(5_000 - Math.floor(at / 7), "create", { name: `s${at}` }),
  );
  events.splice(1_000, 0, event(events[999]?.at ?? 0, "rollback"), event(events[999]?.at ?? 0, "destroy"));
  engine.routes.set("GET /skein/v1/events", (query) =>
    events
      .filter(({ at }) => at < (Number(query.get("before")) || Number.POSITIVE_INFINITY))
      .filter((stored) => (query.get("about") ?? "").split(" ").every((term) => JSON.stringify(stored).includes(term)))
      .slice(0, Number(query.get("limit") ?? 200)),
  );
  await open("/events");
  await button("Load older events").click();
  await page.getByText("s300", { exact: true }).waitFor();
  events.unshift(event(6_000, "update", { name: "newest", changed: "env", "updatestate.new": "unknown" }));
  assert.match(await page.getByRole("listitem").filter({ hasText: "newest" }).innerText(), /newest changed env$/);
  assert.equal(await page.getByText("s300", { exact: true }).count(), 1);
  for (const words of ["rolled back", "removed"]) {
    await page.getByLabel("Filter").fill(words);
    await eventually(words, async () => {
      const lines = await page.locator(".events li").allInnerTexts();
      return lines.length === 1 && lines[0]?.endsWith(words);
    });
  }
});
