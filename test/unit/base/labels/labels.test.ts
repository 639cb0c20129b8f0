import assert from "node:assert/strict";
import { globSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { explainLabel } from "../../../../console/label-help.ts";
import { packageRoot } from "../../../../src/base/installation.ts";
import { findLabel, type KnownLabel, knownLabels } from "../../../../src/base/labels/table.ts";
import { containerLabelProblem, labelProblem } from "../../../../src/base/labels/validate.ts";
import {
  labelFeatures,
  labelRequirements,
  labelValue,
  liveLabels,
  taskLabelsKey,
} from "../../../../src/base/labels/values.ts";

const problem = (service: Record<string, string>, container = {}) =>
  labelProblem("service", service) ?? containerLabelProblem(container, {}, service) ?? "";

const samples = {
  schedule: "@daily",
  duration: "1m",
  services: "db",
  node: "k3v0d1m8x2q7c5n9b4t6w1z8r",
  name: "shop_db",
  "image record": "5d1c0e7a9b42 2026-01-31T12:00:00Z",
  devices: "/dev/fuse",
  ports: "80,8000-8005",
  addresses: "::1",
  domains: "shop.example.com",
  secret: "shop-tls",
  callers: "api",
  destinations: "internet",
};
const sampleOf = ({ value }: KnownLabel) => (typeof value === "string" ? samples[value] : (value.at(-1) as string));
/** Each label as users write it, with a value that is not its default. */
const written = knownLabels.flatMap((known) =>
  [
    ...new Set(
      (known.value === "domains" ? ["80."] : ["", "80.", "53/udp."]).map((port) => known.name.replace("[PORT.]", port)),
    ),
  ].map((label) => ({
    known,
    label,
    value: sampleOf(known),
  })),
);

test("values are parsed, and an invalid one gives the default", () => {
  const labels = { "skein.failover.delay": "1m30s", "skein.drain.timeout": "0", "skein.balance": "client" };
  assert.equal(labelValue(labels, "skein.failover.delay"), 90_000);
  assert.equal(labelValue(labels, "skein.drain.timeout"), 0);
  assert.equal(labelValue(labels, "skein.balance"), "client");
  assert.equal(labelValue({ "skein.failover.delay": "9999h" }, "skein.failover.delay"), undefined);
  assert.equal(labelValue({ "skein.drain.deadline": "soon" }, "skein.drain.deadline"), 600_000);
  assert.equal(labelValue({ "skein.mesh": "blue" }, "skein.mesh"), "direct");
  assert.equal(labelValue(undefined, "skein.placement.stay"), "false");
});

test("every label is accepted in its scopes, and refused with an invalid value or on another object", () => {
  for (const { known, label, value } of written) {
    for (const scope of ["service", "network", "node"] as const) {
      const found = labelProblem(scope, { [label]: value }) ?? "";
      if (known.scopes.includes(scope)) {
        assert.equal(found, "", label);
        assert.match(labelProblem(scope, { [label]: "? !" }) ?? "", /^invalid value of label/, label);
      } else if (scope === "node" && label === "skein.drain.timeout") assert.match(found, /mean skein.drain.deadline/);
      else if (scope === "node" && !known.restrictsAccess) assert.equal(found, "", "constraints may use such names");
      else assert.match(found, new RegExp(`is a ${known.scopes[0]} label`), label);
    }
    assert.match(problem({}, { [label]: value }), new RegExp(`is a ${known.scopes[0]} label`), label);
    assert.notEqual(explainLabel(label, value), "", label);
    assert.doesNotMatch(explainLabel(label, value), /[{}]/, label);
  }
});

test("every service label is refused when misspelt, unless the service has it already", () => {
  for (const { label, value } of written.filter(({ known }) => known.scopes.includes("service"))) {
    assert.equal(problem({ [label]: value }, { [label]: value }), "", label);
    for (const typo of [
      label.toUpperCase(),
      label.replace("skein", "skien"),
      label.replaceAll(".", "_"),
      label.replace(".", ""),
      label.slice(0, 8) + label.slice(9),
      ` ${label}`,
      `com.${label}`,
    ]) {
      const labels = { [typo]: value };
      assert.match(problem(labels), /^(?:unknown|invalid) label/, typo);
      assert.match(problem({}, labels), /deploy.labels/, typo);
      assert.equal(
        labelProblem("service", labels, labels) ?? containerLabelProblem(labels, labels, {}),
        undefined,
        typo,
      );
    }
  }
  assert.match(problem({ "skein.placement.sticky": "true" }), /did you mean skein.placement.stay/);
  assert.match(problem({ "skein.policy.http.from": "api" }), /did you mean skein.policy.\[PORT.\]from/);
});

test("users' own labels are accepted everywhere", () => {
  const own = [
    "skein.team",
    "skein.meshes",
    "skein.public",
    "skein.publisher.name",
    "skein.after-hours",
    "skein",
    "constructor",
  ];
  for (const label of [...own, "acme.publish.address", "traefik.http.routers.skein.policy"]) {
    const labels = { [label]: "x" };
    assert.equal(problem(labels) + problem({}, labels) + (labelProblem("network", labels) ?? ""), "", label);
  }
});

test("the table decides what replaces tasks, what reaches running ones, and which feature a node needs", () => {
  for (const { known, label, value } of written) {
    const labels = { [label]: value, other: "1" };
    assert.equal(taskLabelsKey(labels) !== taskLabelsKey({}), known.change === "replaces tasks", label);
    assert.deepEqual(liveLabels(labels), known.change === "live" ? { [label]: value } : {}, label);
    assert.deepEqual(
      labelRequirements(labels).map(({ feature }) => feature),
      known.feature ? [known.feature] : [],
      label,
    );
  }
  assert.ok(labelFeatures.includes("balance"));
  const defaults = { "skein.balance": "random", "skein.mesh": "blue", "skein.devices": "" };
  assert.deepEqual([taskLabelsKey(defaults), labelRequirements(defaults)], [taskLabelsKey({}), []]);
  assert.equal(
    taskLabelsKey({ "skein.devices": "/dev/a, /dev/b" }),
    taskLabelsKey({ "skein.devices": "/dev/a,/dev/b" }),
  );
  assert.notEqual(taskLabelsKey({ "skein.publish.adress": "::1" }), taskLabelsKey({}), "it closes the ports");
  assert.deepEqual(Object.keys(liveLabels({ "skein.policy.frm": "a" })), ["skein.policy.frm"], "it closes the service");
});

test("the source and the manual name no label that the table lacks", () => {
  const groups = [...new Set(knownLabels.map(({ name }) => name.split(".")[1]))].filter((group) => group !== "image");
  const pattern = new RegExp(`(?<![\\w./-])skein\\.(?:${groups.join("|")})(?:\\.[\\w/-]+)+(?![\\w.]*[.*[$])`, "g");
  for (const file of globSync(["src/{takeover,swarm,engine,cli,diagnostics}/**/*.ts", "docs/**/*.md"], {
    cwd: packageRoot,
  })) {
    const names = readFileSync(`${packageRoot}/${file}`, "utf8").match(pattern) ?? [];
    assert.deepEqual(
      names.filter((name) => !findLabel(name.replace(/PORT(\/\w+)?/, "80"))),
      [],
      file,
    );
  }
});
