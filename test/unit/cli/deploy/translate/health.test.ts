/** The start period that `skein deploy` adds, and when a deployed service takes such a new default. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { parse } from "yaml";
import { servicesReplacedAnyway } from "../../../../../src/cli/deploy/new-defaults.ts";
import { unknownSwarm } from "../../../../../src/cli/deploy/survey.ts";
import { DeployFindings } from "../../../../../src/cli/deploy/translate/findings.ts";
import { deployedService } from "../../../../../src/cli/deploy/translate/inputs.ts";
import { decodeProject } from "../../../../../src/cli/deploy/translate/project.ts";
import { renderStackFile } from "../../../../../src/cli/deploy/translate/stack-file.ts";
import { translateProject } from "../../../../../src/cli/deploy/translate/translate.ts";

const check = { test: ["CMD", "true"] };
const added = { start_period: "300s", start_interval: "2s" };
const stored = { StartPeriod: 300e9, StartInterval: 2e9 };
const rollsBack = { deploy: { update_config: { failure_action: "rollback" } } };

interface Circumstances {
  /** What the image declares, or null if it was not read. */
  readonly image?: object | null;
  /** The health check of the deployed service. */
  readonly deployed?: object;
  readonly isReplaced?: boolean;
  readonly labels?: object;
}

function translate(app: object, { image = {}, deployed, isReplaced, labels }: Circumstances = {}) {
  const findings = new DeployFindings();
  const Labels = labels ?? { "skein.compose.node": unknownSwarm.nodeId };
  const Spec = { Name: "shop_app", Labels, TaskTemplate: { ContainerSpec: { Healthcheck: deployed } } };
  const config = image && { config: { volumes: [], hasHealthCheck: false, ...image } };
  const inputs = {
    project: decodeProject({ name: "shop", services: { app } }, findings),
    directory: "/shop",
    variables: {},
    isRemote: false,
    swarm: { ...unknownSwarm, services: deployed ? [deployedService({ Spec }, "")] : [] },
    images: new Map([["app", { reference: "app", isBuilt: false, ...config }]]),
    replacedAnyway: new Set(isReplaced ? ["shop_app"] : []),
    fileAt: () => undefined,
  };
  const { healthcheck } = parse(renderStackFile(translateProject(inputs, findings))).services.app;
  return { healthcheck, notes: [...findings.notes].join("\n") };
}

test("a check in the file or the image gets a start period, which the plan names", () => {
  assert.deepEqual(translate({ healthcheck: check }).healthcheck, { ...check, ...added });
  const { healthcheck, notes } = translate({}, { image: { hasHealthCheck: true } });
  assert.deepEqual(healthcheck, added);
  assert.match(notes, /healthcheck: gets a start_period of 5m/);
  assert.equal(translate({}).healthcheck, undefined);
});

test("what the file or the image says wins", () => {
  const image = { hasHealthCheck: true };
  for (const healthcheck of [{ ...check, start_period: "0s" }, { disable: true }, { test: ["NONE"] }])
    assert.deepEqual(translate({ healthcheck }, { image, deployed: stored }).healthcheck, healthcheck);
  assert.deepEqual(translate({ healthcheck: check }, { image: { hasStartPeriod: true } }).healthcheck, check);
  assert.equal(translate({ healthcheck: { start_interval: "9s" } }, { image }).healthcheck.start_interval, "9s");
  const withInterval = { image: { ...image, hasStartInterval: true } };
  assert.deepEqual(translate({}, withInterval).healthcheck, { start_period: "300s" });
});

test("a service that rolls back only gets a warning", () => {
  const { healthcheck, notes } = translate({ healthcheck: check, ...rollsBack });
  assert.deepEqual(healthcheck, check);
  assert.match(notes, /warning: without a start_period/);
  assert.doesNotMatch(translate(rollsBack).notes, /start_period/);
});

test("a deployed service gains or loses the start period only when its tasks are replaced anyway", () => {
  const hasPeriod = (app: object, circumstances: Circumstances) =>
    "start_period" in translate({ healthcheck: check, ...app }, circumstances).healthcheck;
  assert.equal(hasPeriod({}, { deployed: {} }), false);
  assert.equal(hasPeriod({}, { deployed: {}, isReplaced: true }), true);
  assert.equal(hasPeriod({}, { deployed: {}, isReplaced: true, labels: {} }), false);
  assert.equal(hasPeriod(rollsBack, { deployed: stored }), true);
  assert.equal(hasPeriod(rollsBack, { deployed: stored, isReplaced: true }), false);
  assert.equal(hasPeriod({}, { deployed: stored, isReplaced: true, image: { hasStartPeriod: true } }), false);
  assert.deepEqual(translate({}, { deployed: stored, isReplaced: true, image: null }).healthcheck, added);
});

test("only a change that replaces all tasks, or a failure that leaves none, admits new defaults", () => {
  const isReplaced = (after: object, counts: object | undefined, verdict = {}) => {
    const services = [{ name: "app", before: {}, after, plan: counts && { counts } }];
    return servicesReplacedAnyway({ comparison: { services } } as never, [{ name: "app", ...verdict }] as never).has(
      "app",
    );
  };
  const replaces = { "is replaced": 1 };
  assert.ok(isReplaced({ TaskTemplate: { ContainerSpec: { Env: ["A=b"] } } }, {}));
  assert.ok(isReplaced({ TaskTemplate: { Networks: [{ Target: "new" }] } }, undefined));
  assert.ok(isReplaced({ EndpointSpec: { Ports: [{ TargetPort: 80 }] } }, replaces));
  assert.ok(isReplaced({}, undefined, { state: "failed", serving: [] }));
  assert.ok(!isReplaced({}, replaces, { state: "failed", serving: [{ tasks: 1 }] }));
  assert.ok(!isReplaced({ TaskTemplate: { Placement: { Constraints: ["a==b"] } } }, replaces));
  assert.ok(!isReplaced({ TaskTemplate: { RestartPolicy: { Condition: "any" } } }, {}));
  assert.ok(!isReplaced({ Labels: { a: "b" }, Mode: { Replicated: { Replicas: 2 } } }, { starts: 1 }));
});

test("the plan warns if a failing check can end a service permanently", () => {
  const warns = (app: object) => /may then stay down/.test(translate(app).notes);
  for (const restart of ["no", "on-failure:3"])
    assert.ok(warns({ restart, healthcheck: check }) && !warns({ restart }));
  for (const restart of ["", "on-failure", "always"]) assert.ok(!warns({ restart, healthcheck: check }));
});
