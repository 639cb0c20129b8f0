import assert from "node:assert/strict";
import { test } from "node:test";
import { serviceLabelProblem, serviceOptions } from "../../../src/swarm/labels.ts";

const problem = (service: Record<string, string>, container = {}) => serviceLabelProblem({ service, container }) ?? "";

test("service labels are parsed, and invalid values fall back to the defaults", () => {
  const labels = {
    "skein.placement.stay": "true",
    "skein.failover.delay": "1m30s",
    "skein.drain.timeout": "0",
    "skein.mesh": "masquerade",
    "skein.balance": "client",
  };
  assert.equal(problem(labels), "");
  assert.deepEqual(serviceOptions(labels), {
    stay: true,
    failoverDelayMs: 90_000,
    drainTimeoutMs: 0,
    masquerade: true,
    balance: "client",
  });
  assert.deepEqual(serviceOptions({ "skein.drain.timeout": "soon", "skein.failover.delay": "9999h" }), {
    stay: false,
    failoverDelayMs: undefined,
    drainTimeoutMs: undefined,
    masquerade: false,
    balance: undefined,
  });
});

test("invalid, misspelt and misplaced service labels are refused", () => {
  assert.match(problem({ "skein.placement.stay": "yes" }), /must be true or false/);
  assert.match(problem({ "skein.drain.timeout": "30" }), /must be a duration/);
  assert.match(problem({ "skein.placement.sticky": "true" }), /did you mean skein.placement.stay/);
  assert.match(problem({}, { "skein.placement.stay": "true" }), /deploy.labels/);
  assert.equal(problem({ "skein.team": "a", "skein.meshes": "b" }), "");
});

test("a label that a service already has does not block its update", () => {
  const labels = { service: { "skein.mesh": "blue" }, container: { "skein.drain.timeout": "1s" } };
  assert.match(problem(labels.service), /direct or masquerade/);
  assert.equal(serviceLabelProblem(labels, labels), undefined);
});
