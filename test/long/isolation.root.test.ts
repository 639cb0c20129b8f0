/** The manual's table of who can reach what: after an upgrade, a restart and a reboot. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { startDetached, terminate } from "../../src/base/process/process.ts";
import { bundledDir } from "../../src/base/process/programs.ts";
import { daemonCommand, inside, respondsToPing } from "../../src/lab/host.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { earlierDaemon } from "../support/earlier-version.ts";
import { ensureDaemon, killDaemon } from "../support/faults.ts";
import { powerOff, powerOn } from "../support/machines.ts";
import { ReachSite, siteNodes } from "../support/reach/site.ts";
import { surveyReach } from "../support/reach/survey.ts";
import { assertReachTable, reachLeaks, reachSources } from "../support/reach/table.ts";
import { eventually, HANG_TIMEOUT_MS } from "../support/wait.ts";

/** Version 0.4.0. */
const earlier = earlierDaemon("98cdb596");

let site: ReachSite;
const pidFile = (node: string) => join(site.lab.host(node).runDir, "earlier.pid");

before(async () => {
  site = await ReachSite.up("reachl", "10.193.2.0/24");
  for (const node of siteNodes) {
    const { host, state } = hostOf(site.lab.lab, node);
    // A killed daemon leaves a link that earlier versions take for Docker's data.
    assert.ok(state.daemon && (await terminate(state.daemon, "SIGTERM", HANG_TIMEOUT_MS)));
    const command = ["env", `SKEIN_PROGRAMS=${bundledDir()}`, earlier, ...daemonCommand(host).slice(1)];
    startDetached(inside(state, [...command, "--pidfile", pidFile(node)]), host.logFile);
    await eventually("the earlier daemon responds", () => respondsToPing(host.socket));
  }
  await site.deploy();
});
after(() => site?.[Symbol.asyncDispose]());

test("the probes find the leaks of 0.4.0, and an upgrade closes them without restarting a container", async () => {
  await eventually("the leaks are found", async () => {
    using scope = new DisposableStack();
    const leaks = reachLeaks(await surveyReach(await site.parties(scope), reachSources)).join("\n");
    assert.match(leaks, /^guest reaches b at \S+ 4789\/udp/m);
    assert.match(leaks, /^rival reaches web at fe80:\S+ 9000\/tcp/m);
    assert.match(leaks, /^rival reaches db at \S+ 9000\/udp through web/m);
    return true;
  });
  const processes = async () => (await site.lab.in("a", "pgrep", "-x", "sleep")).stdout;
  const running = await processes();
  assert.notEqual(running, "");
  for (const node of siteNodes) {
    const pid = readFileSync(pidFile(node), "utf8").trim();
    await site.lab.in(node, "kill", pid);
    await eventually("it exits", async () => (await site.lab.in(node, "test", "-e", `/proc/${pid}`)).code !== 0);
  }
  // The two versions cannot be in one swarm, so none starts before all have stopped.
  for (const node of siteNodes) await ensureDaemon(site.lab, node);
  await assertReachTable(site);
  assert.equal(await processes(), running);
});

test("the table holds while the daemons are down, and after their restart", async () => {
  using scope = new DisposableStack();
  const parties = await site.parties(scope);
  for (const node of siteNodes) await killDaemon(site.lab, node);
  assert.deepEqual(reachLeaks(await surveyReach(parties, reachSources)), []);
  for (const node of siteNodes) await ensureDaemon(site.lab, node);
  await assertReachTable(site);
});

test("the table holds after a reboot", async () => {
  for (const node of siteNodes) await powerOff(site.lab, node);
  for (const node of siteNodes) await powerOn(site.lab, node, undefined, () => site.connect(node));
  await assertReachTable(site);
});
