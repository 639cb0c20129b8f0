/**
 * Generates the screenshots of docs/reference/console.md from a real swarm. `npm run pictures` starts its own lab, or uses the
 * manager whose socket is given as an argument. Missing services are created and not removed.
 */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "playwright-core";
import { call } from "../../src/base/engine-client.ts";
import { runCommand } from "../../src/lab/process.ts";
import { Browser, consoleFor } from "../support/browser.ts";
import { TestLab } from "../support/lab.ts";
import { smallerPng } from "../support/png.ts";
import { PASSWORD, teamFor } from "../support/team.ts";

const [given] = process.argv.slice(2);
const out = join(import.meta.dirname, "../../docs/console");
mkdirSync(out, { recursive: true });

async function ownLab(): Promise<TestLab> {
  const lab = await TestLab.up("pictures", "10.106.0.0/24", { hosts: 3 });
  await lab.swarm();
  return lab;
}
await using lab = given === undefined ? await ownLab() : undefined;
const socket = given ?? lab?.host("manager").socket ?? "";

const docker = async (...args: string[]) => runCommand(["docker", "-H", `unix://${socket}`, ...args]);

async function ensureService(name: string, replicas: number, networks: readonly string[], ...rest: readonly string[]) {
  if ((await docker("service", "inspect", name)).code === 0) return;
  const on = networks.flatMap((network) => ["--network", network]);
  const options = ["--detach", "--quiet", "--no-resolve-image", "--name", name, "--replicas", String(replicas)];
  await docker("service", "create", ...options, ...on, ...rest);
}

for (const network of ["frontend", "backend"]) await docker("network", "create", "--driver", "overlay", network);
const target = { kind: "unix", path: socket } as const;
// An object may exist from an earlier run.
const create = (kind: string, body: object) =>
  call(target, { method: "POST", path: `/${kind}/create`, body }).catch(() => {});

await create("secrets", { Name: "db-password", Data: btoa("example") });
await ensureService("web", 3, ["frontend"], "--publish", "8081:80", "skein/hello");
await ensureService(
  ...(["api", 4, ["frontend", "backend"], "--publish", "8082:80", "--secret", "db-password"] as const),
  ...[
    "--env",
    "DB_HOST=db",
    "--env",
    "LOG=info",
    "--limit-memory",
    "256m",
    "--label",
    "skein.balance=local",
    "skein/hello",
  ],
);
await ensureService(
  "db",
  1,
  ["backend"],
  "--mount",
  "source=orders,target=/data",
  "--label",
  "skein.placement.stay=true",
  "skein/hello",
);
await ensureService(
  "cache",
  2,
  ["backend"],
  "--mount",
  "source=cache,target=/cache",
  "--label",
  "skein.placement.stay=true",
  "skein/hello",
);
await create("volumes", { Name: "old-backup" });
const visits = "while :; do curl -s http://api http://web >/dev/null; sleep 0.5; done";
await ensureService("crawler", 1, ["frontend"], "skein/box", "sh", "-c", visits);

await using server = await consoleFor(socket, true);
await using team = await teamFor(socket);
await using browser = await Browser.launch({ width: 1120, height: 640 });
async function picture(page: Page, name: string, height = 640): Promise<void> {
  await page.setViewportSize({ width: 1120, height });
  writeFileSync(join(out, `${name}.png`), smallerPng(await page.screenshot()));
}

const page = await browser.context.newPage();
page.setDefaultTimeout(120_000);
const at = (path: string) => page.goto(`http://127.0.0.1:${server.port}${path}`);
await page.goto(server.link());
await page.getByText("Changes enabled").waitFor();

await at("/services/api");
await page
  .getByText(/% CPU, /)
  .nth(3)
  .waitFor();
await picture(page, "service", 840);
await page.getByRole("button", { name: "Edit …" }).click();
await page.getByLabel("Environment").fill("DB_HOST=db\nLOG=debug");
await page.getByLabel("Memory limit").fill("512m");
await page.getByRole("button", { name: "Preview changes" }).click();
await page.getByText(/are replaced/).waitFor();
await picture(page, "plan");

await at("/networks?service=api");
for (const [side, name, host] of [
  ["From", "web", "worker-1"],
  ["To", "api", "worker-2"],
] as const) {
  await page.getByLabel(side, { exact: true }).selectOption(name);
  const tasks = page.getByLabel(`${side}: task`);
  const option = tasks.locator("option", { hasText: host }).first();
  await option.waitFor({ state: "attached" });
  await tasks.selectOption((await option.getAttribute("value")) ?? "");
}
await page.getByRole("button", { name: "Trace", exact: true }).click();
await page.getByText(", and the reply").waitFor();
await page
  .getByTitle("New connections per second")
  .getByText(/[1-9].*\/s$/)
  .first()
  .waitFor();
await picture(page, "networks", 860);

await runCommand([join(import.meta.dirname, "../../bin/skein"), "-H", `unix://${socket}`, "service", "move", "db"]);
await at("/services/db");
await page.locator("section.moves td.tight a").click();
await page.getByRole("button", { name: "Drain …" }).click();
await page.getByText("stops and stays down").first().waitFor();
await page.getByText("--move-volumes").waitFor();
await picture(page, "drain", 760);

await at("/volumes");
await page.getByRole("button", { name: "Measure sizes" }).click();
await page.getByText("0 B").first().waitFor();
await page.getByText("1 old copy on").waitFor();
await picture(page, "volumes", 860);
// The doctor would report it.
await page.getByRole("button", { name: "Delete the old copy" }).click();
await page.getByLabel("Type orders to confirm").fill("orders");
await page.keyboard.press("Enter");
await page.getByRole("heading", { name: "Old copies" }).waitFor({ state: "detached" });

// Late, so that the graphs have some history.
await at("/");
await page.getByText("All 5 services are healthy.").waitFor();
await page.getByText(/checks passed/).waitFor();
await page
  .getByRole("img", { name: /^Memory/ })
  .nth(2)
  .waitFor();
await picture(page, "now", 1_080);

const failing = ["--restart-delay", "10s", "skein/box", "sh", "-c", "echo no such table: orders; exit 1"];
await ensureService("billing", 1, ["backend"], ...failing);
await at("/networks?on=nodes&service=api");
await page.getByText(/runs 4 tasks on/).waitFor();
await page.getByText(/billing: .*non-zero exit/).waitFor();
await picture(page, "tasks");

// The team console, in dark mode.
await page.emulateMedia({ colorScheme: "dark" });
await page.goto(`${team.origin}/services/web`);
await page.getByLabel("Name").fill("anna");
await page.getByLabel("Password").fill(PASSWORD);
await page.keyboard.press("Enter");
const tasks = page.getByLabel("Replicas of web");
await tasks.fill(String(Number(await tasks.inputValue()) + 1));
await page.getByRole("button", { name: "Scale", exact: true }).click();
await page.getByRole("dialog").getByRole("button", { name: "Apply" }).click();
await page.goto(`${team.origin}/events`);
await page.getByText("by anna").first().waitFor();
await picture(page, "events");

// With 54 more services, which are scaled to zero to spare the machine.
for (const stack of ["analytics", "blog", "chat", "crm", "mail", "metrics", "search", "shop", "wiki"]) {
  const Labels = { "com.docker.stack.namespace": stack };
  await create("networks", { Name: `${stack}_default`, Driver: "overlay", Labels });
  for (const name of ["app", "worker", "cron", "postgres", "redis", "exporter"]) {
    const Networks = [`${stack}_default`, ...(name === "app" ? ["frontend"] : [])].map((Target) => ({ Target }));
    const TaskTemplate = { ContainerSpec: { Image: "skein/hello" }, Networks };
    await create("services", { Name: `${stack}_${name}`, Labels, Mode: { Replicated: { Replicas: 0 } }, TaskTemplate });
  }
}
await page.emulateMedia({ colorScheme: "light" });
await at("/networks?service=api");
await page.getByText("called by crawler").waitFor();
await picture(page, "map", 1_000);
