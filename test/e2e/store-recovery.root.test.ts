/** Three managers recover from accidents to their etcd without an operator, and report what they cannot repair. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { isAlive, signal } from "../../src/base/process.ts";
import { eventually } from "../support/lab.ts";
import { ManagerLab, managerNames } from "../support/manager-lab.ts";

let lab: ManagerLab;

before(async () => {
  lab = await ManagerLab.start("storerec", "10.222.0.0/24");
  await lab.initManagers();
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
});

const logOf = (host: string) => readFileSync(lab.host(host).logFile, "utf8");
const writes = (host: string, label: string) =>
  eventually(
    `a write through ${host} succeeds`,
    async () => (await lab.try(host, "node", "update", "--label-add", label, host)).code === 0,
    60_000,
  );

test("a stall of all hosts, with requests to etcd in flight, changes no leader and restarts no etcd", async () => {
  const { leader } = await lab.healthy();
  const logged = logOf(leader).length;
  const [etcds, daemons] = [managerNames.map((host) => lab.etcd(host)), managerNames.map((host) => lab.daemon(host))];
  try {
    for (const etcd of etcds) signal(etcd, "SIGSTOP");
    await delay(400);
    for (const daemon of daemons) signal(daemon, "SIGSTOP");
    await delay(11_000);
  } finally {
    for (const process of [...daemons, ...etcds]) signal(process, "SIGCONT");
  }
  await writes(leader, "after=stall");
  assert.doesNotMatch(logOf(leader).slice(logged), /leads the swarm no more/);
  assert.deepEqual(etcds.map(isAlive), [true, true, true]);
});

test("a leader that cannot reach its etcd restarts it, and the swarm accepts writes again", async () => {
  const { leader, followers } = await lab.healthy();
  const etcd = lab.etcd(leader);
  const { clientPort } = JSON.parse(readFileSync(`${lab.swarmDir(leader)}/etcd/running.json`, "utf8"));
  const drop = `table inet drop-etcd { chain in { type filter hook input priority -300; tcp dport ${clientPort} drop; }; }`;
  assert.equal((await lab.in(leader, "nft", drop)).code, 0);
  try {
    await writes(followers[0], "after=drop");
    await writes(leader, "after=drop");
    await lab.healthy();
    assert.equal(isAlive(etcd), false);
    assert.match(logOf(leader), /etcd does not respond; restarting it/);
  } finally {
    await lab.in(leader, "nft", "delete table inet drop-etcd");
  }
});
