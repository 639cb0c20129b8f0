/** Browser tests of nodes: the placement grid, its keyboard and screen reader support, draining and promotion. */
import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import type { Console } from "../../src/console-server/single-user.ts";
import { runCommand } from "../../src/lab/process.ts";
import { accessibilityViolations, Browser, consoleFor, tabTo } from "../support/browser.ts";
import { cable } from "../support/faults.ts";
import { soonStable, TestLab } from "../support/lab.ts";
import { eventually } from "../support/wait.ts";

let lab: TestLab;
let server: Console;
let browser: Browser;
let page: Page;

before(async () => {
  lab = await TestLab.up("connodes", "10.122.0.0/24", { hosts: 3 });
  await lab.swarm();
  const make = (...words: string[]) => lab.ok("manager", "service", "create", "--quiet", "--name", ...words);
  await make("pets", "--replicas", "6", "skein/hello");
  await make("shop", "--replicas", "3", "skein/hello");
  server = await consoleFor(lab.host("manager").socket, true);
  browser = await Browser.launch();
  page = await browser.context.newPage();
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

/** Leaves the service's page first, because a request that it sends during the removal gets a 404. */
async function removeShownService(name: string): Promise<void> {
  await page.goto("about:blank");
  await lab.ok("manager", "service", "rm", name);
}

/** Counts the dots of one CSS colour on the canvas. */
const dots = (colour: string) =>
  page.evaluate<number>(`(() => {
    const canvas = document.querySelector(".picture canvas");
    const pen = canvas.getContext("2d");
    const probe = new OffscreenCanvas(1, 1).getContext("2d");
    probe.fillStyle = getComputedStyle(canvas).getPropertyValue(${JSON.stringify(colour)}).trim();
    probe.fillRect(0, 0, 1, 1);
    const wanted = probe.getImageData(0, 0, 1, 1).data;
    const { width, height } = canvas;
    const { data } = pen.getImageData(0, 0, width, height);
    const isWanted = (x, y) => [0, 1, 2].every((part) => data[4 * (y * width + x) + part] === wanted[part]);
    // Flood fill: each connected group of such pixels is one dot.
    let found = 0;
    const seen = new Set();
    for (let y = 0; y < height; y++) for (let x = 0; x < width; x++) {
      if (!isWanted(x, y) || seen.has(y * width + x)) continue;
      found++;
      const next = [[x, y]];
      while (next.length > 0) {
        const [left, top] = next.pop();
        const key = top * width + left;
        if (left < 0 || top < 0 || left >= width || top >= height || seen.has(key) || !isWanted(left, top)) continue;
        seen.add(key);
        next.push([left + 1, top], [left - 1, top], [left, top + 1], [left, top - 1]);
      }
    }
    return found;
  })()`);

test("the grid has a dot per task: healthy is green, failing is red, the selected service is highlighted", async () => {
  await open("/networks");
  await page.getByRole("link", { name: "On nodes" }).click();
  await page.getByText("All nodes are healthy and all tasks are running.").waitFor();
  await eventually("nine tasks are green", async () => (await dots("--well")) === 9);
  assert.deepEqual([await dots("--link"), await dots("--bad"), await dots("--warn-fill")], [0, 0, 0]);

  await page.getByLabel("Highlight a service").selectOption("pets");
  await page.getByText(/runs 6 tasks on 3 of 3 nodes/).waitFor();
  await eventually("six are highlighted", async () => (await dots("--link")) === 6);
  assert.match(page.url(), /service=pets/, "the selection is in the URL");

  const failing = ["--detach", "--restart-delay", "5s", "--constraint", "node.hostname==worker-2", "skein/box"];
  await lab.ok("manager", "service", "create", "--quiet", "--name", "broken", ...failing, "sh", "-c", "exit 3");
  await eventually("the failing task is red", async () => (await dots("--bad")) === 1);
  const problem = page.getByRole("listitem").filter({ hasText: "worker-2 1 task is not running" });
  await problem.getByText(/broken: .*non-zero exit \(3\)/).waitFor();
  await lab.ok("manager", "service", "rm", "broken");
  await page.getByText("All nodes are healthy and all tasks are running.").waitFor();
  await lab.ok(
    ...["manager", "service", "create", "--quiet", "--detach", "--name", "huge"],
    ...["--reserve-memory", "9000g", "skein/hello"],
  );
  const nowhere = page.getByRole("listitem").filter({ hasText: "unscheduled" });
  await nowhere.getByText(/huge: .*insufficient resources/).waitFor();
  await lab.ok("manager", "service", "rm", "huge");
});

test("the grid is an accessible listbox of nodes and their tasks", async () => {
  await open("/networks?on=nodes");
  const list = page.getByRole("listbox", { name: "Tasks on their nodes" });
  await tabTo(page, list);
  const description = async () => {
    const id = await list.getAttribute("aria-activedescendant");
    return (await page.locator(`[id="${id}"]`).innerText()).trim();
  };
  await eventually("the first node is described", async () =>
    /^manager: ready, 3 tasks; 2 pets and shop$/.test(await description()),
  );
  for (const [key, name] of [
    ["ArrowRight", "worker-1"],
    ["End", "worker-2"],
    ["ArrowRight", "worker-2"],
    ["Home", "manager"],
    ["ArrowRight", "worker-1"],
  ] as const) {
    await page.keyboard.press(key);
    assert.match(await description(), new RegExp(`^${name}: `), key);
  }
  for (const dark of [false, true]) {
    for (const width of [1280, 360]) {
      await page.emulateMedia({ colorScheme: dark ? "dark" : "light" });
      await page.setViewportSize({ width, height: 800 });
      assert.deepEqual(await accessibilityViolations(page), [], `dark: ${dark}, ${width} px`);
    }
  }
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize({ width: 1280, height: 800 });
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "worker-1" }).waitFor();
});

/** Returns the tasks that run on a node, according to the managers. */
async function running(node: string): Promise<string[]> {
  const format = ["--format", "{{.Name}} {{.CurrentState}}", "--filter", "desired-state=running"];
  const text = await lab.ok("manager", "node", "ps", node, ...format);
  return text
    .split("\n")
    .filter((line) => / Running /.test(line))
    .map((line) => line.split(" ")[0] ?? "")
    .sort();
}

const spec = async (node: string) => JSON.parse(await lab.ok("manager", "node", "inspect", node))[0].Spec;

async function apply(dialog: Locator): Promise<void> {
  await dialog.getByRole("button", { name: "Apply" }).click();
  await dialog.waitFor({ state: "detached" });
}

test("the plan of a drain predicts which tasks move, and the node's page follows them", async () => {
  const before = await running("worker-1");
  assert.equal(before.length, 3);
  await open("/nodes/worker-1");
  await page.getByRole("button", { name: "Drain …" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("3 tasks move.").waitFor();
  const planned = (await dialog.locator(".steps li").allInnerTexts()).map((line) => {
    const [, task = "", to = ""] = /^(\S+) moves from worker-1 to (\S+)$/.exec(line.trim()) ?? assert.fail(line);
    return { task, to };
  });
  assert.deepEqual(planned.map(({ task }) => task).sort(), before);
  assert.equal((await spec("worker-1")).Availability, "active", "nothing is done yet");
  await apply(dialog);

  await page.getByRole("button", { name: "Activate …" }).waitFor();
  await page.getByText("Finished: 3 tasks moved.").waitFor();
  await page.getByText("No tasks are assigned to this node.").waitFor();
  assert.equal((await spec("worker-1")).Availability, "drain");
  // Services move concurrently, so which of two equal nodes gets a task may differ from the plan.
  const elsewhere = [...(await running("manager")), ...(await running("worker-2"))];
  for (const { task, to } of planned) assert.ok(elsewhere.includes(task) && to !== "worker-1", task);
  assert.deepEqual(await running("worker-1"), []);
  await page.getByRole("button", { name: "Activate …" }).click();
  await dialog.getByText(/^No task changes/).waitFor();
  await apply(dialog);
  assert.equal((await spec("worker-1")).Availability, "active");
});

test("a rebalance is previewed, and moves tasks back to the emptied node", async () => {
  await open("/nodes");
  await page.getByRole("button", { name: "Rebalance …" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("3 tasks move.").waitFor();
  assert.deepEqual(await running("worker-1"), [], "nothing is done yet");
  await dialog.getByRole("button", { name: "Rebalance" }).click();
  assert.doesNotMatch(await page.locator(".moves").innerText(), /no task had to move/);
  await page.getByText("Finished: 3 tasks moved.").waitFor();
  assert.equal((await running("worker-1")).length, 3);
});

test("a slot's move is previewed, refused with its remedy, cancelled, and made with its data", async () => {
  const script = "test -e /data/rows || hostname >/data/rows; exec sleep 1d";
  const options = "--label skein.placement.stay=true --mount src=rows,dst=/data --constraint node.hostname==worker-1";
  await lab.ok(
    ...["manager", "service", "create", "--quiet", "--name", "db", "--stop-signal", "KILL", ...options.split(" ")],
    ...["skein/box", "sh", "-c", script],
  );
  const rowsOn = (host: string) => lab.ok(host, "run", "--rm", "-v", "rows:/data", "skein/box", "cat", "/data/rows");
  const written = await rowsOn("worker-1");
  await open("/services/db");
  const dialog = page.getByRole("dialog");
  const openDialog = async () => {
    await page.getByRole("button", { name: "Move slot 1 …" }).click();
    await dialog.getByLabel("To node").selectOption({ label: "worker-2" });
  };
  await openDialog();
  await dialog.getByText(/docker service update.*--constraint-rm/).waitFor();
  assert.ok(await dialog.getByRole("button", { name: "Move" }).isDisabled());
  await dialog.getByRole("button", { name: "Cancel" }).click();

  // From here on the task ignores its stop signal, so that a move waits until the test kills it.
  const change = "--constraint-rm node.hostname==worker-1 --stop-signal TERM --stop-grace-period 1h";
  await lab.ok("manager", "service", "update", "--quiet", ...change.split(" "), "db");
  const kill = async (host: string) => lab.ok(host, "kill", await lab.ok(host, "ps", "-q", "--filter", "name=db.1"));
  await openDialog();
  await dialog.getByText(/^From worker-1 to worker-2, which has .* free/).waitFor();
  await dialog.getByText("Down during the last pass: db.1.").waitFor();
  assert.deepEqual(await accessibilityViolations(page), []);
  browser.expectFailures(/POST \S+\/move 400/);
  await dialog.getByLabel("Longest downtime").fill("soon");
  await dialog.getByRole("button", { name: "Move" }).click();
  await dialog.getByText(/invalid maximum downtime 'soon'/).waitFor();
  await dialog.getByLabel("Longest downtime").fill("");
  await dialog.getByRole("button", { name: "Move" }).click();
  await page.getByText(/^Stopping the task from worker-1 to worker-2.*Expected downtime: /).waitFor();
  await page.getByRole("button", { name: "Cancel the move" }).click();
  await page.getByText("Aborting").waitFor();
  await kill("worker-1");
  await page.getByText(/The data remains on worker-1/).waitFor();

  await openDialog();
  await dialog.getByRole("button", { name: "Move" }).click();
  await page.getByText("Stopping the task").waitFor();
  await kill("worker-1");
  await page.getByText(/worker-1 keeps the old copy until you delete it\. It was down for/).waitFor();
  await page.locator("section.moves").getByRole("link", { name: "worker-2", exact: true }).waitFor();
  assert.equal(await rowsOn("worker-2"), written);
  await removeShownService("db");
  await kill("worker-2");
});

const click = (name: string | RegExp) => page.getByRole("button", { name }).last().click();
const row = (name: RegExp) => page.getByRole("row", { name });

async function skein(...args: string[]): Promise<string> {
  const { stdout, stderr } = await runCommand(["bin/skein", "-H", `unix://${lab.host("manager").socket}`, ...args]);
  return stdout + stderr;
}

async function moveTo(label: string): Promise<void> {
  const dialog = page.getByRole("dialog", { name: /^Move/ });
  await dialog.getByLabel("To node").selectOption({ label });
  await dialog.getByRole("button", { name: "Move" }).click();
  await dialog.waitFor({ state: "detached" });
}

test("a drain's preview warns of data that stays behind, and moves it once it is pinned", async () => {
  await lab.ok("manager", "service", "rm", "pets", "shop");
  const options =
    "--stop-signal KILL --restart-delay 0s --mount src=books,dst=/data --constraint node.hostname==worker-1 " +
    "--label skein.placement.stay=false";
  await lab.ok(
    "manager",
    "service",
    "create",
    "--detach",
    "--name",
    "ledger",
    ...options.split(" "),
    "skein/box",
    "sh",
    "-c",
    "echo start >>/data/log; exec sleep 1d",
  );
  await open("/services?q=stateful:yes");
  await row(/^ledger 1 of 1.* stateful/).waitFor();
  await lab.ok("manager", "service", "update", "--detach", "--constraint-rm", "node.hostname==worker-1", "ledger");
  await open("/nodes/worker-1");
  await click("Drain …");
  await page.getByText("1 task moves. One starts without its local data.").waitFor();
  await open("/services/ledger");
  await click("Pin …");
  await click(/^Pin$/);
  await row(/^ledger\.1 books worker-1 by command/).waitFor();
  await open("/nodes/worker-1");
  await click("Drain …");
  await click("Move ledger.1 …");
  await moveTo("worker-2");
  await page.getByText(/worker-1 keeps the old copy/).waitFor();
  await page.getByText("No task changes.").waitFor();
  assert.equal((await spec("worker-1")).Availability, "active", "the move's dialog does not apply the drain");
  const listed = /ledger\.1 +running +books +worker-2 +by command +\w{12} on worker-1 \(/;
  assert.match(await skein("service", "ls"), listed);
  assert.match(await skein("show", "service", "ledger"), listed);
  assert.match(await skein("service", "ls", "nosuch"), /service nosuch not found/);
});

test("a drain is not applied if it would do more than its preview has shown", async () => {
  await open("/nodes/worker-1");
  await click("Drain …");
  const dialog = page.getByRole("dialog");
  await dialog.getByText("No task changes.").waitFor();
  const create = (name: string, ...options: string[]) =>
    lab.ok("manager", "service", "create", "--detach", `--name=${name}`, onWorker, ...options, "skein/hello");
  const onWorker = "--constraint=node.hostname==worker-1";
  await create("late", "--mount=src=late,dst=/data");
  await create("scratch", "--mount=dst=/scratch");
  await eventually("both run", async () => (await running("worker-1")).length === 2);
  await lab.ok("manager", "service", "update", "--detach", "--constraint-rm=node.hostname==worker-1", "scratch");
  await click(/^Apply$/);
  await dialog.getByText(/has changed since the preview, so nothing was applied/).waitFor();
  assert.equal((await spec("worker-1")).Availability, "active");
  await dialog.getByText("1 task stops and stays down. 1 task moves. One starts without its local data.").waitFor();
  await dialog.getByText("the data at /scratch is in an anonymous volume").waitFor();
  await dialog.getByRole("button", { name: "Apply anyway" }).waitFor();
  await page.goto("about:blank");
  await lab.ok("manager", "service", "rm", "late", "scratch");
});

test("a pinned database stays down in a drain, as previewed, and Overview offers its move", async () => {
  await open("/services/ledger");
  await row(/^ledger\.1 books worker-2 by command 1 old copy on worker-1/).waitFor();
  await open("/nodes/worker-2");
  await click("Drain …");
  await page.getByText("1 task stops and stays down.", { exact: true }).waitFor();
  await page.getByText("skein node drain --move-volumes worker-2").waitFor();
  assert.deepEqual(await accessibilityViolations(page), []);
  await click("Apply anyway");
  await page.getByRole("button", { name: "Activate …" }).waitFor();
  await open("/");
  await page.getByText("skein service move ledger.1").waitFor();
  await page.getByRole("link", { name: "Move the data of ledger" }).click();
  await moveTo("manager");
  await page.getByText(/worker-2 keeps the old copy/).waitFor();
  await lab.ok("manager", "node", "update", "--availability", "active", "worker-2");

  await click("Edit …");
  await page.getByLabel("Constraints").fill("node.role==worker");
  await click("Preview changes");
  await page.getByText(/ledger\.1 keeps its present version: volume books is on manager/).waitFor();
});

test("the preview of an activation includes the pinned task that waits for the node", async () => {
  await lab.ok("manager", "node", "update", "--availability", "drain", "manager");
  // The successor is pending a moment before the old task stops.
  await eventually("ledger is down, and waits", async () => {
    const states = await lab.ok("manager", "service", "ps", "--format", "{{.CurrentState}}", "ledger");
    return /Pending/.test(states) && !/Running/.test(states);
  });
  await open("/volumes?q=books+driver:local");
  await row(/^ledger\.1 .*manager \(drained\)/).waitFor();
  assert.deepEqual(await accessibilityViolations(page), []);
  await open("/nodes/manager");
  await click("Activate …");
  await page.getByRole("dialog").getByText("Planning the change").waitFor({ state: "detached" });
  assert.match(await page.getByRole("dialog").innerText(), /ledger\.1 starts on manager/);
  await apply(page.getByRole("dialog"));
  await row(/^ledger\.1 running/).waitFor();
});

test("the Volumes page marks the current copy and tombstones, and deletes and restores old copies", async () => {
  await open("/volumes?q=books");
  await row(/^books manager ledger current data of ledger\.1/).waitFor();
  await row(/^books worker-1 tombstone: the data has moved to/).waitFor();
  const copyOn = (node: string) =>
    page.getByRole("region", { name: "Old copies" }).getByRole("row", { name: `books ${node} ledger.1` });
  await copyOn("worker-2").waitFor();
  await click("Measure sizes");
  await page.getByText(/^Sizes were measured at/).waitFor();
  for (const width of [360, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    assert.deepEqual(await accessibilityViolations(page), [], `${width} px`);
  }
  for (const [verb, node] of [
    ["Delete", "worker-2"],
    ["Restore", "worker-1"],
  ] as const) {
    await copyOn(node).getByRole("button", { name: verb }).click();
    await page.getByLabel("Type books to confirm").fill("books");
    await page.getByRole("dialog").getByRole("button", { name: verb }).click();
    await copyOn(node).waitFor({ state: "detached" });
  }
  await page.getByText("The old copy of books on worker-1 is now current.").waitFor();
  await row(/^books worker-1 ledger current data of ledger\.1 [1-9]/).waitFor();
  await copyOn("manager").waitFor();
  await row(/^books manager tombstone/)
    .getByRole("button", { name: "Remove" })
    .click();
  await page.getByLabel("Type books to confirm").fill("books");
  await page.getByRole("dialog").getByRole("button", { name: "Remove" }).click();
  await row(/^books manager tombstone/).waitFor({ state: "detached" });
  await copyOn("manager").waitFor();
  const log = await lab.ok("worker-1", "run", "--rm", "-v", "books:/data", "skein/box", "cat", "/data/log");
  assert.equal(log, "start\nstart", "the starts on the other two nodes are not in this copy");

  await open("/services/ledger");
  await click("Unpin …");
  await click(/^Unpin$/);
  await row(/^ledger\.1 books worker-1 not pinned/).waitFor();
  assert.equal(await page.getByText("from worker-2 to manager").count(), 0, "the restore has undone that move");
  await open("/events?q=ledger");
  for (const text of ["pinned to its volumes", "volumes restored", "no longer pinned to its volumes"])
    await page.getByText(text, { exact: true }).first().waitFor();
});

test("a task that keeps running because the new image is missing is previewed and shown so", async () => {
  await open("/services/ledger");
  await click("Edit …");
  await page.getByLabel("Image", { exact: true }).fill("127.0.0.1:1/missing:1");
  await click("Preview changes");
  await page.getByText("Each task keeps running until the node of its replacement has the new image.").waitFor();
  await apply(page.getByRole("dialog"));
  await page
    .getByRole("row")
    .filter({ hasText: /running.*previous version.*1 recent failure/ })
    .waitFor();
  await removeShownService("ledger");
});

test("the plan of a promotion shows the fault tolerance, and applying it creates a manager", async () => {
  await open("/nodes/worker-2");
  await page.getByRole("button", { name: "Promote …" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("2 managers instead of 1: none may fail").waitFor();
  assert.equal((await spec("worker-2")).Role, "worker", "nothing is done yet");
  // A promoted node replaces its session, and cannot be asked meanwhile.
  browser.expectFailures(/^GET \/api\/nodes\/\w+\/status 503$/);
  await apply(dialog);
  await page.getByRole("button", { name: "Demote …" }).waitFor();
  await eventually("worker-2 manages", async () => {
    const [node] = JSON.parse(await lab.ok("manager", "node", "inspect", "worker-2"));
    return node.Spec.Role === "manager" && node.ManagerStatus?.Reachability === "reachable";
  });
  // The node serves the manager API.
  await eventually("it knows the nodes", async () => (await lab.try("worker-2", "node", "ls", "-q")).code === 0);
  await page.getByText(/Linux \S+, \d+ of \d+ containers? running/).waitFor();

  await open("/nodes/worker-1");
  await page.getByRole("button", { name: "Promote …" }).click();
  await dialog.getByText("3 managers instead of 2: 1 may fail").waitFor();
  await dialog.getByRole("button", { name: "Cancel" }).click();
  assert.equal((await spec("worker-1")).Role, "worker");
});

test("a lost node leads Overview, and its page, its removal and the logs name what is missing", async () => {
  const onManager = "--constraint=node.hostname==manager";
  await lab.ok("manager", "service", "create", "--quiet", "--name=unaffected", onManager, ...soonStable, "skein/hello");
  const options = "--label skein.placement.stay=true --mount src=gold,dst=/data --constraint node.hostname==worker-1";
  await lab.ok(
    "manager",
    "service",
    "create",
    "--quiet",
    "--name",
    "bank",
    ...soonStable,
    ...options.split(" "),
    "skein/hello",
  );
  await open("/");
  await page.getByText(/checks passed/).waitFor();
  cable(lab, "worker-1", false);
  await page
    .locator(".marks li.is-effect")
    .filter({ hasText: /^bank .*follows from worker-1/ })
    .waitFor();
  assert.match(await page.locator(".marks li").first().innerText(), /^worker-1 node is down/);
  assert.match(await page.locator("main").innerText(), /(\d+) of (\d+) services \w+ down.* of \2 healthy, \1 down/s);
  await open("/nodes/worker-1");
  await page.getByText("bank.1: gold").waitFor();
  assert.deepEqual(await accessibilityViolations(page), []);
  await click("Remove …");
  await page.getByRole("dialog").getByText("The data of bank.1 (gold) is pinned to this node.").waitFor();
  await open("/logs?service=bank");
  await page.getByText("node worker-1 is down, so its lines are missing").waitFor();
});
