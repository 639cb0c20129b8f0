/** Browser tests of the Overview, the map with 60 services, and creating and removing the swarm's objects. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { call } from "../../src/base/engine-client.ts";
import type { Console } from "../../src/console-server/single-user.ts";
import { accessibilityViolations, Browser, consoleFor } from "../support/browser.ts";
import { LabProject } from "../support/compose-project.ts";
import { cable } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { PASSWORD, teamFor } from "../support/team.ts";
import { eventually } from "../support/wait.ts";

let lab: TestLab;
let server: Console;
let browser: Browser;
let page: Page;
let dialog: Locator;

const SECRET = "pässword-that-is-never-shown";
const MARKUP = "<img src=x onerror=alert(1)>";
/** Everything that the console's server sent to the page. */
const received: string[] = [];

before(async () => {
  lab = await TestLab.up("cnobj", "10.163.0.0/24", { hosts: 2 });
  await lab.swarm();
  server = await consoleFor(lab.host("manager").socket, true);
  browser = await Browser.launch();
  page = await browser.context.newPage();
  page.on(
    "response",
    (response) =>
      void response.text().then(
        (text) => received.push(text),
        () => {},
      ),
  );
  page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => received.push(String(payload))));
  dialog = page.getByRole("dialog");
  await page.goto(server.link());
  await page.getByRole("heading", { level: 1 }).waitFor();
});

afterEach(() => browser.checkRequests());

after(async () => {
  await browser?.[Symbol.asyncDispose]();
  await server?.[Symbol.asyncDispose]();
  await lab?.[Symbol.asyncDispose]();
});

const open = (path: string) => page.goto(`http://127.0.0.1:${server.port}${path}`);
const click = (name: string) => page.getByRole("button", { name, exact: true }).click();
const docker = (...words: string[]) => lab.ok("manager", ...words);
const inspect = async (kind: string, name: string) => JSON.parse(await docker(kind, "inspect", name))[0];
const row = (name: RegExp) => page.getByRole("row", { name });

async function fill(values: Readonly<Record<string, string>>): Promise<void> {
  for (const [label, value] of Object.entries(values)) await dialog.getByLabel(label, { exact: true }).fill(value);
}

async function submit(name: string): Promise<void> {
  await dialog.getByRole("button", { name, exact: true }).click();
  await dialog.waitFor({ state: "detached" });
}

/** Checks the page as it is, in dark mode at phone width. The other combinations are in page.root.test.ts. */
async function checkOnPhone(): Promise<void> {
  await page.emulateMedia({ colorScheme: "dark" });
  await page.setViewportSize({ width: 360, height: 800 });
  const violations = await accessibilityViolations(page);
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize({ width: 1280, height: 800 });
  assert.deepEqual(violations, []);
}

test("a network, a secret, a config and a service that uses them are created in forms", async () => {
  await open("/networks");
  await click("Create a network …");
  browser.expectFailures(/POST \/api\/networks\/create [45]00/);
  await fill({ Name: "back", Subnet: "nonsense" });
  await dialog.getByRole("button", { name: "Create" }).click();
  await dialog
    .getByRole("alert")
    .getByText(/nonsense/)
    .waitFor();
  await fill({ Subnet: "10.0.77.0/24" });
  await dialog.getByLabel(/^Attachable/).check();
  await submit("Create");
  await page.getByText("services and standalone containers").waitFor();
  assert.equal((await inspect("network", "back")).IPAM.Config[0].Subnet, "10.0.77.0/24");

  for (const [type, Name, Content] of [
    ["secret", "pw", SECRET],
    ["config", "site", MARKUP],
  ] as const) {
    await open(`/${type}s`);
    await click(`Create a ${type} …`);
    await fill({ Name, Content });
    await submit("Create");
    await row(new RegExp(`^${Name} unused`)).waitFor();
  }
  await checkOnPhone();
  await click("View site");
  await dialog.getByText(MARKUP).waitFor();

  await open("/services");
  await click("Create a service …");
  await fill({
    Name: "db",
    Image: "skein/box",
    Arguments: "sleep\n1000",
    Environment: `NOTE=${MARKUP}\nMODE=old`,
    Ports: "5432:80",
    Mounts: "data:/data",
    Constraints: "node.role==worker",
    "Memory limit": "64m",
    Labels: "skein.placement.stay=true\nskein.drain.timeout=0s",
  });
  for (const name of ["back", "pw", "site"]) await dialog.getByLabel(name, { exact: true }).check();
  await checkOnPhone();
  await submit("Create");
  await page.getByText("1 of 1").waitFor();
  const container = await lab.ok("worker-1", "ps", "--quiet");
  assert.equal(await lab.ok("worker-1", "exec", container, "cat", "/run/secrets/pw", "/site"), SECRET + MARKUP);
});

test("keys typed before a terminal has loaded reach its shell, and trigger no shortcut", async () => {
  const loading = Promise.withResolvers<void>();
  await page.route("**/terminal.js", (route) => loading.promise.then(() => route.continue()));
  await page.getByRole("button", { name: /^Terminal/ }).click();
  // `g` followed by `s` is the shortcut of the Services page.
  await page.keyboard.type("echo logs-$((6*7))x");
  await page.keyboard.press("Backspace");
  loading.resolve();
  await page.keyboard.type("-typed-during-the-handover\n", { delay: 20 });
  await page.frameLocator("iframe").locator(".xterm-rows").getByText("logs-42-typed-during-the-handover").waitFor();
  assert.equal(new URL(page.url()).pathname, "/services/db");
  await page.getByRole("button", { name: /^Close db/ }).click();
  await page.unrouteAll();
});

test("a service's page shows its configuration, and a rollback shows what it returns to", async () => {
  const card = (title: string) => page.locator(".card", { has: page.getByRole("heading", { name: title }) });
  for (const [title, text] of Object.entries({
    Ports: "to port 80, on every node",
    Mounts: "volume data",
    Environment: MARKUP,
    Resources: "64 MiB",
    Placement: "node.role==worker",
    Secrets: "/run/secrets/pw",
    "Skein options": "stays on the node",
  })) {
    await card(title).getByText(text).waitFor();
  }
  assert.equal(await page.locator("main img").count(), 0);
  const changes = [
    "--env-add",
    "MODE=new",
    "--health-cmd",
    "true",
    "--health-interval",
    "1s",
    "--stop-grace-period",
    "0s",
  ];
  await docker("service", "update", "--detach", ...changes, "--update-monitor", "1s", "db");
  await card("Health check").getByText("sh -c true").waitFor();
  await click("Roll back …");
  await dialog.getByRole("row", { name: "Environment MODE new old" }).waitFor();
  await dialog.getByRole("row", { name: "Health check Interval 1 s not set" }).waitFor();
  assert.equal(await dialog.getByRole("row", { name: /NOTE/ }).count(), 0, "unchanged fields are left out");
  await checkOnPhone();
  await submit("Cancel");
});

test("the policy check gives the verdict and the label that decides it", async () => {
  for (const name of ["api", "web"]) {
    await docker(
      "service",
      "create",
      "--detach",
      "--name",
      name,
      "--replicas",
      "0",
      "--network",
      "back",
      "skein/hello",
    );
  }
  await docker("service", "update", "--detach", "--label-add", "skein.policy.80.from=web", "api");
  await open("/services/api");
  await page.getByText("web may connect to port 80.").waitFor();
  await page.getByRole("heading", { name: "Policy check" }).click();
  await page.getByLabel("Callee's port").fill("80");
  for (const [caller, verdict] of [
    ["web", /^Allowed:/],
    ["db", /^Refused:/],
  ] as const) {
    await page.getByLabel("Caller").fill(caller);
    await click("Check");
    await page.getByRole("status").filter({ hasText: verdict }).getByText("Decided by skein.policy.80.from").waitFor();
  }
});

test("the Overview has graphs, endpoints, changes and the doctor's findings, and nothing red once all is well", async () => {
  await open("/");
  await page.getByRole("heading", { name: /^All 3 services are healthy/ }).waitFor();
  for (const node of ["manager", "worker-1"]) {
    const graphs = page.getByRole("listitem").filter({ hasText: node }).getByRole("img");
    await graphs.nth(1).waitFor();
    const points = (await graphs.first().locator("polyline").getAttribute("points")) ?? "";
    assert.ok(points.split(" ").length >= 2, "the history began before the page was opened");
  }
  await page.getByRole("link", { name: /:5432/ }).waitFor();
  await page.getByText(/^secret pw created by /).waitFor();
  // Only the doctor can see that `sleep` does not listen on the published port.
  const finding = page.locator(".marks .is-bad", { hasText: "5432" });
  // The earlier update may still be replacing the task, and the doctor checks only running ones.
  await eventually("the doctor reports the port", async () => {
    await click("Check again");
    return (await finding.locator(".remedy").count()) > 0;
  });
  await docker("service", "update", "--quiet", "--publish-rm", "80", "db");
  await click("Check again");
  await finding.waitFor({ state: "detached" });
  await page.getByRole("heading", { name: "All 3 services are healthy." }).waitFor();
  assert.deepEqual(await page.locator(".bad, .is-bad, .failed").allInnerTexts(), []);
  await checkOnPhone();
});

test("volumes and images are listed across nodes, and only unused ones can be removed", async () => {
  await docker("volume", "create", "scratch");
  await lab.ok("worker-1", "volume", "create", "far");
  await open("/volumes");
  await row(/^data worker-1 db/).waitFor();
  assert.equal(await row(/^data/).getByRole("button").count(), 0);
  await click("Measure sizes");
  await row(/^far worker-1 unused 0 B/).waitFor();
  await checkOnPhone();
  await click("Remove far");
  await dialog.getByText("docker volume rm far").waitFor();
  await submit("Close");
  await click("Remove scratch");
  assert.ok(await dialog.getByRole("button", { name: "Remove" }).isDisabled());
  await fill({ "Type scratch to confirm": "scratch" });
  await submit("Remove");
  assert.equal(await docker("volume", "ls", "--quiet"), "");

  await open("/images");
  await row(/skein\/box.* manager worker-1 db/).waitFor();
  await checkOnPhone();
  await row(/skein\/hello/)
    .getByRole("button")
    .click();
  await submit("Remove");
  await row(/^skein\/hello\S* \w+ worker-1 no container; needed to run or roll back api\W+web/).waitFor();
});

test("node labels are edited with a plan, and the join command is the CLI's", async () => {
  await docker("node", "update", "--label-add", "old=1", "worker-1");
  await open("/nodes/worker-1");
  await page.getByText("old=1").waitFor();
  await click("Labels …");
  await fill({ Labels: "disk.type=ssd" });
  await click("Preview changes");
  await dialog.getByRole("row", { name: "Labels old 1 not set" }).waitFor();
  await submit("Apply");
  assert.deepEqual((await inspect("node", "worker-1")).Spec.Labels, { "disk.type": "ssd" });

  const expected = async () => /docker swarm join .*/.exec(await docker("swarm", "join-token", "worker"))?.[0] ?? "?";
  const first = await expected();
  await open("/nodes");
  await click("Add a node …");
  await click("Show the command for a worker");
  await dialog.getByText(first, { exact: true }).waitFor();
  await click("Replace the token …");
  await click("Replace");
  await eventually("the token is replaced", async () => (await expected()) !== first);
  await dialog.getByText(await expected(), { exact: true }).waitFor();
});

test("a service's page says where its image comes from, what it waits for, and which config a rollback restores", async () => {
  const path = (name: string) => join(lab.host("manager").stateDir, name);
  const app = {
    image: "only-here:1",
    command: ["sleep", "1000"],
    configs: ["site"],
    deploy: { labels: { "skein.after": "gate" } },
  };
  const gate = {
    image: "skein/box",
    configs: ["site"],
    deploy: { placement: { constraints: ["node.hostname==none"] } },
  };
  writeFileSync(
    path("stack.yml"),
    JSON.stringify({ version: "3.8", services: { app, gate }, configs: { site: { file: "site" } } }),
  );
  await docker("tag", "skein/box", "only-here:1");
  for (const content of ["one", "two"]) {
    writeFileSync(path("site"), content);
    await docker("stack", "deploy", "--resolve-image", "never", "--compose-file", path("stack.yml"), "s");
  }
  await open("/services/s_app");
  await page.getByText(/^no registry: nodes fetch \w{12} \(linux.* from manager$/).waitFor();
  await page.getByText("Its first start and its updates wait for gate").waitFor();
  await page
    .locator(".warn", { hasText: /waiting for .*gate/ })
    .first()
    .waitFor();
  // A spec that was held back is no rollback target, so the rollback is that of a service that does not wait.
  await open("/services/s_gate");
  await click("Roll back …");
  await dialog.getByRole("row", { name: /s_site \(\w+\) s_site\.v1 \(\w+\), an earlier version/ }).waitFor();
  await open("/configs");
  await row(/^s_site\.v1 .*earlier version of s_site/).waitFor();
  await docker("stack", "rm", "s");
});

test("a viewer sees the pages without actions, values or a container's output", async () => {
  const crash = ["--restart-condition", "none", "--env", "WORD=private", "skein/box", "sh", "-c", "echo $WORD; exit 1"];
  await docker("service", "create", "--detach", "--name", "crash", ...crash);
  await open("/services/crash");
  await page.locator("samp", { hasText: "private" }).first().waitFor();
  await using team = await teamFor(lab.host("manager").socket);
  await page.goto(team.origin);
  await page.getByLabel("Name").fill("vera");
  await page.getByLabel("Password").fill(PASSWORD);
  const start = received.length;
  await page.keyboard.press("Enter");
  await page.getByText("viewer", { exact: false }).first().waitFor();
  for (const [path, text] of Object.entries({
    "/secrets": "pw",
    "/configs": "site",
    "/volumes": "far",
    "/images": "skein/hello",
    "/nodes": "worker-1",
    "/networks/back": "VXLAN ID",
    "/services/crash": "WORD=…",
    "/events": "non-zero exit",
  })) {
    await page.goto(team.origin + path);
    await page.getByText(text).first().waitFor();
    assert.equal(await page.getByRole("button", { name: /Create|Remove|View|Add a node|Edit/ }).count(), 0, path);
  }
  assert.deepEqual(
    received
      .slice(start)
      .filter((text) => text.startsWith("{") || text.startsWith("["))
      .filter((text) => text.includes("private")),
    [],
  );
  await docker("service", "rm", "crash");
  // The page would keep trying to reach the team console, which closes now.
  await page.goto("about:blank");
});

test("the map names 60 services without scrolling sideways; their stack is removed after its name is typed", async () => {
  const target = { kind: "unix", path: lab.host("manager").socket } as const;
  const Labels = { "com.docker.stack.namespace": "many" };
  const create = (kind: string, body: object) =>
    call(target, { method: "POST", path: `/${kind}/create`, body: { Labels, ...body } });
  await create("networks", { Name: "many_net", Driver: "overlay" });
  await create("secrets", { Name: "many_pw", Data: "eA==" });
  for (let n = 0; n < 60; n++) {
    const TaskTemplate = {
      ContainerSpec: { Image: "skein/box", Args: ["sleep", "1000"] },
      Networks: [{ Target: "many_net" }],
    };
    await create("services", {
      Name: `many_service-${n}`,
      Mode: { Replicated: { Replicas: n === 0 ? 1 : 0 } },
      TaskTemplate,
    });
  }
  await open("/networks");
  const members = row(/^many_net/).getByRole("button");
  await members.nth(59).waitFor();
  const clipped = `[...document.querySelectorAll(".map .scroll, .members button")].filter((one) => one.scrollWidth > one.clientWidth).length`;
  assert.equal(await page.evaluate(clipped), 0);
  await checkOnPhone();
  await page.getByRole("link", { name: "many_net" }).click();
  await row(/^many_service-0 1 of 1 10\./).waitFor();
  await row(/in sync/).waitFor();
  await checkOnPhone();

  await page.getByRole("link", { name: "many", exact: true }).click();
  await click("Remove …");
  await dialog.getByText("many_pw").waitFor();
  assert.ok(await dialog.getByRole("button", { name: "Remove" }).isDisabled());
  await fill({ "Type many to confirm": "many" });
  await submit("Remove");
  for (const kind of ["service", "secret", "network"]) assert.doesNotMatch(await docker(kind, "ls"), /many/, kind);
  assert.match(await docker("service", "ls"), / db /);
});

test("a service from the form keeps its task when the CLI scales it, and a risky subnet gets a warning", async () => {
  await open("/services");
  await click("Create a service …");
  await fill({ Name: "plain", Image: "skein/box", Arguments: "sleep\n1000" });
  await submit("Create");
  await page.getByText("1 of 1").waitFor();
  const task = await docker("service", "ps", "--quiet", "plain");
  await docker("service", "update", "--detach", "--label-add", "a=b", "plain");
  await docker("service", "scale", "plain=2");
  assert.match(await docker("service", "ps", "--quiet", "--filter=desired-state=running", "plain"), new RegExp(task));

  await open("/networks");
  await click("Create a network …");
  await fill({ Name: "lan", Subnet: "10.163.0.0/24" });
  await submit("Create");
  await page.getByText(/the subnet 10\.163\.0\.0\/24 contains the address of/).waitFor();
  await checkOnPhone();
  await page.goto("about:blank");
  await docker("network", "rm", "lan");
  await docker("service", "rm", "plain");
});

test("what skein deploy has made is in the events, and is not unused", async () => {
  const app = { image: "skein/box", command: ["sleep", "1000"], volumes: ["./files:/files"], restart: "always" };
  await using project = await LabProject.create(lab, "proj", { "compose.yaml": { services: { app } }, "files/a": "" });
  await project.deploy("--yes");
  await open("/events?q=proj");
  await page
    .getByRole("listitem")
    .filter({ hasText: /stack proj deployed by \S+@.*proj_app/ })
    .waitFor();
  await open("/configs");
  await row(/^project-directory_proj\S+ skein deploy/).waitFor();

  const slotted = ["--name=t0", "--mount=src=t0-{{.Task.Slot}},dst=/data", "--constraint=node.role==manager"];
  await docker("service", "create", "--quiet", "--replicas=2", ...slotted, "skein/box", "sleep", "1000");
  await docker("service", "scale", "t0=0");
  await eventually("its containers are gone", async () => (await docker("ps", "-aq", "--filter=name=t0.")) === "");
  await open("/volumes?q=t0");
  for (const slot of [1, 2])
    await row(new RegExp(`^t0-${slot} manager no container; needed to run or roll back t0`)).waitFor();
  await docker("stack", "rm", "proj");
});

test("after a host has joined again, its former node is named by its ID, and its drain says what has moved", async () => {
  await docker(
    "service",
    "create",
    "--quiet",
    "--name=free",
    "--constraint=node.role==worker",
    "skein/box",
    "sleep",
    "1000",
  );
  await docker("service", "update", "--detach", "--constraint-rm=node.role==worker", "free");
  const former = (await inspect("node", "worker-1")).ID;
  cable(lab, "worker-1", false);
  await lab.ok("worker-1", "swarm", "leave");
  cable(lab, "worker-1", true);
  const token = await docker("swarm", "join-token", "--quiet", "worker");
  await lab.ok("worker-1", "swarm", "join", "--token", token, (await inspect("node", "manager")).ManagerStatus.Addr);
  await open("/");
  await page.locator(".marks li", { hasText: "worker-1 node is down" }).locator("code", { hasText: former }).waitFor();
  await open("/nodes");
  await row(/^worker-1 .* down/)
    .getByRole("link")
    .click();
  await click("Drain …");
  await dialog.getByText(`docker node update --availability drain ${former}`).waitFor();
  await dialog.getByRole("button", { name: /^Apply/ }).click();
  await page.getByText(/^Not confirmed: .*tasks? moved/).waitFor();
  await row(/^free\.1 moved/).waitFor();
  assert.equal((await inspect("node", former)).Spec.Availability, "drain");
});

test("the secret's value was never sent to the page", () => {
  assert.ok(received.length > 50);
  const forms = [SECRET, Buffer.from(SECRET).toString("base64")];
  assert.deepEqual(
    received.filter((text) => forms.some((form) => text.includes(form))),
    [],
  );
});
