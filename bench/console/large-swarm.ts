/**
 * The console of a real manager that has 1,000 nodes and 30,000 tasks (`bench/scale.ts`): how soon its lists can be used, what
 * they weigh, and whether a page that is open costs the manager anything while all these tasks are created.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { Browser, consoleFor } from "../../test/support/browser.ts";
import { Child, pidsOf, type Usage } from "../support/process.ts";
import { hasRows, kB, longestTask, ms, noteTasks, opened, pause, say } from "./measure.ts";

const REPLICAS = 30;
/** In which the tasks are created. */
const PARTS = 5;
/**
 * Services that are created together. All nodes are one process here: where it stands still for five seconds, all of them lose
 * their manager, and a thousand handshakes at once take it longer than that again.
 */
const AT_ONCE = 20;
/** Of a list, in a window. */
const ROWS = 60;
const PORT = 23_790;
const PATIENCE_MS = 300_000;

interface Counts {
  readonly ready: number;
  readonly running: number;
}

async function until(what: string, manager: Child, done: (counts: Counts) => boolean): Promise<void> {
  const began = performance.now();
  for (;;) {
    // On a busy machine a manager may have to be elected anew.
    const counts = await manager.ask<Counts>("counts").catch(() => undefined);
    if (counts && done(counts)) return;
    if (performance.now() - began > PATIENCE_MS) throw new Error(`no ${what}: ${JSON.stringify(counts)}`);
    await pause(100);
  }
}

/** `size`: of nodes, and as many services of 30 tasks. */
export async function thousand(size: number): Promise<void> {
  const swarm = `${size.toLocaleString("en")} nodes, ${(size * REPLICAS).toLocaleString("en")} tasks`;
  const directory = mkdtempSync(join(tmpdir(), "skein-scale-"));
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(() => {
    for (const pid of pidsOf("etcd", directory)) process.kill(pid, "SIGKILL");
    rmSync(directory, { recursive: true, force: true });
  });
  const agents = cleanup.use(new Child("scale-agents.ts"));
  const manager = cleanup.use(new Child("scale-manager.ts", [join(directory, "m"), `127.0.0.1:${PORT}`]));
  if (process.env.SKEIN_BENCH_LOG) {
    const tell = async () => {
      const [counts, { own }] = await Promise.all([
        manager.ask<Counts>("counts"),
        manager.ask<{ own: Usage }>("usage"),
      ]);
      const { cpuMs, worstLagMs } = await agents.ask<Usage>("usage");
      const nodes = `nodes ${Math.round(cpuMs)} ms, lag ${worstLagMs}`;
      console.error(JSON.stringify(counts), `manager ${Math.round(own.cpuMs)} ms, lag ${own.worstLagMs}; ${nodes}`);
    };
    const watch = setInterval(() => void tell().catch(() => {}), 5_000);
    cleanup.defer(() => clearInterval(watch));
  }
  const { worker: token } = await manager.ask<{ worker: string }>("init", "patient");
  await agents.ask("join", { count: size, managers: [`127.0.0.1:${PORT}`], token });
  await until("all nodes", manager, ({ ready }) => ready > size);
  const socket = join(directory, "engine.sock");
  await manager.ask("serve", socket);
  await using browser = await Browser.launch();
  await using server = await consoleFor(socket, false);

  let [parts, services] = [0, 0];
  /** A part of the services, until all their tasks run: processor time of the manager. */
  const create = async () => {
    const [before, began] = [await manager.ask<{ own: Usage }>("usage"), performance.now()];
    for (const end = Math.floor((++parts * size) / PARTS); services < end; ) {
      const count = Math.min(AT_ONCE, end - services);
      await manager.ask("createAll", { first: services, count, replicas: REPLICAS });
      services += count;
      await until("all tasks", manager, ({ running }) => running === services * REPLICAS);
    }
    const seconds = (performance.now() - began) / 1000;
    return { cpu: (await manager.ask<{ own: Usage }>("usage")).own.cpuMs - before.own.cpuMs, seconds };
  };
  /** The same, while a page shows the services. */
  const beside = async () => {
    const page = await browser.context.newPage();
    let messages = 0;
    page.on("websocket", (live) => live.on("framereceived", () => void messages++));
    const url = new URL(server.link());
    url.pathname = "/services";
    await page.goto(url.href);
    await page.getByRole("heading", { level: 1 }).waitFor();
    await noteTasks(page);
    messages = 0;
    const made = await create();
    const perSecond = messages / made.seconds;
    const longest = await longestTask(page);
    await page.close();
    return { ...made, perSecond, longest };
  };
  // The first time everything is new to the manager's process. Then each way once before the other and once after it: the more
  // there is, the more each one costs.
  await create();
  const first = await create();
  const watched = [await beside(), await beside()];
  const alone = [first, await create()];
  const sum = (all: readonly { readonly cpu: number }[]) => all.reduce((total, { cpu }) => total + cpu, 0);
  say(
    `${swarm}: created beside an open page: messages a second`,
    watched.map((one) => one.perSecond.toFixed(1)).join(", "),
  );
  say("the same: longest task of the page's thread", watched.map(({ longest }) => longest).join(", "));
  say("the same: processor time of the manager", `× ${(sum(watched) / sum(alone)).toFixed(2)} of that without a page`);

  for (const [what, path, drawn] of [
    ["the list of services", "/services", hasRows(Math.min(ROWS, size))],
    ["the list of nodes", "/nodes", hasRows(Math.min(ROWS, size))],
    ["the picture of all tasks", "/networks?on=nodes", 'document.querySelector("[role=option]")'],
  ] as const) {
    const opens: number[] = [];
    let data = "";
    for (let n = 0; n < 5; n++) {
      data = "";
      browser.context.once("page", (page) =>
        page.on("websocket", (live) =>
          live.on("framereceived", ({ payload }) => {
            data += payload;
          }),
        ),
      );
      const { page, ms: took } = await opened(browser, server.link(), path, drawn);
      opens.push(took);
      await page.close();
    }
    say(`${swarm}: link until ${what} can be used`, ms(opens));
    say("the same: data of that page, as it is and packed", `${kB(data.length)}, ${kB(gzipSync(data).length)}`);
  }
}
