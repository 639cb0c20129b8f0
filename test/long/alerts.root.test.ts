/** `skein alerts` on three managers, in real time: a crash loop, a lost leader, a failing receiver and a lost quorum. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { alertReceiver, skeinAlerts, skeinOn } from "../support/alerts.ts";
import { cable } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { consistently, despiteErrors, eventually, hold } from "../support/wait.ts";

const LONG_MS = 360_000;

test("problems are posted once across an election, and the heartbeat ends with the quorum", async () => {
  await using lab = await TestLab.up("alerts", "10.49.1.0/24", { names: ["one", "two", "three"] });
  await using receiver = await alertReceiver(lab);
  await lab.swarm();
  await lab.promote("one", "two", "three");
  const added = await skeinAlerts(lab, "two", "add", `${receiver.url}/hook`, "--heartbeat", `${receiver.url}/beat`);
  assert.equal(added.code, 0, added.stderr);
  await using broken = await alertReceiver(lab);
  broken.status = 500;
  assert.equal((await skeinAlerts(lab, "three", "add", "--heartbeat", broken.url)).code, 0);
  const texts = () => receiver.bodies("/hook").map((body) => String(JSON.parse(body).text));
  const linesWith = (pattern: RegExp) =>
    texts().flatMap((text) => text.split("\n").filter((line) => pattern.test(line)));
  const create = (name: string, node: string, script: string) => {
    const flags = `--name ${name} --constraint node.hostname==${node} --restart-delay 20s --stop-signal KILL`;
    return lab.ok("two", "service", "create", "-d", ...flags.split(" "), "skein/box", "sh", "-c", script);
  };

  await create("db", "one", "sleep 9999");
  await create("web", "two", "echo password hunter2; exit 3");
  await eventually("the crash loop is posted", () => linesWith(/^ERROR service web|^WARNING service web/)[0], LONG_MS);
  assert.match(linesWith(/service web/)[0] ?? "", /non-zero exit \(3\).*docker service logs web/);
  assert.match((await skeinOn(lab, "three", "doctor")).stdout, /failed to deliver the heartbeat to .*HTTP status 500/);

  cable(lab, "one", false);
  await eventually(
    "the service is repaired",
    despiteErrors(() => lab.ok("two", "service", "update", "-d", "--args", "sleep 9999", "web")),
  );
  await eventually("the node is posted", () => linesWith(/^ERROR node one/)[0], LONG_MS);
  await eventually("the end is posted", () => linesWith(/^ENDED service web/)[0], LONG_MS);
  assert.equal(linesWith(/^Because of one, service db: does not run/).length, 1, texts().join("\n"));
  assert.equal(linesWith(/service (web|db)/).length, 3, texts().join("\n"));
  assert.doesNotMatch(texts().join(), /hunter2/);
  assert.ok(receiver.bodies("/beat").length >= 4);

  // The leader can still reach the monitor, but has no quorum.
  const isLeader = (await lab.ok("two", "node", "inspect", "-f", "{{.ManagerStatus.Leader}}", "two")) === "true";
  cable(lab, isLeader ? "three" : "two", false);
  await hold("the leader's lease ends", 20_000);
  const beats = receiver.bodies("/beat").length;
  await consistently("there is no heartbeat", () => receiver.bodies("/beat").length === beats, 70_000);
});
