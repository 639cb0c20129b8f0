/** How `skein deploy` reads `pull_policy`, and what it derives from a service's image. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { prefersBuild, refreshAgeMs } from "../../../../src/cli/deploy/pull-policy.ts";
import { unknownSwarm } from "../../../../src/cli/deploy/survey.ts";
import { DeployFindings } from "../../../../src/cli/deploy/translate/findings.ts";
import { deployedService } from "../../../../src/cli/deploy/translate/inputs.ts";
import { decodeProject } from "../../../../src/cli/deploy/translate/project.ts";
import { translateProject } from "../../../../src/cli/deploy/translate/translate.ts";

const HOUR_MS = 3_600_000;
const RECORD = "skein.deployed.image";
const change = { id: "a".repeat(12), atMs: 0, platforms: ["linux/amd64"], needsCredentials: false };
const projectOf = (app: object) =>
  decodeProject({ name: "shop", services: { app }, volumes: { data: { name: "data" } } }, new DeployFindings());
const sourceOf = (app: object) => projectOf({ image: "db", ...app }).services.app ?? assert.fail();
const node = (name: string, architecture: string, runsDocker = false) => ({
  id: name === "manager" ? unknownSwarm.nodeId : name,
  name,
  address: "",
  acceptsTasks: true,
  runsDocker,
  traits: { role: "worker", labels: {}, engineLabels: {}, platform: { os: "linux", architecture } },
});

function translate(app: object, image: object, deployed?: { Labels?: object; Placement?: object }) {
  const findings = new DeployFindings();
  const Labels = { "skein.compose.node": unknownSwarm.nodeId, "com.docker.stack.image": "db@old", ...deployed?.Labels };
  const Spec = { Name: "shop_app", Labels, TaskTemplate: { Placement: deployed?.Placement } };
  const nodes = [node("manager", "x86_64"), node("pi", "aarch64"), node("old", "x86_64", true)];
  const inputs = {
    project: projectOf(app),
    directory: "/shop",
    variables: {},
    isRemote: false,
    swarm: { ...unknownSwarm, nodes, services: deployed ? [deployedService({ Spec }, "")] : [] },
    images: new Map([["app", { reference: "db@new", isBuilt: false, ...image }]]),
    fileAt: () => undefined,
  };
  const { labels, platforms } = translateProject(inputs, findings).services[0] ?? assert.fail();
  const architectures = platforms.map(({ Architecture }) => Architecture);
  return { record: labels[RECORD], architectures, notes: [...findings.notes].join("\n") };
}

test("a periodic pull_policy pulls once its period has passed", () => {
  const hours = { always: 0, refresh: 0, daily: 24, weekly: 168, every_90m: 1.5, every_1w2d3h: 219 };
  for (const [pull_policy, count] of Object.entries(hours))
    assert.equal(refreshAgeMs(sourceOf({ pull_policy })), count * HOUR_MS, pull_policy);
  for (const pull_policy of ["", "missing", "if_not_present", "never", "build"])
    assert.equal(refreshAgeMs(sourceOf({ pull_policy })), undefined, pull_policy);
});

test("a build takes precedence unless pull_policy or --no-build asks for the registry's image", () => {
  const builds = (pull_policy: string, flags = {}, image = "db") =>
    prefersBuild(sourceOf({ build: {}, pull_policy, image }), flags);
  assert.deepEqual(
    ["", "build", "never", "missing", "always"].filter((policy) => builds(policy)),
    ["", "build", "never"],
  );
  assert.ok(builds("always", {}, ""));
  assert.ok(!builds("", { build: false }));
});

test("a new image is recorded with its platforms, and an unchanged one keeps what the service has", () => {
  const fresh = translate({}, { change });
  assert.deepEqual([fresh.record, fresh.architectures], ["aaaaaaaaaaaa 1970-01-01T00:00:00.000Z", ["amd64"]]);
  const Placement = { Platforms: [{ Architecture: "amd64", OS: "linux" }] };
  assert.deepEqual(translate({}, {}, { Labels: { [RECORD]: fresh.record }, Placement }), fresh);
  assert.deepEqual(translate({}, {}, {}), { record: undefined, architectures: [], notes: "" });
});

test("platforms never keep a service from all nodes, or from those that the file names", () => {
  assert.deepEqual(translate({}, { change: { ...change, platforms: ["linux/386"] } }).architectures, []);
  const deploy = { placement: { constraints: ["node.platform.arch==aarch64"] } };
  assert.deepEqual(translate({ deploy }, { change }).architectures, []);
});

test("the plan warns if a service with data gets another image under the same tag", () => {
  const volumes = [{ type: "volume", source: "data", target: "/data" }];
  assert.match(translate({ volumes }, { change }, {}).notes, /warning: db now names another image/);
  assert.doesNotMatch(translate({}, { change }, {}).notes, /another image/);
  assert.doesNotMatch(translate({ volumes }, { change }).notes, /another image/);
  assert.doesNotMatch(translate({ volumes }, { change, reference: "db:2@new" }, {}).notes, /another image/);
});

test("the plan names the nodes that cannot get a private image without credentials", () => {
  const notes = (platforms: string[]) =>
    translate({}, { change: { ...change, platforms, needsCredentials: true } }).notes;
  assert.match(notes(["linux/amd64"]), /warning: old can get it only from docker.io.*--with-registry-auth/);
  assert.match(notes(["linux/amd64", "linux/arm64"]), /warning: pi, old can/);
  assert.doesNotMatch(translate({}, { change }).notes, /--with-registry-auth/);
});
