/**
 * The site of docs/install.md on three systemd machines with the package, under steady traffic. A round takes two
 * minutes and has one release; every fifth is bad. There are also backups, certificate renewals and reboots.
 * The host `one` is never rebooted, so that a leak adds up there. The database is on `two`.
 *
 * It prints each host's usage after every round, and a summary. It exits with 1 if a row was lost, a step had the
 * wrong result, or a request failed outside a reboot. Needs root and a checkout prepared by `npm run test:host`.
 * `npm run bench -- site-soak [minutes]`, default 90.
 */
import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import "../test/support/programs.ts";
import type { Machine } from "../test/support/machine.ts";
import { openShop, shopProject } from "../test/support/rented/shop.ts";
import { despiteErrors, eventually } from "../test/support/wait.ts";
import { hostUsage } from "./support/host-usage.ts";
import { trendOf } from "./support/plateau.ts";

const ROUND_MS = 120_000;
const VISIT_PAUSE_MS = 1000;
const CERTIFICATE_SECONDS = 20 * 60;
const faults = ['CMD ["false"]', 'CMD ["/missing"]', 'CMD ["sh", "-c", "sleep 3; exit 1"]'];
const [minutes = 90] = process.argv.slice(2).map(Number);
assert.ok(minutes > 0, "usage: site-soak.ts [minutes]");

await using held = new AsyncDisposableStack();
const shop = await openShop(held, "10.63.43.0/24", CERTIFICATE_SECONDS);
await shop.rentServers("one", "two", "three");
const [steady, ...rebooted] = shop.servers as [Machine, Machine, Machine];
for (const server of shop.servers) {
  server.download("nftables");
  await server.run("apt-get install -y nftables");
}
const served = (server: Machine) =>
  eventually(
    `${server.name} stores a note`,
    despiteErrors(() => shop.addNote(server)),
  );
for (const heading of ["1.", "2.", "3."]) await shop.follow(heading);
for (const service of ["shop_db", "shop_app"])
  if ((await rebooted[0].run(`docker ps -qf name=${service}`)) === "")
    await shop.type(`skein service move ${service}.1 two`);
for (const server of shop.servers) await served(server);
await shop.follow("4.");

const began = performance.now();
const elapsedMinutes = () => (performance.now() - began) / 60_000;
const report = (text: string) => console.log(`minute ${elapsedMinutes().toFixed(1)}: ${text}`);
const tallies = new Map<string, { times: number; wrong: number; requests: number; failed: number }>();
function tallyOf(step: string) {
  const tally = tallies.get(step) ?? { times: 0, wrong: 0, requests: 0, failed: 0 };
  tallies.set(step, tally);
  return tally;
}
let currentStep = "pause";
let absent: Machine | undefined;
let isOver = false;
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => (isOver = true));

/** Like a browser with several addresses, a visitor does not use a host that is rebooting. */
async function keepVisiting(server: Machine): Promise<void> {
  for (; !isOver; await delay(VISIT_PAUSE_MS)) {
    if (server === absent) continue;
    const error = await shop.addNote(server).then(() => undefined, String);
    tallyOf(currentStep).requests++;
    if (error === undefined) continue;
    tallyOf(currentStep).failed++;
    report(`${currentStep}: a request to ${server.name} failed: ${error.replace(/\s+/g, " ").slice(0, 200)}`);
  }
}

async function perform(step: string, action: () => Promise<unknown>): Promise<void> {
  currentStep = step;
  tallyOf(step).times++;
  await action().catch((error) => {
    tallyOf(step).wrong++;
    report(`${step} went wrong: ${error}`);
  });
  currentStep = "pause";
}

async function release(round: number, fault = ""): Promise<void> {
  shop.laptop.write("shop/www/index.html", `release ${round}`);
  shop.laptop.write("shop/Dockerfile", `${shopProject().Dockerfile}${fault}\n`);
  const { code } = await shop.laptop.attempt("cd shop && skein --context prod deploy --yes");
  assert.deepEqual([code, await shop.visit(steady)], fault ? [1, `release ${round - 1}`] : [0, `release ${round}`]);
}

async function reboot(server: Machine): Promise<void> {
  absent = server;
  await server.powerOff();
  await server.boot();
  for (const each of shop.servers) await served(each);
  absent = undefined;
}

const visitors = shop.servers.map(keepVisiting);
const samples = new Map(shop.servers.map((server) => [server, [] as Record<string, number>[]]));
for (let round = 1; elapsedMinutes() < minutes && !isOver; round++) {
  const fault = round % 5 === 0 ? faults[(round / 5) % faults.length] : undefined;
  await perform(fault ? "bad release" : "good release", () => release(round, fault));
  if (round % 4 === 2) await perform("backup", () => shop.type("skein job run shop_backup"));
  const next = round % 8 === 7 && rebooted[Math.floor(round / 8) % 2];
  if (next) await perform(`reboot of ${next.name}`, () => reboot(next));
  await delay(Math.max(0, began + round * ROUND_MS - performance.now()));
  for (const [server, own] of samples) {
    own.push(await hostUsage(server));
    report(`${server.name} ${JSON.stringify(own.at(-1))}`);
  }
}
isOver = true;
await Promise.all(visitors);

const lost = await shop.lostNotes(steady);
report(`${lost.length} rows lost; ${shop.pebble.orders()} certificates ordered`);
report(`alerts: ${JSON.stringify(shop.alerts("problems"))}; ended: ${JSON.stringify(shop.alerts("ended"))}`);
console.table(Object.fromEntries(tallies));
for (const [server, own] of samples) {
  await server.run("docker image prune --all --force && docker builder prune --force");
  const rows = Object.entries(await hostUsage(server)).map(([name, pruned]) => {
    const { thirds, levelsOff } = trendOf(own.map((sample) => sample[name] ?? Number.NaN).filter(Number.isFinite));
    return [name, { "medians of the thirds": thirds.join(", "), "levels off": levelsOff, "after a prune": pruned }];
  });
  console.log(server.name);
  console.table(Object.fromEntries(rows));
}
const hasFailed = [...tallies].some(
  ([step, { wrong, failed }]) => wrong > 0 || (failed > 0 && !step.startsWith("reboot")),
);
process.exitCode = hasFailed || lost.length > 0 ? 1 : 0;
