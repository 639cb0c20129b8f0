/** The console beside a lab of three hosts: how soon it can be used and shows what happened, and what it takes at rest. */
import type { Page } from "playwright-core";
import { call, type EngineAddress, lines } from "../../src/console/client.ts";
import type { ServiceRow, WatchLine } from "../../src/engine/watch/types.ts";
import { Browser } from "../../test/support/browser.ts";
import { pidsOf } from "../support/process.ts";
import { hasRows, ms, opened, pause, percent, say, shares, start, tabs } from "./measure.ts";
import { Wire } from "./counting-proxy.ts";

/** Ends of tasks that are measured, and how long until another one runs in its place. */
const ENDS = 12;
const RESTART_MS = 6_500;
const ROWS = 60;
const IDLE_MS = 20_000;
/** What opening a page leaves to do. */
const SETTLE_MS = 10_000;

export async function starts(socket: string): Promise<void> {
  await using browser = await Browser.launch();
  await using _rows = await fill({ kind: "unix", path: socket });
  const commands: number[] = [];
  const opens: number[] = [];
  const empties: number[] = [];
  for (let n = 0; n < 5; n++) {
    using console = await start(socket);
    commands.push(console.ms);
    const { page, ms: took } = await opened(browser, console.link, "/services", hasRows(ROWS));
    opens.push(took);
    await page.close();
    const empty = await opened(browser, console.link, "/icon.svg", "true");
    empties.push(empty.ms);
    await empty.page.close();
  }
  say("skein console until its link", ms(commands));
  say(`3 nodes: link until ${ROWS} services can be used`, ms(opens));
  say("the same for a picture in their place: what the browser takes for any page", ms(empties));
}

/** Services without tasks, so that there are as many rows as a window has room for. */
async function fill(target: EngineAddress): Promise<AsyncDisposable> {
  const names = Array.from({ length: ROWS }, (_, n) => `bench-row-${n}`);
  const Mode = { Replicated: { Replicas: 0 } };
  const TaskTemplate = { ContainerSpec: { Image: "skein/hello" } };
  for (const Name of names) {
    await call(target, { method: "POST", path: "/services/create", body: { Name, Mode, TaskTemplate } });
  }
  return {
    async [Symbol.asyncDispose]() {
      for (const name of names) await call(target, { method: "DELETE", path: `/services/${name}` });
    },
  };
}

export async function idle(socket: string): Promise<void> {
  await using browser = await Browser.launch();
  // The daemon, and not the consoles that ask it.
  const engine = pidsOf(`--host unix://${socket} --data-root`.replaceAll(" ", "\0"));
  const rest = () => pause(IDLE_MS);
  const [alone = 0] = await shares([engine], rest);
  say("nothing happens, nobody looks: engine", percent(alone));
  await using wire = await Wire.to(socket);
  using console = await start(wire.path);
  const { page } = await opened(browser, console.link, "/services");
  await pause(SETTLE_MS);
  const [daemon = 0, own = 0, tab = 0] = await shares([engine, [console.pid], tabs()], rest);
  say("nothing happens, a page is open: engine", percent(daemon));
  say("the same: console", percent(own));
  say("the same: tab", percent(tab));
  // Headless pages never hide by themselves; the page goes by this alone.
  await page.evaluate(`
    Object.defineProperty(document, "hidden", { value: true });
    document.dispatchEvent(new Event("visibilitychange"));`);
  await pause(SETTLE_MS + 2_000);
  const hidden = wire.bytes;
  await rest();
  say("the tab is hidden: bytes from the engine in 20 s, connections to it", `${wire.bytes - hidden}, ${wire.open}`);
  await page.close();
  await pause(1_000);
  const closed = wire.made;
  await rest();
  say("no page is open: questions to the engine in 20 s", String(wire.made - closed));
}

/** A task's process ends: when the managers' stream says so, and when the page shows it. */
export async function news(socket: string): Promise<void> {
  await using browser = await Browser.launch();
  const target = { kind: "unix", path: socket } as const;
  using console = await start(socket);
  const { page } = await opened(browser, console.link, "/services");
  const told: number[] = [];
  const shown: number[] = [];
  const stop = new AbortController();
  const changes = follow(target, stop.signal);
  for (let n = 0; n < ENDS; n++) {
    const one = await anyCalm(target, page);
    if (!one) break;
    const seen = seenChange(page, one.service);
    await call(target, { method: "POST", path: `/containers/${one.id}/kill` });
    const at = await seen;
    const state = (await call(target, { path: `/containers/${one.id}/json` })) as { State: { FinishedAt: string } };
    const ended = Date.parse(state.State.FinishedAt);
    shown.push(at - ended);
    told.push((changes.get(one.service)?.at ?? 0) - ended);
    await pause(RESTART_MS);
  }
  stop.abort();
  say("a task's process ends until the managers' stream tells it", ms(told));
  say("the same until the page shows it", ms(shown));
}

/** When each service had another number of running tasks last. */
function follow(target: EngineAddress, signal: AbortSignal) {
  const changes = new Map<string, { readonly running: number; readonly at: number }>();
  void (async () => {
    for await (const line of lines(target, "/skein/v1/watch?look=services", signal)) {
      const { all = [], set = all } = line as WatchLine<ServiceRow>;
      for (const { name, running } of set) {
        if (changes.get(name)?.running !== running) changes.set(name, { running, at: Date.now() });
      }
    }
  })().catch(() => {});
  return changes;
}

/** A container of a service that is as wanted: of others the number moves by itself. */
async function anyCalm(target: EngineAddress, page: Page): Promise<{ id: string; service: string } | undefined> {
  const containers = (await call(target, { path: "/containers/json" })) as {
    Id: string;
    Labels: Record<string, string>;
  }[];
  const rows = await page.locator("main tbody tr").allInnerTexts();
  const calm = new Set(rows.filter((row) => /(\d+) of \1\b/.test(row)).map((row) => row.trim().split(/\s/)[0]));
  const found = containers.find(({ Labels }) => calm.has(Labels["com.docker.swarm.service.name"]));
  return found && { id: found.Id, service: found.Labels["com.docker.swarm.service.name"] ?? "" };
}

/** When the page draws another number of running tasks. */
async function seenChange(page: Page, service: string): Promise<number> {
  return page.evaluate<number>(`new Promise((resolve) => {
    const running = () => {
      const rows = [...document.querySelectorAll("main tr")];
      const row = rows.find((tr) => tr.querySelector("a[data-row]")?.textContent === ${JSON.stringify(service)});
      return /(\\d+) of \\d+/.exec(row?.textContent ?? "")?.[1];
    };
    const before = running();
    const look = () => {
      const now = running();
      requestAnimationFrame(now !== undefined && now !== before ? () => resolve(Date.now()) : look);
    };
    look();
  })`);
}
