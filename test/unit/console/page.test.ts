/** The page's pure functions: filters, formatting, forms and layout. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { describeTasks, layoutFor } from "../../../console/task-layout.ts";
import { at, editsBetween } from "../../../console/edits.ts";
import { matches, parseFilter } from "../../../console/filter.ts";
import { fields, specFrom, specFromJson } from "../../../console/form.ts";
import { planSentence } from "../../../console/plan.ts";
import { changeOf } from "../../../src/console-server/event-text.ts";
import { folded, nameOf } from "../../../console/event-format.ts";
import { add, resumption } from "../../../console/log-buffer.ts";
import { ago, byName, bytes, count, list, number, rate } from "../../../console/format.ts";
import { hasFailed, slotRows } from "../../../console/slots.ts";
import type { TaskRow } from "../../../src/diagnostics/rows/types.ts";
import type { StoredEvent } from "../../../src/engine/event-types.ts";

test("the filter syntax", () => {
  const rows = [
    { name: "web", state: "running", node: "worker-1", error: "" },
    { name: "api", state: "failed", node: "worker-2", error: "no such image: x:1" },
  ];
  const found = (query: string) =>
    rows.filter((row) => matches(row, parseFilter(query, ["name", "state", "node"]))).map(({ name }) => name);
  assert.deepEqual(found(""), ["web", "api"]);
  assert.deepEqual(found("WEB"), ["web"]);
  assert.deepEqual(found("state:failed"), ["api"]);
  assert.deepEqual(found("-state:failed"), ["web"]);
  assert.deepEqual(found("node:worker -worker-2"), ["web"]);
  assert.deepEqual(found('"no such image"'), ["api"]);
  assert.deepEqual(found("image:x"), [], "an unknown column is plain text");
  assert.deepEqual(found("x:1"), ["api"]);
  assert.deepEqual(found('-"no such'), ["web"], "while it is being typed");
});

test("numbers and times are formatted for display", () => {
  assert.deepEqual([0, 9_000, 61_000, 3_700_000, 200_000_000].map(ago), ["now", "9 s", "61 s", "62 min", "2 d"]);
  assert.equal(count(1, "task"), "1 task");
  assert.equal(count(1_200, "task"), "1,200 tasks");
  assert.deepEqual([0, 999, 30_000, 1_234_567].map(number), ["0", "999", "30,000", "1,234,567"]);
  assert.deepEqual([0, 0.44, 12.3, 999.6, 3_140, 25_000].map(rate), [
    "0/s",
    "0.4/s",
    "12/s",
    "1000/s",
    "3.1k/s",
    "25k/s",
  ]);
  assert.equal(bytes(1536), "1.5 KiB");
  assert.equal(list(["a", "b", "c"]), "a, b and c");
  const names = ["node-10", "node-9", "api", "node-10b", "node-2"].map((name) => ({ name }));
  assert.deepEqual(
    names.sort(byName).map(({ name }) => name),
    ["api", "node-2", "node-9", "node-10", "node-10b"],
  );
});

const spec = {
  Name: "web",
  Mode: { Replicated: { Replicas: 2 } },
  TaskTemplate: { ContainerSpec: { Image: "a:1", Env: ["A=1"], Isolation: "default" }, ForceUpdate: 3 },
  EndpointSpec: {
    Ports: [{ Protocol: "tcp", TargetPort: 80, PublishedPort: 8080, PublishMode: "ingress", Name: "odd" }],
  },
};

test("a form changes only the edited fields", () => {
  const typed = Object.fromEntries(fields.map((field) => [field.name, field.read(spec)]));
  assert.deepEqual(editsBetween(spec, specFrom(spec, typed)), [], "unchanged text changes nothing");
  assert.deepEqual(editsBetween(spec, specFrom(spec, { image: "a:2", memory: "512m" })), [
    { path: ["TaskTemplate", "ContainerSpec", "Image"], from: "a:1", to: "a:2" },
    { path: ["TaskTemplate", "Resources"], from: undefined, to: { Limits: { MemoryBytes: 512 << 20 } } },
  ]);
  const ports = specFrom(spec, { ports: "8080:80\n53:53/udp\n9100:9100 host" }) as typeof spec;
  assert.equal(
    ports.EndpointSpec.Ports[0]?.Name,
    "odd",
    "an unchanged port retains fields that the form cannot express",
  );
  assert.equal(ports.EndpointSpec.Ports.length, 3);
  const wrongs: readonly Readonly<Record<string, string>>[] = [
    { ports: "http" },
    { memory: "much" },
    { image: " " },
    { replicas: "-1" },
    { order: "x" },
    { parallelism: "1.5" },
    { replicas: "1e3" },
    { cpus: "0x1" },
    { labels: "a b=c" },
  ];
  for (const wrong of wrongs) {
    assert.throws(() => specFrom(spec, wrong), Error, JSON.stringify(wrong));
  }
});

test("a label whose name looks like a comment, or has a space, survives an edit of its value", () => {
  const labelled = { Labels: { "#a": "1", "b c": "1" } };
  const text = fields.find(({ name }) => name === "labels")?.read(labelled) ?? "";
  assert.deepEqual(specFrom(labelled, { labels: text.replaceAll("1", "2") }), { Labels: { "#a": "2", "b c": "2" } });
});

test("an image is spelled as the CLI stores it, also in JSON", () => {
  const digest = `@sha256:${"0".repeat(64)}`;
  const id = "0".repeat(64);
  const images = { "docker.io/library/redis": "redis:latest", "host:5000/a": "host:5000/a:latest", [id]: id };
  for (const [Image, stored] of Object.entries({
    ...images,
    [`a${digest}`]: `a${digest}`,
    [`a:2${digest}`]: `a:2${digest}`,
  })) {
    const json = JSON.stringify({ TaskTemplate: { ContainerSpec: { Image } } });
    for (const result of [specFrom(spec, { image: Image }), specFromJson(spec, json)])
      assert.equal(at(result, "TaskTemplate", "ContainerSpec", "Image"), stored);
  }
});

test("a plan in one sentence", () => {
  const plan = { stay: 0, steps: [], counts: {}, nowhere: 0, parallelism: 1, startFirst: false };
  assert.equal(planSentence({ ...plan, stay: 3 }), "No task changes. 3 are unchanged.");
  assert.equal(planSentence({ ...plan, stay: 1, counts: { starts: 2 } }), "2 tasks start. One is unchanged.");
  assert.equal(
    planSentence({ ...plan, counts: { "is replaced": 6 }, nowhere: 1, startFirst: true }),
    "6 tasks are replaced, one by one, each new one before the old one stops. One cannot be scheduled.",
  );
  assert.equal(
    planSentence({ ...plan, counts: { moves: 2 }, leaveVolumes: 1 }),
    "2 tasks move. One starts without its local data.",
  );
  assert.equal(
    planSentence({ ...plan, counts: { moves: 3 }, down: { moves: 1 }, nowhere: 1 }),
    "1 task stops and stays down. 2 tasks move.",
  );
  assert.equal(
    planSentence({ ...plan, stay: 1, waiting: [{ task: "db.1", reason: "" }] }),
    "The update waits for the data of 1 task.",
  );
});

test("the log buffer sorts lines by time and retains the newest", () => {
  const line = (time: number, task = `t${time}`) =>
    ({ time, stream: "stdout", service: "a", slot: 1, task, node: "n", line: "" }) as const;
  const lines = [line(1), line(5)];
  add(lines, [line(3), line(6), line(4)], 4);
  assert.deepEqual(
    lines.map(({ time }) => time),
    [3, 4, 5, 6],
  );
  add(lines, [line(2, "t6")]);
  assert.equal(lines.at(-1)?.time, 2, "a task keeps its own order");
});

test("the events of a crash-looping task collapse into one entry", () => {
  const event = (type: string, name: string, at: number): StoredEvent => {
    return { at, type, action: "update", id: `${at}`, attributes: { name } };
  };
  const id = "a".repeat(25);
  const crashes = [1, 2, 3, 4, 5].map((at) => event("task", `web.1.${id.slice(1)}${at}`, at));
  const other = event("service", "web", 6);
  const groups = folded([...crashes, other, ...crashes.slice(0, 2)]);
  assert.deepEqual(
    groups.map(({ length }) => length),
    [5, 1, 1, 1],
  );
});

test("tiles have names while they fit, and a dot for every task at any scale", () => {
  assert.ok(layoutFor(1_000, 3, 10).head > 0);
  const many = layoutFor(1_000, 1_000, 30);
  assert.equal(many.head, 0);
  assert.ok(Math.ceil(1_000 / many.columns) * many.height < 700, "a thousand fit in a window");
  for (const width of [0, 300, 1_000, 2_500]) {
    for (const places of [1, 3, 50, 1_000]) {
      for (const most of [0, 1, 7, 30, 200]) {
        const { columns, dot, gap, head, height, pad, perRow, width: tile } = layoutFor(width, places, most);
        const lines = Math.floor((height - gap - head - 2 * pad) / dot);
        assert.ok(columns >= 1 && lines * perRow >= most, `${width} px, ${places} nodes, ${most} tasks`);
        assert.ok(perRow * dot + 2 * pad <= tile - gap);
      }
    }
  }
  assert.deepEqual(layoutFor(1_000, 40, 25), layoutFor(1_000, 40, 30), "a new task moves nothing");
});

test("a node's tasks are summarized by service", () => {
  const nameOf = (service: number) => ["web", "api", "db", "cache", "mail", "jobs", "cron"][service] ?? "";
  assert.equal(describeTasks([], nameOf), "");
  assert.equal(describeTasks([1], nameOf), "api");
  assert.equal(describeTasks([0, 1, 1, 1], nameOf), "3 api and web");
  assert.equal(describeTasks([0, 1, 2, 3, 4, 5, 6], nameOf), "web, api, db, cache, mail and 2 others");
});

test("a resumed log drops exactly the lines that it already has", () => {
  const row = (time: number, task = "a") =>
    ({ time, task, stream: "stdout", service: "web", slot: 1, node: "n", line: "same" }) as const;
  assert.equal(resumption([]).since, undefined);
  const { since, isNew } = resumption([row(1_000), row(70_000), row(100_500), row(100_500)]);
  assert.equal(since, 70);
  const sent = [row(70_000), row(70_000, "b"), row(100_500), row(100_500), row(100_500), row(101_000)];
  assert.deepEqual(sent.map(isNew), [false, true, false, false, true, true]);
});

test("events are shown in words, without long IDs", () => {
  const event = (action: string) => ({
    at: 1,
    type: "network",
    action,
    id: `sandbox/${"a".repeat(64)}`,
    attributes: {},
  });
  assert.equal(nameOf(event("drift")), "sandbox/aaaaaaaaaaaa");
  assert.deepEqual(["drift", "move_committed", "path_blocked"].map(event).map(changeOf), [
    "repaired after an outside change",
    "volumes moved",
    "path blocked",
  ]);
});

test("a job's row is its latest run, on whichever node", () => {
  const tasks = [
    { slot: 0, node: "a", run: 0, created: 2, state: "complete", desired: "complete" },
    { slot: 0, node: "b", run: 1, created: 1, state: "failed", desired: "shutdown" },
  ] as TaskRow[];
  assert.deepEqual(
    slotRows(tasks, "replicated job").map(({ key, task }) => `${key} ${task.state}`),
    ["0 failed"],
  );
});

test("a replacement has its own row, and only failed tasks count as failures", () => {
  /** Each task is "STATE/DESIRED", oldest first. */
  const rowsOf = (...tasks: string[]) =>
    slotRows(
      tasks.map((text, created) => {
        const [state, desired] = text.split("/");
        return { slot: 1, nodeName: `node-${9 - created}`, created, state, desired } as TaskRow;
      }),
    ).map(
      ({ task, isReplacement, past }) => `${isReplacement ? "+" : ""}${task.state} ${past.filter(hasFailed).length}`,
    );
  for (const state of ["pending", "preparing", "starting", "running"])
    assert.deepEqual(rowsOf("running/running", `${state}/running`), ["running 0", `+${state} 0`]);
  assert.deepEqual(rowsOf("running/running", "failed/shutdown", "ready/ready"), ["running 1", "+ready 0"]);
  assert.deepEqual(rowsOf("pending/shutdown", "running/running"), ["running 0"]);
  assert.deepEqual(rowsOf("rejected/shutdown", "failed/shutdown"), ["failed 1"]);
});
