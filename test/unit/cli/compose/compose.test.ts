/** The client's side of `skein compose`: its arguments, and the order and the ends of its waits. */
import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { test } from "node:test";
import { frames } from "../../../../src/api/http/stdcopy.ts";
import { notFound } from "../../../../src/base/errors.ts";
import { composeCommand } from "../../../../src/cli/compose/command.ts";
import {
  namedMembers,
  type ProjectMember,
  withDependencies,
  withRestartedDependents,
} from "../../../../src/cli/compose/members.ts";
import { runRequest, shellWords } from "../../../../src/cli/compose/run-request.ts";
import { demultiplexed } from "../../../../src/cli/compose/terminal.ts";
import { type ServiceControl, startAndWait, stopInOrder } from "../../../../src/cli/compose/transitions.ts";
import type { ServiceActivity } from "../../../../src/swarm/status/service-activity.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const member = (key: string, needs: Record<string, string> = {}, restart = false): ProjectMember => ({
  key,
  name: key,
  dependencies: Object.entries(needs).map(([other, condition]) => ({ key: other, condition, restart })),
});
const members = [
  member("web", { migrate: "service_completed_successfully" }),
  member("migrate", { db: "service_healthy" }, true),
  member("db"),
];

/** Runs a command against services whose activity depends on the seconds since their change. */
async function play(
  command: (control: ServiceControl) => Promise<void>,
  activityAt: (name: string, seconds: number) => Partial<ServiceActivity>,
) {
  const clock = new VirtualClock(0);
  const changedAt = new Map<string, number>();
  const seconds = () => Math.floor(clock.steady() / 1000);
  const read = async (name: string): Promise<ServiceActivity> => ({
    ...{ name, stopped: false, phase: "waiting", reason: "", tasks: [], failures: [] },
    ...activityAt(name, seconds() - (changedAt.get(name) ?? 0)),
  });
  const change = (name: string) => read(changedAt.set(name, seconds()) && name);
  const said: string[] = [];
  const ending = command({ change, read, clock, say: (line) => said.push(line) }).then(
    () => ({ at: seconds(), error: "" }),
    (error) => ({ at: seconds(), error: String(error.message) }),
  );
  await clock.advanceAsync(1_000_000);
  return { ...(await ending), changedAt: Object.fromEntries(changedAt), said };
}

const task = { id: "t", node: "n1", nodeDown: false, stateful: true };
const stop = (control: ServiceControl) => stopInOrder(control, members);
const start = (control: ServiceControl) => startAndWait(control, members, "start");

test("stop ends dependents first, and returns once every process has ended", async () => {
  const { changedAt, at, error } = await play(stop, (_, age) => ({ stopped: true, tasks: age < 100 ? [task] : [] }));
  assert.deepEqual({ changedAt, at, error }, { changedAt: { web: 0, migrate: 100, db: 200 }, at: 300, error: "" });
});

test("a task on a lost node fails the stop only if it has data, and the other services still stop", async () => {
  for (const stateful of [true, false]) {
    const { error, changedAt, said } = await play(stop, (name) => ({
      stopped: true,
      tasks: name === "web" ? [{ ...task, nodeDown: true, stateful }] : [],
    }));
    assert.match(stateful ? error : `${error}${said[0]}`, stateful ? /^web may still run on n1/ : /^warning: web may/);
    assert.ok("db" in changedAt);
  }
});

test("start waits for each condition, and through an election", async () => {
  const { changedAt, at, error } = await play(start, (name, age) => {
    if (age > 2 && age < 8) throw new Error("no leader");
    return { phase: age < 10 ? "started" : name === "migrate" && age >= 30 ? "completed" : "running" };
  });
  assert.deepEqual({ changedAt, at, error }, { changedAt: { db: 0, migrate: 10, web: 40 }, at: 50, error: "" });
});

const failures: [RegExp, (age: number) => Partial<ServiceActivity>][] = [
  [/^db has failed: exit 1$/, () => ({ phase: "failed", reason: "exit 1" })],
  [/^db keeps failing: exit 2$/, (age) => ({ failures: [{ id: String(Math.floor(age / 5)), error: "exit 2" }] })],
  [/^db is not ready.*: no room$/, () => ({ phase: "blocked", reason: "no room" })],
  [/^db is not ready/, () => ({ phase: "started", failures: [{ id: "earlier", error: "exit 2" }] })],
  [/^db was stopped again/, () => ({ stopped: true })],
  [/^gone$/, (age) => (age > 0 ? assert.fail(notFound("gone")) : {})],
];
for (const [message, activityAt] of failures) {
  test(`a dependency's failure leaves its dependents stopped: ${message.source}`, async () => {
    const { error, changedAt } = await play(start, (_, age) => activityAt(age));
    assert.match(error, message);
    assert.deepEqual(changedAt, { db: 0 });
  });
}

test("services are chosen as in Compose", () => {
  const keysOf = (chosen: ProjectMember[]) => chosen.map(({ key }) => key);
  assert.deepEqual(keysOf(withDependencies(members, namedMembers(members, ["web"]))), ["web", "migrate", "db"]);
  assert.deepEqual(keysOf(withRestartedDependents(members, namedMembers(members, ["db"]))), ["db", "migrate"]);
  assert.throws(() => namedMembers(members, ["wob"]), /no such service: wob/);
});

test("an option of Compose that is lacking is refused by name", async () => {
  for (const [line, name] of [
    ["run -P web", "--service-ports"],
    ["run -p 80:80 web", "--publish"],
    ["run --pull always web", "--pull always"],
    ["run --build web", "--build"],
    ["stop --dry-run", "--dry-run"],
    ["--all-resources start", "--all-resources"],
  ] as const) {
    const parsing = composeCommand().parseAsync(line.split(" "), { from: "user" });
    await assert.rejects(parsing, new RegExp(`does not support ${name}:`));
  }
});

test("the arguments of run become a request", () => {
  const client = { env: { SET: "yes" }, hasTerminal: true, isRemote: true };
  const request = (flags: object) => runRequest(undefined, "web", [], flags, client);
  assert.deepEqual(request({ env: ["SET", "UNSET", "A=b=c"] }).Env, ["SET=yes", "A=b=c"]);
  assert.deepEqual(
    [{}, { TTY: false }, { tty: false }].map((flags) => request(flags).Tty),
    [true, false, false],
  );
  assert.deepEqual(request({ volume: ["v:/v:ro"] }).Mounts, [
    { Type: "volume", Source: "v", Target: "/v", ReadOnly: true },
  ]);
  assert.throws(() => request({ volume: ["./backup:/backup"] }), /is on this machine/);
  assert.throws(() => request({ volume: ["v:v"] }), /invalid volume/);
  assert.throws(() => request({ env: ["=x"] }), /invalid variable/);
  assert.deepEqual(shellWords(`sh -c 'a "b"'\\ c "d \\" e" ''`), ["sh", "-c", 'a "b" c', 'd " e', ""]);
  assert.throws(() => shellWords("sh -c 'a"), /not closed/);
});

test("output is split into its streams wherever the connection cuts it", async () => {
  const whole = Buffer.from(
    frames([
      { stream: "stdout", data: Buffer.from([0xff, 0, 1]) },
      { stream: "stderr", data: Buffer.from("e") },
      { stream: "stdout", data: Buffer.from([2]) },
    ]),
  );
  for (let cut = 1; cut < whole.length; cut++) {
    const found = { stdout: "", stderr: "" };
    for await (const [stream, data] of demultiplexed(Readable.from([whole.subarray(0, cut), whole.subarray(cut)])))
      found[stream] += data.toString("hex");
    assert.deepEqual(found, { stdout: "ff000102", stderr: "65" });
  }
});
