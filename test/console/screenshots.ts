/**
 * Generates the screenshots of docs/console.md from a real swarm. `npm run pictures` starts its own lab, or uses the
 * manager whose socket is given as an argument. Missing services are created and not removed.
 */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "playwright-core";
import { run } from "../../src/lab/process.ts";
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

const docker = async (...args: string[]) => run(["docker", "-H", `unix://${socket}`, ...args]);

async function ensureService(name: string, replicas: number, networks: readonly string[], ...rest: readonly string[]) {
  if ((await docker("service", "inspect", name)).code === 0) return;
  const on = networks.flatMap((network) => ["--network", network]);
  const options = ["--detach", "--quiet", "--no-resolve-image", "--name", name, "--replicas", String(replicas)];
  await docker("service", "create", ...options, ...on, ...rest);
}

for (const network of ["frontend", "backend"]) await docker("network", "create", "--driver", "overlay", network);
await ensureService("web", 3, ["frontend"], "--publish", "8081:80", "skein/hello");
await ensureService("api", 4, ["frontend", "backend"], "skein/hello");
await ensureService("db", 1, ["backend"], "skein/hello");
await ensureService("cache", 2, ["backend"], "skein/hello");
const failing = ["--restart-delay", "3s", "skein/box", "sh", "-c", "echo no such table: orders; exit 1"];
await ensureService("billing", 1, ["backend"], ...failing);
const visits = "while :; do curl -s http://api http://web >/dev/null; sleep 0.1; done";
await ensureService("crawler", 1, ["frontend"], "skein/box", "sh", "-c", visits);

await using server = await consoleFor(socket, true);
await using team = await teamFor(socket);
await using browser = await Browser.launch({ width: 1120, height: 640 });
const picture = async (page: Page, name: string) =>
  writeFileSync(join(out, `${name}.png`), smallerPng(await page.screenshot()));

const page = await browser.context.newPage();
const at = (path: string) => page.goto(`http://127.0.0.1:${server.port}${path}`);
await page.goto(server.link());
await page.getByText("non-zero exit (1)").first().waitFor({ timeout: 60_000 });
await picture(page, "now");

await at("/services/api");
await page
  .getByText(/↓ .*\/s ↑ .*\/s/)
  .nth(3)
  .waitFor({ timeout: 60_000 });
await picture(page, "service");
await page.getByRole("button", { name: "Edit …" }).click();
await page.getByLabel("Environment").fill("LOG=debug");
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
await page.getByRole("button", { name: "Trace both directions" }).click();
await page.getByText("Return: from").waitFor();
await page
  .getByTitle("New connections per second")
  .getByText(/[1-9].*\/s$/)
  .first()
  .waitFor();
await picture(page, "networks");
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
