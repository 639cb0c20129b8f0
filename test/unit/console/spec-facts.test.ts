/** The readable form of a spec, its differences, and the form fields that edit it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { at, put } from "../../../console/edits.ts";
import { recentChanges } from "../../../console/event-format.ts";
import { changeOf } from "../../../src/console-server/event-text.ts";
import { fields, parseLabels, specFrom } from "../../../console/form.ts";
import { splitReason } from "../../../console/format.ts";
import { explainLabel } from "../../../console/label-help.ts";
import { changesBetween, factsOf } from "../../../console/spec-facts.ts";

const container = ["TaskTemplate", "ContainerSpec"];
const nfs = { DriverConfig: { Name: "local", Options: { type: "nfs" } } };
const spec = {
  Name: "db",
  Labels: { team: "shop", "skein.after": "migrate,cache" },
  Mode: { Replicated: { Replicas: 0 } },
  EndpointSpec: { Mode: "vip", Ports: [{ Protocol: "tcp", TargetPort: 80, PublishedPort: 8080, PublishMode: "host" }] },
  UpdateConfig: { Parallelism: 0, Delay: 1.5e9, Order: "start-first" },
  TaskTemplate: {
    ContainerSpec: {
      Image: "pg:16",
      Args: ["sh", "-c", "a b"],
      Env: ["A=1=2", "B=2"],
      ReadOnly: true,
      CapabilityAdd: ["CAP_X"],
      Mounts: [{ Type: "volume", Source: "data", Target: "/data", ReadOnly: true, VolumeOptions: nfs }],
      Secrets: [{ File: { Name: "pw", UID: "70", GID: "70", Mode: 0o400 }, SecretID: "s1", SecretName: "db-pw" }],
      Healthcheck: { Test: ["CMD", "pg_isready"], Interval: 30e9 },
      Ulimits: [{ Name: "nofile", Soft: 1, Hard: 2 }],
    },
    Resources: { Limits: { NanoCPUs: 5e8, MemoryBytes: 1536 << 20 } },
    Placement: { Constraints: ["node.role==worker", "node.labels.ssd==true"] },
    Networks: [{ Target: "n1", Aliases: ["pg"] }],
  },
};

test("a spec reads as sections of plain facts", () => {
  const lines = factsOf(spec, (id) => (id === "n1" ? "back" : undefined)).map(
    ({ section, label, value }) => `${section} | ${label} | ${value}`,
  );
  for (const line of [
    "General | Replicas | 0",
    'General | Arguments | sh -c "a b"',
    "Skein options | skein.after | migrate,cache",
    "Ports | 8080/tcp | to port 80, on the task's node only",
    "Mounts | /data | volume data, read-only, Name=local, type=nfs",
    "Environment | A | 1=2",
    "Secrets | /run/secrets/pw | db-pw (s1), owner 70:70, mode 0400",
    "Resources | Memory limit | 1,536 MiB",
    "Resources | CPU limit | 0.5 CPUs",
    "Health check | Command | pg_isready",
    "Placement | Constraint | node.labels.ssd==true",
    "Networks | back | also as pg",
    "Update policy | Tasks at a time | all",
    "Update policy | Delay | 1.5 s",
    "Other | CapabilityAdd | CAP_X",
  ]) {
    assert.ok(lines.includes(line), `${line} in\n${lines.join("\n")}`);
  }
});

/** Returns every document that differs from this one in a single value. */
function mutations(value: unknown): unknown[] {
  if (Array.isArray(value)) return value.flatMap((item, at) => mutations(item).map((other) => value.with(at, other)));
  if (typeof value === "object" && value !== null) {
    return Object.entries(value).flatMap(([key, item]) => mutations(item).map((other) => ({ ...value, [key]: other })));
  }
  return [typeof value === "number" ? value + 1 : typeof value === "boolean" ? !value : `${value}x`];
}

test("a change of any single value is a difference, also in fields without a rule", () => {
  assert.deepEqual(changesBetween(spec, structuredClone(spec)), []);
  const all = mutations(spec);
  assert.ok(all.length > 40);
  for (const other of all) assert.notDeepEqual(changesBetween(spec, other), [], JSON.stringify(other));
});

test("a superseded version of a secret is named", () => {
  const fact = factsOf(spec, () => "db-pw.v1").find(({ section }) => section === "Secrets");
  assert.match(fact?.value ?? "", /^db-pw\.v1 \(s1\), an earlier version/);
});

test("lists differ by item, not as a whole", () => {
  const after = put(
    put(spec, [...container, "Env"], ["C=3", "B=2", "A=9"]),
    ["TaskTemplate", "Placement", "Constraints"],
    ["node.labels.ssd==true"],
  );
  assert.deepEqual(changesBetween(spec, after), [
    { section: "Environment", label: "A", from: "1=2", to: "9" },
    { section: "Environment", label: "C", from: undefined, to: "3" },
    { section: "Placement", label: "Constraint", from: "node.role==worker", to: undefined },
  ]);
});

test("labels are explained, and unknown ones are not", () => {
  for (const [label, value, expected] of [
    ["skein.after", "db, migrate", /wait for db and migrate/],
    ["skein.balance", "client", /same task/],
    ["skein.placement.stay", "true", /stays on the node/],
    ["skein.drain.timeout", "0s", /does not wait/],
    ["skein.publish.53/udp.address", "10.0.0.0/8", /port 53\/udp only on 10/],
    ["skein.policy.8000-8100.from", "api", /^api may connect to port 8000-8100/],
    ["skein.policy.to", "none", /only where another label allows/],
    ["skein.policy.mode", "audit", /refuses nothing/],
    ["skein.balance", "constructor", /^$/],
    ["constructor", "x", /^$/],
  ] as const) {
    assert.match(explainLabel(label, value), expected, label);
  }
});

test("the form edits mounts, labels, networks and secrets, and keeps what a line cannot express", () => {
  const after = specFrom(spec, {
    mounts: "data:/data:ro\n/etc/ssl:/ssl:ro\n/tmp tmpfs\n/cache",
    networks: "n1\nn2",
    secrets: "s1 db-pw\ns2 key",
    labels: "a=b=c",
  });
  const { Mounts, Secrets } = spec.TaskTemplate.ContainerSpec;
  assert.deepEqual(at(after, ...container, "Mounts"), [
    ...Mounts,
    { Type: "bind", Source: "/etc/ssl", Target: "/ssl", ReadOnly: true },
    { Type: "tmpfs", Target: "/tmp" },
    { Type: "volume", Target: "/cache" },
  ]);
  assert.deepEqual(at(after, ...container, "Secrets"), [
    ...Secrets,
    { File: { Name: "key", UID: "0", GID: "0", Mode: 0o444 }, SecretID: "s2", SecretName: "key" },
  ]);
  assert.deepEqual(at(after, "TaskTemplate", "Networks"), [...spec.TaskTemplate.Networks, { Target: "n2" }]);
  assert.deepEqual(at(after, "Labels"), { a: "b=c" });
  assert.deepEqual(at(specFrom({}, { order: "start-first" }), "UpdateConfig"), {
    Parallelism: 1,
    Order: "start-first",
  });
  for (const mounts of ["data", "./x:/y", "a:/b:rx", "a:/b tmpfs"]) {
    assert.throws(() => specFrom(spec, { mounts }), /invalid mount/, mounts);
  }
  assert.throws(() => specFrom(spec, { mounts: "other:/data:ro" }), /has options/);
  assert.throws(() => parseLabels("=x"), /invalid label/);
  assert.throws(() => specFrom(spec, { env: "=x" }), /invalid variable/);
  const typed = specFrom(spec, { env: `A="b c"\nD='e'\nF="1\\n2"\nG=h"i\nJ`, args: '--save\n""\n"C:\\dir"' });
  assert.deepEqual(at(typed, ...container, "Env"), ["A=b c", "D=e", "F=1\n2", 'G=h"i', "J"]);
  assert.deepEqual(at(typed, ...container, "Args"), ["--save", "", "C:\\dir"]);
});

test("any text survives the form when a neighbouring line is added, and when it is copied to another service", async () => {
  const container = ["TaskTemplate", "ContainerSpec"];
  const text = fc.string({ unit: fc.constantFrom(..." \t\r\n\"'\\=#a\u00a0\u2028é😀"), maxLength: 6 });
  const textOf = (name: string, spec: unknown) => fields.find((field) => field.name === name)?.read(spec) ?? "";
  const check = (Args: string[], values: string[], Labels: Record<string, string>) => {
    const Env = values.map((value) => `A=${value}`);
    const spec = { Labels, TaskTemplate: { ContainerSpec: { Args, Env } } };
    const typed = Object.fromEntries(["args", "env", "labels"].map((name) => [name, `${textOf(name, spec)}\nz=1`]));
    assert.doesNotMatch(Object.values(typed).join(), /\r/, "a text area would change it");
    assert.deepEqual(at(specFrom(spec, typed), "Labels"), { ...Labels, z: "1" });
    for (const after of [specFrom(spec, typed), specFrom({}, { ...typed, labels: "" })])
      assert.deepEqual(at(after, ...container), { Args: [...Args, "z=1"], Env: [...Env, "z=1"] });
  };
  await fc.assert(fc.property(fc.array(text), fc.array(text), fc.dictionary(text, text), check), {
    seed: 1,
    numRuns: 300,
  });
});

test("quoted log lines are separated from a failure's message", () => {
  assert.deepEqual(splitReason('task: non-zero exit (1); last log lines: "a \\"b\\"", "c"'), {
    message: "task: non-zero exit (1)",
    lines: ['a "b"', "c"],
  });
  for (const text of ["plain", 'x; last log lines: "cut of', 'x; last log lines: "\\q"']) {
    assert.deepEqual(splitReason(text), { message: text, lines: [] });
  }
});

test("recent changes have one line per action, with the user if one is known", () => {
  const event = (at: number, id: string, action: string, attributes = {}) => ({
    at,
    type: "service",
    id,
    action,
    attributes,
  });
  const changes = recentChanges([
    event(60_000, "a", "update", { "updatestate.new": "completed" }),
    event(20_010, "a", "update"),
    event(20_000, "a", "rollback", { by: "anna" }),
    event(1_010, "b", "update"),
    event(1_000, "b", "create"),
  ]);
  assert.deepEqual(changes.map(changeOf), ["update completed", "rolled back", "created"]);
});

test("editing a mount's line never drops its options", () => {
  const field = fields.find(({ name }) => name === "mounts");
  assert.ok(field);
  const edit = (options: object) =>
    field.write(
      put({}, [...container, "Mounts"], [{ Type: "volume", Source: "a", Target: "/a", ...options }]),
      "a:/a:ro",
    );
  for (const options of [
    { VolumeOptions: nfs },
    { VolumeOptions: { Subpath: "site" } },
    { BindOptions: { Propagation: "rslave" } },
    { TmpfsOptions: { SizeBytes: 1024 } },
  ])
    assert.throws(() => edit(options), /use Edit as JSON/);
  assert.throws(() => edit({ Type: "image" }), /use Edit as JSON/);
  const remote = put({}, [...container, "Mounts"], [{ Type: "volume", Source: "a", Target: "/a", VolumeOptions: nfs }]);
  for (const line of ["a:/b", "b:/a", "b:/b"]) assert.throws(() => field.write(remote, line), /use Edit as JSON/, line);
  assert.equal(field.read(field.write(remote, "a:/a\nb:/b")), "a:/a\nb:/b");
  assert.equal(at(field.write(remote, ""), ...container, "Mounts"), undefined);
  const labelled = edit({ VolumeOptions: { Labels: { "com.docker.stack.namespace": "shop" } } });
  assert.partialDeepStrictEqual(at(labelled, ...container, "Mounts"), [{ ReadOnly: true }]);
});
