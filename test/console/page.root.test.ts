/** Tests the console's page in a real browser against a real swarm. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { after, afterEach, before, test } from "node:test";
import type { Page } from "playwright-core";
import { DeployLock } from "../../src/base/stacks/deploy-lock.ts";
import { findRoute } from "../../src/console-server/routes.ts";
import { stackRoutes } from "../../src/console-server/stacks/routes.ts";
import type { Console } from "../../src/console-server/single-user.ts";
import { Browser, consoleFor, accessibilityViolations, tabTo } from "../support/browser.ts";
import { TestLab } from "../support/lab.ts";
import { isLong } from "../support/long-form.ts";
import { PASSWORD, teamFor } from "../support/team.ts";
import { Tunnel } from "../support/tunnel.ts";
import { consistently, eventually, hold } from "../support/wait.ts";
import { openNetNs } from "../../src/kernel/netns.ts";
import { filterIn } from "../support/trace.ts";

let lab: TestLab;
let changing: Console;
let readOnly: Console;
let browser: Browser;
let page: Page;

/** Container output that must never be interpreted as markup. */
const hostile = `<img src=x onerror="document.title='broken'"> &amp; "quotes"`;

before(async () => {
  lab = await TestLab.up("page", "10.107.0.0/24", { hosts: 3 });
  await lab.swarm();
  await lab.ok("manager", "network", "create", "--driver", "overlay", "pets-net");
  const pets = ["--name", "pets", "--network", "pets-net", "--publish", "5000:80", "--replicas", "2"];
  await lab.ok("manager", "service", "create", "--quiet", ...pets, "skein/hello");
  const talker = [
    "--name",
    "talker",
    "--constraint",
    "node.role==worker",
    "--network",
    "pets-net",
    "--env",
    `SAY=${hostile}`,
    "skein/box",
  ];
  await lab.ok(
    "manager",
    "service",
    "create",
    "--quiet",
    ...talker,
    "sh",
    "-c",
    'while :; do echo "$SAY"; sleep 1; done',
  );
  const broken = ["--name", "broken", "--restart-delay", "1s", "--restart-max-attempts", "5", "--detach", "skein/box"];
  await lab.ok("manager", "service", "create", "--quiet", ...broken, "sh", "-c", "exit 3");
  const { socket } = lab.host("manager");
  changing = await consoleFor(socket, true);
  readOnly = await consoleFor(socket, false);
  browser = await Browser.launch();
  page = await browser.context.newPage();
  await page.goto(changing.link());
  await page.getByRole("heading", { level: 1 }).waitFor();
});

afterEach(() => browser.checkRequests());

after(async () => {
  await browser?.[Symbol.asyncDispose]();
  await changing?.[Symbol.asyncDispose]();
  await readOnly?.[Symbol.asyncDispose]();
  await lab?.[Symbol.asyncDispose]();
});

const at = (console: Console, path: string) => `http://127.0.0.1:${console.port}${path}`;

test("the tutorial by mouse: the link to the app, ten tasks, all nodes", async () => {
  assert.equal(new URL(page.url()).hash, "", "the link's key is gone from the address");
  await page.getByRole("link", { name: "Services", exact: true }).click();
  const row = page.getByRole("row", { name: /pets/ });
  const [app] = await Promise.all([page.waitForEvent("popup"), row.getByRole("link", { name: /:5000/ }).click()]);
  await app.waitForLoadState();
  assert.match(await app.locator("body").innerText(), /Hello from/);

  await row.getByLabel("Replicas of pets").fill("10");
  await row.getByRole("button", { name: "Scale", exact: true }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("8 tasks start. 2 are unchanged.").waitFor();
  await dialog.getByRole("button", { name: "Apply" }).click();
  await row.getByText("10 of 10").waitFor();
  await row.getByRole("link", { name: "pets", exact: true }).click();
  for (const host of ["manager", "worker-1", "worker-2"]) {
    await page.getByRole("link", { name: host, exact: true }).first().waitFor();
  }
  const seen = new Set<string>();
  for (let n = 0; n < 30 && seen.size < 3; n++) {
    await app.reload();
    seen.add(await app.locator("body").innerText());
  }
  assert.ok(seen.size >= 3, "several containers respond");
  await app.close();
});

test("the same tutorial by keyboard only", async () => {
  await page.keyboard.press("Escape");
  await page.keyboard.press("g");
  await page.keyboard.press("s");
  await page.getByRole("heading", { name: "Services" }).waitFor();
  await page.keyboard.press("/");
  await page.keyboard.type("name:pets");
  await page.getByRole("row", { name: /talker/ }).waitFor({ state: "detached" });
  await page.keyboard.press("Escape");
  await page.keyboard.press("j");
  await tabTo(page, page.getByLabel("Replicas of pets"));
  await page.keyboard.press("Control+a");
  await page.keyboard.type("4");
  await page.keyboard.press("Enter");
  const dialog = page.getByRole("dialog");
  await dialog.getByText("6 tasks stop. 4 are unchanged.").waitFor();
  await page.keyboard.press("Enter");
  await dialog.waitFor({ state: "detached" });
  await page.getByText("4 of 4").waitFor();
  await tabTo(page, page.getByRole("link", { name: /:5000/ }));
  const [app] = await Promise.all([page.waitForEvent("popup"), page.keyboard.press("Enter")]);
  await app.getByText("Hello from").waitFor();
  await app.close();
  await page.keyboard.press("k");
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "pets" }).waitFor();
  await page
    .getByRole("link", { name: /^(?:manager|worker-\d)$/ })
    .first()
    .waitFor();
  await page.keyboard.press(":");
  await page.keyboard.type("wrk2");
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "worker-2" }).waitFor();
});

test("an edit changes one field, a rollback undoes it, and a failing service shows its error", async () => {
  await page.goto(at(changing, "/services/pets"));
  const before = JSON.parse(await lab.ok("manager", "service", "inspect", "pets"))[0].Spec;
  await page.getByRole("button", { name: "Edit …" }).click();
  await page.getByLabel("Environment").fill("COLOUR=red");
  await page.getByRole("button", { name: "Preview changes" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText(/4 tasks are replaced, one by one/).waitFor();
  await dialog.getByRole("button", { name: "Apply" }).click();
  await dialog.waitFor({ state: "detached" });
  const after = JSON.parse(await lab.ok("manager", "service", "inspect", "pets"))[0].Spec;
  assert.deepEqual(after.TaskTemplate.ContainerSpec.Env, ["COLOUR=red"]);
  delete after.TaskTemplate.ContainerSpec.Env;
  assert.deepEqual(after, before);
  await page.getByRole("button", { name: "Roll back …" }).click();
  await dialog
    .getByRole("status")
    .getByText(/replaced/)
    .waitFor();
  await dialog.getByRole("button", { name: "Apply" }).click();
  await dialog.waitFor({ state: "detached" });
  await page.goto(at(changing, "/"));
  await page.getByText("non-zero exit (3)").first().waitFor();
  await page.goto(at(changing, "/events"));
  const done = page.getByRole("listitem").filter({ hasText: "from skein console" });
  await done.getByText("TaskTemplate.ContainerSpec.Env").waitFor();
});

test("an edit warns of the data that it leaves, and a rollback stops if its target changes", async () => {
  const docker = (...args: string[]) => lab.ok("manager", "service", ...args);
  await docker("create", "--quiet", "--name", "books", "--mount=src=books,dst=/b", "--mount=dst=/a", "skein/hello");
  await docker("update", "--detach", "--label-add", "V=2", "books");
  await page.goto(at(changing, "/services/books"));
  const dialog = page.getByRole("dialog");
  await page.getByRole("button", { name: "Edit …" }).click();
  const mounts = page.getByLabel("Mounts");
  await mounts.fill((await mounts.inputValue()).replace("books:", "boks:"));
  await page.getByRole("button", { name: "Preview changes" }).click();
  await dialog.getByText(/had at \/b stays behind in volume books/).waitFor();
  await dialog.getByText(/the data at \/a is in an anonymous volume/).waitFor();
  await dialog.getByRole("button", { name: "Apply anyway" }).waitFor();

  await page.goto(at(changing, "/services/books"));
  await page.getByRole("button", { name: "Roll back …" }).click();
  await dialog.getByText("Returns to").waitFor();
  await dialog.getByRole("status").waitFor();
  await docker("update", "--detach", "--label-add", "V=3", "books");
  await dialog.getByText(/has changed since the preview/).waitFor();
  assert.ok(await dialog.getByRole("button", { name: /^Apply/ }).isDisabled());
  await page.goto(at(changing, "/services"));
  await docker("rm", "books");
});

test("the engine's warnings are in the previews of an edit and of its rollback", async () => {
  const wary = ["--replicas=0", "--name=wary", "--network=pets-net", "skein/hello"];
  await lab.ok("manager", "service", "create", "--detach", ...wary);
  await page.goto(at(changing, "/services/wary"));
  const dialog = page.getByRole("dialog");
  await page.getByRole("button", { name: "Restart …" }).click();
  await dialog.getByRole("button", { name: "Apply" }).click();
  await page.getByText("Last change").waitFor();
  // Once the restart has ended, a rollback would change nothing.
  await page.getByRole("button", { name: "Roll back …" }).waitFor({ state: "detached" });
  await page.getByRole("button", { name: "Edit …" }).click();
  await page.getByLabel("Labels").fill("skein.policy.from=nosuch");
  await page.getByRole("button", { name: "Preview changes" }).click();
  await dialog.getByText(/names \S*nosuch, which matches no service/).waitFor();
  await dialog.getByRole("button", { name: "Apply" }).click();
  await page.getByRole("button", { name: "Roll back …" }).click();
  await dialog.getByText(/policy of wary no longer restricts its inbound connections/).waitFor();
  await page.goto("about:blank");
  await lab.ok("manager", "service", "rm", "wary");
});

test("services with and without a volume are rolled back, and what their releases need is not unused", async () => {
  const target = { kind: "unix", path: lab.host("manager").socket } as const;
  const { route } = findRoute(stackRoutes(target), "POST", "/api/stacks/site/deploy");
  const user = { name: "ann", from: "here", role: "admin" } as const;
  for (const V of ["1", "2", "3"]) {
    const app = { image: "skein/hello", environment: { V }, volumes: ["data:/data"], configs: ["page"] };
    const deploy = { replicas: 0 };
    const services = { app: { ...app, deploy }, web: { image: "skein/box", environment: { V }, deploy } };
    const file = JSON.stringify({
      version: "3.9",
      services,
      volumes: { data: {} },
      configs: { page: { file: "page" } },
    });
    const common = { params: { name: "site" }, query: new URLSearchParams(), signal: new AbortController().signal };
    await route.handle({ ...common, body: { file, files: { page: btoa(V) } }, user, require() {} } as never);
  }
  const dialog = page.getByRole("dialog");
  const rollBack = (release: number) => page.getByRole("button", { name: `Roll back to ${release} …` });
  const variables = () =>
    lab.ok(
      "manager",
      "service",
      "inspect",
      "--format",
      "{{.Spec.TaskTemplate.ContainerSpec.Env}}",
      "site_app",
      "site_web",
    );
  const takeBack = dialog.getByRole("group", { name: "site_app" }).getByLabel("Take back");
  await page.goto(at(changing, "/configs?q=site"));
  await page.getByRole("row", { name: /^site_page\.v1 .* release 1 of site/ }).waitFor();

  await page.goto(at(changing, "/stacks/site"));
  await rollBack(1).click();
  assert.equal(await rollBack(3).count(), 0, "it would change nothing");
  const submit = dialog.getByRole("button", { name: "Roll back", exact: true });
  await dialog.getByText(/^site_app has data/).waitFor();
  assert.ok(await submit.isDisabled());
  await takeBack.check();
  await dialog.getByText("skein rollback site 1 site_app site_web").waitFor();
  assert.deepEqual(await accessibilityViolations(page), []);
  await submit.click();
  await page.getByText(/rollback to 1$/).waitFor();
  assert.equal(await variables(), "[V=1]\n[V=1]");

  await page.getByRole("button", { name: "Compose file …" }).click();
  const [saved] = await Promise.all([page.waitForEvent("download"), dialog.getByText("Download").click()]);
  assert.match(readFileSync(await saved.path(), "utf8"), /name: site_page\.v1/);
  await dialog.getByRole("button", { name: "Cancel" }).click();

  await lab.ok("manager", "service", "update", "--detach", "--env-add", "V=edited", "site_app");
  await rollBack(4).waitFor();
  await lab.ok("manager", "config", "rm", "site_page.v2");
  await rollBack(2).click();
  browser.expectFailures(/rollback-plan 400/);
  await takeBack.check();
  await dialog.getByText(/the content that config site_page had in release 2 was removed/).waitFor();
  await page.goto(at(changing, "/events?q=site"));
  await page.getByText(/to release 1: .*site_app/).waitFor();
  await page.goto(at(changing, "/stacks/site"));
  await page.getByRole("button", { name: "Remove …" }).click();
  await dialog.getByText(/^Its history of releases is deleted/).waitFor();
  await page.goto("about:blank");
  await lab.ok("manager", "stack", "rm", "site");
});

test("a trace between two tasks shows where the probe or its reply is lost", async () => {
  await page.goto(at(changing, "/networks?service=pets"));
  await page.getByRole("button", { name: "pets", exact: true }).waitFor();
  const choose = async (side: string, host: string) => {
    await page.getByLabel(side, { exact: true }).selectOption("pets");
    const tasks = page.getByLabel(`${side}: task`);
    const option = tasks.locator("option", { hasText: host }).first();
    await option.waitFor({ state: "attached" });
    await tasks.selectOption((await option.getAttribute("value")) ?? "");
  };
  await choose("From", "worker-1");
  await choose("To", "worker-2");
  await page.getByRole("button", { name: "Trace", exact: true }).click();
  await page.getByText("No faults found.").waitFor();
  assert.doesNotMatch(await page.getByRole("status").last().innerText(), /\b[a-z0-9]{25}\b/, "names, not IDs");
  await page.getByLabel("Port", { exact: true }).fill("abc");
  browser.expectFailures(/trace 400/);
  await page.getByRole("button", { name: "Trace", exact: true }).click();
  await page.getByText(/^invalid port abc: expected a number/).waitFor();
  await page.getByLabel("Port", { exact: true }).fill("1");
  await page.getByRole("button", { name: "Trace", exact: true }).click();
  await page.getByText(/The path is broken\. pets\.\d+ on worker-2 listens on port \d+, not on 1\/tcp/).waitFor();
  using host = openNetNs(lab.host("worker-2").netnsPath);
  using _ = filterIn(host, "output", "udp dport 4789 drop");
  await page.getByRole("button", { name: "Trace", exact: true }).click();
  await page.locator(".hops code", { hasText: "udp dport 4789 drop" }).first().waitFor();
  assert.doesNotMatch(await page.getByRole("status").last().innerText(), /`/);
});

test("a trace from a service that admits no callers judges the reply, and finds no fault", async () => {
  const policy = ["--label", "skein.policy.from=none", "--network", "pets-net", "--constraint", "node.role==manager"];
  await lab.ok("manager", "service", "create", "--detach", "--name", "caller", ...policy, "skein/hello");
  await page.goto(at(changing, "/networks?service=caller"));
  await page.getByLabel("To", { exact: true }).selectOption("pets");
  const tasks = page.getByLabel("To: task");
  await tasks.selectOption(await tasks.locator("option", { hasText: "worker-1" }).first().getAttribute("value"));
  for (const port of ["80", ""]) {
    await page.getByLabel("Port", { exact: true }).fill(port);
    await page.getByRole("button", { name: /^Trace/ }).click();
    await page.getByText(port ? /on port 80/ : /with a ping/).waitFor();
    const result = await page.getByRole("status").last().innerText();
    assert.match(result, /No faults found.*receives the reply/s);
    assert.doesNotMatch(result, /broken|refuses/);
  }
  await page.goto("about:blank");
  await lab.ok("manager", "service", "rm", "caller");
});

test("a misspelled key is refused, a change by the CLI names its field, and a search ignores colours", async () => {
  const script = String.raw`printf 'disk \033[31mfull\033[0m\n'; exec sleep 1000`;
  await lab.ok("manager", "service", "create", "--detach", "--name", "tint", "skein/box", "sh", "-c", script);
  await page.goto(at(changing, "/logs?search=disk+full"));
  await page.getByRole("log").getByText("disk full").waitFor();
  await page.goto(at(changing, "/services/tint"));
  await page.getByRole("button", { name: "Edit …" }).click();
  await page.getByRole("button", { name: "Edit as JSON" }).click();
  const json = page.getByLabel("Specification");
  await json.fill((await json.inputValue()).replace('"Args"', '"Arsg"'));
  browser.expectFailures(/plan 400/);
  await page.getByRole("button", { name: "Preview changes" }).click();
  await page.getByText("unknown field TaskTemplate.ContainerSpec.Arsg").waitFor();
  await page.goto(at(changing, "/events?q=tint"));
  await lab.ok("manager", "service", "update", "--detach", "--env-add", "A=1", "tint");
  await page.getByText("changed env", { exact: true }).waitFor();
  await lab.ok("manager", "service", "rm", "tint");
});

test("the removal of a stack or a network first names what else uses it", async () => {
  const stack = "--label=com.docker.stack.namespace=shared";
  await lab.ok("manager", "network", "create", "--driver", "overlay", "--attachable", stack, "shared_net");
  const idle = ["service", "create", "--detach", "--replicas=0", "--network=shared_net"];
  await lab.ok("manager", ...idle, stack, "--name=shared_web", "skein/hello");
  await lab.ok("manager", ...idle, "--name=guest", "skein/hello");
  await lab.ok("worker-1", "run", "--detach", "--name=tool", "--network=shared_net", "skein/hello");
  for (const [path, users] of [
    ["/stacks/shared", "service guest, container tool on worker-1"],
    ["/networks/shared_net", "container tool on worker-1"],
  ] as const) {
    await page.goto(at(changing, path));
    await page.getByRole("button", { name: "Remove …" }).click();
    await page.getByText(new RegExp(`The network shared_net is used by .*${users}`)).waitFor();
    assert.ok(await page.getByRole("dialog").getByRole("button", { name: "Remove" }).isDisabled());
  }
  await page.goto("about:blank");
  await lab.ok("worker-1", "rm", "--force", "tool");
  await lab.ok("manager", "service", "rm", "guest", "shared_web");
});

test("a trace selects a service's only task, and does not take isolation for a mistake", async () => {
  await lab.ok("manager", "service", "create", "--detach", "--name", "vault", "skein/hello");
  await page.goto(at(changing, "/networks?service=talker"));
  await page.getByLabel("To", { exact: true }).selectOption("vault");
  await page.getByRole("button", { name: "Trace", exact: true }).click();
  assert.match(
    await page.locator("p", { hasText: "The path is broken." }).innerText(),
    /vault\.1 is on no network .*, but talker\.1 is on network pets-net; if they are meant to communicate, run/,
  );
  await lab.ok("manager", "service", "rm", "vault");
});

test("traffic between services is on the map, and is measured only while it is displayed", async () => {
  const calls = "while :; do curl --silent http://pets; sleep 0.2; done";
  const caller = ["--name", "caller", "--network", "pets-net", "skein/box", "sh", "-c", calls];
  await lab.ok("manager", "service", "create", "--quiet", ...caller);
  const counters = async () => {
    const list = "for ns in /run/docker/netns/*; do nsenter --net=$ns nft list tables; done";
    const found = await Promise.all(
      ["manager", "worker-1", "worker-2"].map((host) => lab.in(host, "sh", "-c", `${list} 2>/dev/null`)),
    );
    return (
      found
        .map(({ stdout }) => stdout)
        .join("")
        .match(/skein-traffic/g)?.length ?? 0
    );
  };
  // The map may still be on the screen.
  await page.goto(at(changing, "/nodes"));
  await eventually("nothing is counted yet", async () => (await counters()) === 0);
  await page.goto(at(changing, "/networks?service=pets"));
  const row = page.getByRole("row", { name: /called by caller on pets-net/ });
  await row.getByText(/[1-9][\d.]*\/s new/).waitFor();
  const rail = page.getByRole("row", { name: /^pets-net/ });
  await rail.getByTitle("New connections per second").getByText(/\/s$/).waitFor();
  // Each node starts counting independently, and a rollback may still be replacing tasks.
  await eventually("it is counted in the tasks of pets alone", async () => {
    const running = await lab.ok("manager", "service", "ps", "--quiet", "--filter", "desired-state=running", "pets");
    return (await counters()) === running.trim().split("\n").length;
  });
  await page.getByRole("link", { name: "Nodes", exact: true }).click();
  await eventually("nothing is counted any more", async () => (await counters()) === 0);
  await lab.ok("manager", "service", "rm", "caller");
});

test("logs of several services can be searched, and are never interpreted as markup", async () => {
  await page.goto(at(changing, "/logs?service=talker&service=pets"));
  await page.getByText(hostile).first().waitFor();
  await page.getByLabel("Search").fill("QUOTES");
  await page.keyboard.press("Enter");
  await page.locator("mark", { hasText: "quotes" }).first().waitFor();
  assert.notEqual(await page.title(), "broken");
  assert.equal(await page.locator("main img").count(), 0);
});

test("the logs of removed tasks are shown and searched, each line with its task", async () => {
  const docker = (line: string, ...more: string[]) => lab.ok("manager", ...line.split(" "), ...more);
  const expected: string[] = [];
  async function release(version: number): Promise<void> {
    await eventually("it has run", async () => (await docker("service logs past")).includes(`version ${version}`));
    const task = await docker("service ps --quiet --filter desired-state=running past");
    expected.push(`past.1.${task.slice(0, 12)}version ${version}`);
  }
  const create = "service create --detach --name past --constraint node.hostname==worker-1 --stop-signal KILL";
  await docker(`${create} --env V=1 skein/box sh -c`, "echo version $V; exec sleep 1d");
  await release(1);
  await docker("service update --detach --env-add V=2 past");
  await release(2);
  await docker("service scale --detach past=0");
  await eventually("no task is left", async () => (await docker("service ps --quiet past")) === "");
  await eventually("no container is left", async () => (await lab.ok("worker-1", "ps", "-aqf", "name=past")) === "");

  const shown = async () =>
    (await page.locator(".line").allTextContents()).map((text) => text.replace(/.*?(?=past)/, ""));
  await page.goto(at(changing, "/logs?service=past"));
  await page.getByText("2 lines", { exact: true }).waitFor();
  assert.deepEqual(await shown(), expected);
  await page.goto(at(changing, "/logs?search=version+1"));
  await page.getByText("1 line", { exact: true }).waitFor();
  assert.deepEqual(await shown(), expected.slice(0, 1));
  await docker("service rm past");
});

test("scrolling up in the logs stops following, even if a line arrives at that moment", async () => {
  const tab = await browser.context.newPage();
  await tab.setViewportSize({ width: 900, height: 320 });
  await tab.goto(at(changing, "/logs?service=talker"));
  /** Evaluates an expression in which `box` is the scrollable log element. */
  const evaluate = <T>(what: string) =>
    tab.evaluate<T>(`{ const box = document.querySelector("[role=log]"); ${what} }`);
  await tab.getByRole("log").waitFor();
  await eventually("the log overflows the window", () =>
    evaluate<boolean>("box.scrollHeight > box.clientHeight + 100"),
  );
  const back = tab.getByRole("button", { name: /to the end/ });
  for (let times = 0; times < 3; times++) {
    await evaluate(`new Promise((resolve) => {
      new MutationObserver((_, observer) => {
        observer.disconnect();
        requestAnimationFrame(() => {
          box.scrollTop = 20;
          resolve();
        });
      }).observe(box, { subtree: true, childList: true, characterData: true, attributes: true });
    })`);
    await tab.getByRole("button", { name: /^[1-9].* to the end/ }).waitFor();
    assert.equal(await evaluate("box.scrollTop"), 20);
    await back.click();
    await back.waitFor({ state: "detached" });
    const shown = await evaluate("box.textContent");
    await eventually("another line arrives", async () => (await evaluate("box.textContent")) !== shown);
    await eventually("it follows again", () => evaluate("box.scrollHeight - box.scrollTop - box.clientHeight < 2"));
  }
  await tab.close();
});

test("a terminal in a container of another node survives a reload, and closing it hangs up", async () => {
  await page.goto(at(changing, "/services/talker"));
  await page
    .getByRole("button", { name: /Terminal/ })
    .first()
    .click();
  const screen = page.frameLocator("iframe").locator(".xterm-rows");
  await screen.getByText(/[#$]/).first().waitFor();
  // A newly opened terminal has the focus.
  await page.frameLocator("iframe").locator("textarea:focus").waitFor();
  await page.keyboard.type("echo at-$((6*7)) > /tmp/seen; cat /tmp/seen\n");
  await screen.getByText("at-42").first().waitFor();
  await page.reload();
  await screen.getByText("at-42").first().waitFor();
  const focus = await page.evaluate<string>("document.activeElement.tagName");
  assert.notEqual(focus, "IFRAME", "the page's keys do not go to a shell after a reload");
  const sleeps = async () =>
    (await lab.ok("manager", "top", "talker.1"))
      .match(/(?<=sleep )777\d/g)
      ?.sort()
      .join();
  await page.locator("iframe").click();
  // The image has no nohup, which does the same.
  await page.keyboard.type("(trap '' HUP; exec sleep 7771) & sleep 7772 & sleep 7773\n");
  await eventually("all three run", async () => (await sleeps()) === "7771,7772,7773");
  await page.getByRole("button", { name: /^Close talker/ }).click();
  await eventually("only the one that ignores SIGHUP is left", async () => (await sleeps()) === "7771");
  assert.doesNotMatch(await lab.ok("manager", "top", "talker.1"), /\s(?:ba)?sh\s*$/m, "the shell has ended");
  await page.goto(at(changing, "/events"));
  await page.getByText("container talker.1 terminal by").first().waitFor();
});

test("the page retries lost session requests, including the one that redeems the key", async () => {
  await using own = await Browser.launch();
  const tab = await own.context.newPage();
  own.expectFailures(/ \/session net::ERR_FAILED/);
  let requests = 0;
  await tab.route("**/session", (route) => (requests++ === 0 ? route.abort() : route.continue()));
  await tab.goto(at(changing, "/"));
  await tab.getByRole("heading", { name: "Open the link that skein console printed." }).waitFor();
  assert.ok(requests > 1, "the first request was lost");
  requests = 0;
  await tab.unroute("**/session");
  await tab.route("**/session", async (route) => {
    requests++;
    // Drop the first request, then the response to the second.
    if (requests === 2) await route.fetch();
    await (requests < 3 ? route.abort() : route.continue());
  });
  await tab.goto(changing.link());
  await tab.getByText("Changes enabled").waitFor();
  assert.equal(requests, 3);
});

test("the page detects a dead connection by heartbeat and catches up after reconnecting", async () => {
  await using tunnel = await Tunnel.open();
  await using own = await Browser.launch({ proxy: tunnel.address });
  const tab = await own.context.newPage();
  await tab.goto(changing.link());
  await tab.getByRole("heading", { level: 1 }).waitFor();
  await tab.goto(at(changing, "/services"));
  const row = tab.getByRole("row", { name: /talker/ });
  await row.getByText("1 of 1").waitFor();
  // The connection dies shortly after it was opened.
  tunnel.hold();
  await tab.getByText("No connection: the connection timed out").waitFor();
  tunnel.letGo();
  await tab.getByText(/^No connection/).waitFor({ state: "detached" });
  // Stay idle for longer than the heartbeat timeout.
  await consistently(
    "an idle swarm is not a dead connection",
    async () => (await tab.getByText(/^No connection/).count()) === 0,
    8_000,
  );
  tunnel.hold();
  // Searching during the outage uses up the browser's six connections with requests that get no response.
  await tab.getByRole("link", { name: "Events", exact: true }).click();
  for (let n = 0; n < 7; n++) {
    await tab.getByLabel("Filter").fill(`word-${n}`);
    await hold("a user who types slowly", 400);
  }
  await tab.getByText("No connection: the connection timed out").waitFor();
  const before = tunnel.lost;
  await eventually("it keeps retrying", () => tunnel.lost - before >= 5);
  await tab.getByRole("link", { name: "Services", exact: true }).click();
  await lab.ok("manager", "service", "scale", "--detach", "talker=2");
  tunnel.letGo();
  await row.getByText("2 of 2").waitFor();
  await tab.getByText(/^No connection/).waitFor({ state: "detached" });
  await lab.ok("manager", "service", "scale", "--detach", "talker=1");
});

test("a Compose file is previewed before it is deployed; removing a published service requires its name", async () => {
  await page.goto(at(changing, "/stacks"));
  const dialog = page.getByRole("dialog");
  const service = (image: string, replicas: number) =>
    `services:\n  door:\n    image: ${image}\n    ports: ["5080:80"]\n    deploy: { replicas: ${replicas} }\n`;
  await page.getByRole("button", { name: "Deploy a Compose file …" }).click();
  await dialog.getByLabel("Stack name").fill("shop");
  await dialog.getByLabel("Compose file", { exact: true }).fill(service("skein/hello", 1));
  await dialog.getByRole("button", { name: "Preview changes" }).click();
  await dialog.getByText("New: network shop_default.").waitFor();
  await dialog.getByText(/image skein\/hello:latest needs no registry/).waitFor();
  assert.doesNotMatch(await dialog.innerText(), /could not be accessed/);
  assert.equal((await lab.ok("manager", "stack", "ls", "--format", "{{.Name}}")).trim(), "", "nothing is done yet");
  await dialog.getByRole("button", { name: "Apply" }).click();
  await page.getByRole("heading", { name: "shop" }).waitFor();
  await page.getByText("1 of 1").waitFor();

  await page.getByRole("button", { name: "Compose file …" }).click();
  const file = dialog.getByLabel("Compose file", { exact: true });
  assert.match(await file.inputValue(), /skein\/hello/, "exported from the running stack");
  await file.fill(service("skein/hello", 2));
  await dialog.getByRole("button", { name: "Preview changes" }).click();
  await dialog.getByText("1 task starts. One is unchanged.").waitFor();

  // A change after the preview is shown before it is undone.
  await lab.ok("manager", "service", "update", "--detach", "--env-add", "FIX=1", "shop_door");
  const variables = () =>
    lab.ok("manager", "service", "inspect", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Env}}", "shop_door");
  await dialog.getByRole("button", { name: "Apply" }).click();
  await dialog.getByText(/The stack has changed since the preview/).waitFor();
  assert.match(await variables(), /FIX=1/);
  await dialog.getByRole("button", { name: "Back to the file" }).click();
  await file.fill(`${service("skein/hello", 1)}  rival:\n    image: skein/hello\n    ports: ["5080:80"]\n`);
  browser.expectFailures(/POST \/api\/stacks\/shop\/compare 400/);
  await dialog.getByRole("button", { name: "Preview changes" }).click();
  await dialog.getByText(/port '5080' is already in use by service 'shop_door'/).waitFor();
  await file.fill(`${service("skein/hello", 1)}    environment: ["WORD=$UNSET", "PRICE=$$5"]\n`);
  await dialog.getByRole("button", { name: "Preview changes" }).click();
  await dialog.getByText("Not set, and therefore empty: UNSET.").waitFor();
  await dialog.getByRole("button", { name: "Apply anyway" }).click();

  const added = ["--detach", "--replicas=0", "--label=com.docker.stack.namespace=shop", "--name=shop_added"];
  await lab.ok("manager", "service", "create", ...added, "skein/hello");
  await page.getByRole("button", { name: "Roll back to 1 …" }).click();
  await dialog.getByText("shop_added cannot go back, because it is not part of release 1.").waitFor();
  await dialog.getByRole("group", { name: "shop_added" }).getByLabel("Leave as it is").check();
  await dialog.getByText("shop_added stays: it is excluded.").waitFor();
  await dialog.getByRole("heading", { name: "shop_door" }).waitFor();
  await dialog.getByRole("button", { name: "Roll back", exact: true }).click();
  await page.getByText(/rollback to 1 without shop_added$/).waitFor();
  await lab.ok("manager", "service", "rm", "shop_added");
  assert.doesNotMatch(await variables(), /WORD|FIX/);
  await page.getByText(/^Dashed lines: release 1 at .*, release 3 at/).waitFor();
  assert.equal(
    await page
      .getByRole("img", { name: /^CPU since/ })
      .locator(".release")
      .count(),
    3,
  );

  await page.getByRole("link", { name: /door/ }).first().click();
  await page.getByRole("button", { name: "Remove …" }).click();
  await dialog.getByText("Port 5080 will no longer be published.").waitFor();
  const remove = dialog.getByRole("button", { name: /^(?:Apply|Remove)/ });
  assert.ok(await remove.isDisabled(), "the name must be typed first");
  await dialog.getByRole("textbox").fill("shop_door");
  // The service's page may send a request before it learns of the removal.
  browser.expectFailures(/^GET \/api\/\S+ 404$/);
  await remove.click();
  await eventually("it is gone", async () => (await lab.try("manager", "service", "inspect", "shop_door")).code !== 0);
  await page.goto(at(changing, "/services"));
});

test("a deploy waits for another user's, and is listed as failed if its connection breaks halfway", async (t) => {
  const { socket } = lab.host("manager");
  const relay = createServer((client) => {
    const engine = connect(socket);
    client.on("data", (data) =>
      /^POST \S*\/services\/create/.test(String(data)) ? client.destroy() : engine.write(data),
    );
    client.on("error", () => {}).on("close", () => engine.destroy());
    engine.on("error", () => {}).pipe(client);
  });
  await once(relay.listen(`${socket}.relay`), "listening");
  t.after(() => relay.close());
  await using unlucky = await consoleFor(`${socket}.relay`, true);
  await using lock = new DeployLock({ kind: "unix", path: socket }, "half", "ann", "deploy");
  await lock.tryLock();
  await using tab = await browser.context.newPage();
  await tab.goto(unlucky.link());
  await tab.getByRole("link", { name: "Stacks" }).click();
  await tab.getByRole("button", { name: "Deploy a Compose file …" }).click();
  const dialog = tab.getByRole("dialog");
  await dialog.getByLabel("Stack name").fill("half");
  await dialog.getByLabel("Compose file", { exact: true }).fill("services: { web: { image: skein/hello } }");
  await dialog.getByRole("button", { name: "Preview changes" }).click();
  await dialog.getByRole("button", { name: "Apply" }).click();
  await dialog.getByText("ann is deploying half. Waiting for that to end …").waitFor();
  browser.expectFailures(/POST \/api\/stacks\/half\/deploy 503/);
  await lock.unlock();
  await dialog.getByText(/the deploy failed, and may be partly applied/i).waitFor();
  await tab.goto(at(unlucky, "/"));
  await tab.getByText(/deploy failed/).waitFor();
  await lab.ok("manager", "network", "rm", "half_default");
});

test("an edit survives a selection that ends outside its dialog; Escape and a click outside ask first", async () => {
  await using tab = await browser.context.newPage();
  let [questions, discards] = [0, false];
  tab.on("dialog", (question) => void (discards ? question.accept() : question.dismiss()).then(() => questions++));
  await tab.goto(at(changing, "/stacks"));
  const open = tab.getByRole("button", { name: "Deploy a Compose file …" });
  const file = tab.getByRole("dialog").getByLabel("Compose file", { exact: true });
  await open.click();
  await file.waitFor();
  await tab.mouse.click(2, 2);
  await file.waitFor({ state: "detached" });

  await open.click();
  await file.fill("an hour of work");
  await file.hover();
  await tab.mouse.down();
  await tab.mouse.move(2, 2);
  await tab.mouse.up();
  assert.equal(await file.inputValue(), "an hour of work");
  assert.equal(questions, 0);
  // The browser lets a page cancel only some of a series of Escapes.
  for (let n = 1; n <= 4; n++) {
    await (n === 1 ? tab.mouse.click(2, 2) : tab.keyboard.press("Escape"));
    await eventually("the page asks", () => questions === n);
    assert.equal(await file.inputValue(), "an hour of work");
  }
  discards = true;
  await tab.keyboard.press("Escape");
  await file.waitFor({ state: "detached" });
});

test("a read-only console offers no changes and rejects them", async () => {
  const other = await browser.context.newPage();
  await other.goto(readOnly.link());
  await other.getByText("Read-only").waitFor();
  await other.goto(at(readOnly, "/services/pets"));
  await other.getByRole("link", { name: "Logs", exact: true }).first().waitFor();
  assert.equal(await other.getByRole("button", { name: /Edit|Remove|Terminal|Roll back/ }).count(), 0);
  browser.expectFailures(/POST \/api\/services\/pets\/apply 403/);
  const status = await other.evaluate(
    "fetch('/api/services/pets/apply', { method: 'POST', headers: { 'content-type': 'application/json', authorization: 'Bearer ' + sessionStorage.getItem('skein-session') }, body: '{\"act\":\"force\"}' }).then(({ status }) => status)",
  );
  assert.equal(status, 403);
  await other.close();
});

test("resource usage is shown, and a standalone container's logs open by keyboard", async () => {
  const said = ["sh", "-c", "echo found it; exec sleep 1000"];
  await lab.ok("worker-1", "run", "--detach", "--name", "tool", "skein/box", ...said);
  await page.goto(at(changing, "/services/pets"));
  await page
    .getByText(/\d % CPU, \d/)
    .first()
    .waitFor();
  await eventually("traffic is shown", async () => {
    await lab.in("manager", "curl", "--silent", "http://127.0.0.1:5000/");
    return (await page.getByText(/^↓ .*\/s ↑ .*\/s$/).count()) > 0;
  });
  await page.goto(at(changing, "/nodes"));
  await page
    .getByText(/\d % CPU, .* of .* GiB/)
    .first()
    .waitFor();
  await page.keyboard.press(":");
  await page.keyboard.type("worker-1");
  await page.keyboard.press("Enter");
  const row = page.getByRole("row", { name: /tool/ });
  await row.getByText(/CPU/).waitFor();
  await tabTo(page, row.getByRole("link", { name: /Logs/ }));
  await page.keyboard.press("Enter");
  await page.getByText("found it").waitFor();
});

test("a service's charts span an hour or a week, draw nothing before its first task, and the Overview links to them", async () => {
  await page.goto(at(changing, "/"));
  await page.getByRole("list", { name: "Peak memory" }).getByRole("link", { name: "pets" }).click();
  const memory = page.getByRole("img", { name: /^Memory since .*: at most [\d.]+ [KM]iB$/ });
  const drawnFrom = async () =>
    Number.parseFloat((await memory.locator("polyline").first().getAttribute("points")) ?? "");
  assert.ok((await drawnFrom()) > 50, "the swarm is younger than half an hour");
  const hourly = await memory.getAttribute("aria-label");
  await page.getByRole("button", { name: "1 week" }).click();
  await eventually(
    "a week is shown",
    async () => (await memory.getAttribute("aria-label")) !== hourly && (await drawnFrom()) > 95,
  );
  assert.equal(new URL(page.url()).search, "?since=168h");
  await memory.hover({ position: { x: 20, y: 20 } });
  await page.getByText(/^Memory no data \d{4}-/).waitFor();
});

/** The short form has each colour scheme and each width once. */
const appearances = [false, true]
  .flatMap((dark) => [1280, 360].map((width) => ({ dark, width })))
  .filter(({ dark, width }) => isLong || dark === (width === 360));

async function setAppearance(given: Page, { dark, width }: (typeof appearances)[number]): Promise<void> {
  await given.emulateMedia({ colorScheme: dark ? "dark" : "light" });
  await given.setViewportSize({ width, height: 800 });
}

test("team users are limited by their roles, and their changes are audited", async () => {
  await using team = await teamFor(lab.host("manager").socket);
  const own = await browser.context.newPage();
  await own.goto(`${team.origin}/services`);
  const bySso = async (name: string) => {
    await own.getByRole("link", { name: "Continue with Example SSO" }).click();
    await own.getByLabel("Name").fill(name);
    await own.getByRole("button", { name: "Go on" }).click();
  };
  await bySso("nobody");
  await own.getByText(/nobody has no role/).waitFor();
  for (const appearance of appearances) {
    await setAppearance(own, appearance);
    assert.deepEqual(await accessibilityViolations(own), [], JSON.stringify(appearance));
  }
  // The provider would otherwise remember the previous user.
  await browser.context.clearCookies();
  await own.reload();
  await bySso("dora");
  await own.getByText("dora@example.org").waitFor();
  await own.goto(`${team.origin}/services/pets`);
  await own.getByRole("button", { name: "Restart …" }).waitFor();
  assert.equal(await own.getByRole("button", { name: /Edit|Remove|Terminal/ }).count(), 0);
  await own.getByLabel("Replicas of pets").fill("5");
  await own.getByRole("button", { name: "Scale", exact: true }).click();
  await own.getByRole("dialog").getByRole("button", { name: "Apply" }).click();
  await own.goto(`${team.origin}/events`);
  const line = own.getByRole("listitem").filter({ hasText: "by dora@example.org" });
  await line.getByText(/Mode.Replicated.Replicas \d → 5/).waitFor();
  for (const appearance of appearances) {
    await setAppearance(own, appearance);
    assert.deepEqual(await accessibilityViolations(own), [], JSON.stringify(appearance));
  }
  // Simulate a network change: one request is lost, and the page cannot be reloaded.
  let requests = 0;
  browser.expectFailures(/POST \/sign-out net::ERR_FAILED/);
  await own.route("**/sign-out", (route) => (requests++ === 0 ? route.abort() : route.continue()));
  await own.route("**/page.js", (route) => route.abort());
  await own.getByRole("button", { name: "Sign out" }).click();
  await own.getByRole("heading", { name: "Sign in to Skein" }).waitFor();
  await own.unrouteAll();
  let signIns = 0;
  browser.expectFailures(/POST \/session net::ERR_FAILED/);
  await own.route("**/session", (route) =>
    route.request().method() === "POST" && signIns++ === 0 ? route.abort() : route.continue(),
  );
  // By keyboard alone.
  await tabTo(own, own.getByLabel("Name"));
  await own.keyboard.type("vera");
  await own.keyboard.press("Tab");
  await own.keyboard.type(PASSWORD);
  await own.keyboard.press("Enter");
  await own.getByText("viewer").waitFor();
  await own.goto(`${team.origin}/logs?service=pets`);
  await own.getByText("vera has the role viewer, but this action requires logs").waitFor();
  await own.close();
});

const pages = [
  "/",
  "/services",
  "/services/pets",
  "/networks?service=pets",
  "/networks/pets-net",
  "/images",
  "/nodes",
  "/nodes/worker-1",
  "/stacks",
  "/logs?service=talker",
  "/events",
];

/** The dialogs to check: page, name, and the action that opens it. */
const dialogs: readonly (readonly [string, string, (given: Page) => Promise<void>])[] = [
  ["/services", "the keys", (given) => given.keyboard.press("?")],
  ["/services", "the jump", (given) => given.keyboard.press(":")],
  ["/services/pets", "the edit", (given) => given.getByRole("button", { name: "Edit …" }).click()],
  ["/services/pets", "a plan", (given) => given.getByRole("button", { name: "Restart …" }).click()],
  ["/services/pets", "a removal", (given) => given.getByRole("button", { name: "Remove …" }).click()],
];

for (const appearance of appearances) {
  test(`accessibility: ${appearance.dark ? "dark" : "light"}, ${appearance.width} px wide`, async () => {
    await setAppearance(page, appearance);
    const found: string[] = [];
    const check = async (where: string) => {
      await hold("a user who looks at the page", 400);
      found.push(...(await accessibilityViolations(page)).map((what) => `${where}: ${what}`));
    };
    for (const path of pages) {
      await page.goto(at(changing, path));
      await page.getByRole("heading", { level: 1 }).first().waitFor();
      await check(path);
    }
    // For dialogs, cover each width and each colour scheme once.
    const isOne = appearance.dark === appearance.width > 1000;
    for (const [path, what, open] of isOne ? dialogs : []) {
      await page.goto(at(changing, path));
      await page
        .getByText(/\d of \d/)
        .first()
        .waitFor();
      await open(page);
      await page.getByRole("dialog").waitFor();
      await check(`${path}, ${what}`);
    }
    assert.deepEqual(found, []);
  });
}
