/** Which image `skein deploy` runs: with a registry, two managers, and Compose 2 and 5. `--with case=PATTERN` selects. */
import assert from "node:assert/strict";
import { after, before, describe, test as defineTest, type TestContext } from "node:test";
import { hostOf } from "../../src/lab/lab.ts";
import { LabProject } from "../support/compose-project.ts";
import { flags } from "../support/flags.ts";
import { TestLab } from "../support/lab.ts";
import { programsWithCompose5 } from "../support/newer-clients.ts";
import { startRegistry, type TestRegistry } from "../support/registry.ts";
import { eventually } from "../support/wait.ts";

/** Without replicas, a deploy does not wait for tasks. */
const idle = { scale: 0, command: "sleep 9999" };
const sleeper = { init: true, command: "sleep 9999", restart: "always" };
const unchanged = /Nothing needs to change/;
let lab: TestLab;
let registry: TestRegistry;
/** Selects the second manager. */
let other: string;

function test(name: string, body: (t: TestContext) => Promise<void>): void {
  if (new RegExp(flags.with.case ?? "").test(name)) defineTest(name, body);
}

function registryOn(port: number, password = false) {
  const { host, state } = hostOf(lab.lab, "manager");
  return startRegistry({ scratch: host.stateDir, state }, port, { address: host.address, password });
}

/** Moves a tag in the registry, and leaves no copy on the manager. */
const publish = (project: LabProject, image: string, release: number) =>
  project.shell(
    `docker commit -c 'ENV RELEASE=${release}' source ${image}-new &&
    old=$(docker images -q ${image}); docker tag ${image}-new ${image} && docker push -q ${image} &&
    docker rmi -f $(docker images -q ${image}-new) && { [ -z "$old" ] || docker tag $old ${image}; }`,
  );

const imageOf = (service: string) =>
  lab.ok("manager", "service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", service);

async function releaseOf(service: string, manager = "manager"): Promise<string | undefined> {
  const variables = await lab.ok(manager, "inspect", "-f", "{{.Config.Env}}", await imageOf(service));
  return /RELEASE=(\w+)/.exec(variables)?.[1];
}

before(async () => {
  lab = await TestLab.up("depimg", "10.44.2.0/24", { hosts: 2 });
  await lab.swarm();
  await lab.ok("manager", "node", "promote", "worker-1");
  await eventually("it is a manager", async () => (await lab.try("worker-1", "node", "ls")).code === 0);
  await lab.ok("manager", "create", "--name", "source", "busybox", "true");
  other = `--host=unix://${lab.host("worker-1").socket}`;
  registry = await registryOn(5000);
});
after(async () => {
  await registry?.[Symbol.asyncDispose]();
  await lab?.[Symbol.asyncDispose]();
});

describe("the images of skein deploy", { concurrency: 2 }, () => {
  test("change only with an accepted pull, for all services that share the tag", async () => {
    await using own = await registryOn(5001);
    const image = `${own.address}/app:latest`;
    const app = { ...idle, image, volumes: ["/data"] };
    await using project = await LabProject.create(lab, "pulls", { "compose.yaml": { services: { app, twin: app } } });
    await publish(project, image, 1);
    await project.deploy("--yes");
    assert.equal(own.pulls(), 1);
    const placement = await project.shell("docker service inspect -f '{{.Spec.TaskTemplate.Placement}}' pulls_app");
    assert.match(placement, /\{(?:amd64|arm64) linux\}/);
    assert.match(await project.deploy("--pull"), unchanged);
    assert.equal(own.pulls(), 1);

    await publish(project, image, 2);
    assert.match(await project.deploy("--pull", "--dry-run"), /app.image: warning: \S+ now names another image/);
    project.write({ "compose.yaml": { services: { app, twin: app, added: app } } });
    assert.doesNotMatch(await project.deploy("--yes"), /another image/);
    assert.deepEqual([await releaseOf("pulls_app"), await releaseOf("pulls_added")], ["1", "1"]);
    await project.deploy("--yes", "--pull", "twin");
    assert.deepEqual([await releaseOf("pulls_app"), await releaseOf("pulls_twin"), own.pulls()], ["2", "2", 2]);
    assert.match((await project.tryDeploy("--pull", "always")).stderr, /--pull always: no such service/);
  });

  test("ignore another manager's stale tag, also after stack rm, and follow its pull", async () => {
    const image = `${registry.address}/stale:latest`;
    await using project = await LabProject.create(lab, "stale", {
      "compose.yaml": { services: { app: { ...idle, image, pull_policy: "missing" } } },
    });
    // The stale tag names the more recently created image, as after a release that was withdrawn.
    await project.shell(`docker commit -c 'ENV RELEASE=1' source ${image}-good`);
    await publish(project, image, 2);
    await lab.ok("worker-1", "pull", image);
    await project.shell(`docker tag ${image}-good ${image} && docker push -q ${image}`);
    await project.deploy("--yes");
    assert.equal(await releaseOf("stale_app"), "1");
    assert.match(await project.deploy(other), /keeps its image, because.*Nothing needs to change/s);
    await project.shell("docker stack rm stale");
    await project.deploy(other, "--yes");
    assert.equal(await releaseOf("stale_app"), "1");

    await publish(project, image, 3);
    await lab.ok("worker-1", "pull", image);
    await project.deploy(other, "--yes");
    assert.equal(await releaseOf("stale_app", "worker-1"), "3");
    assert.match(await project.deploy(), unchanged);
  });

  test("are built unless pull_policy or --no-build says otherwise", async () => {
    const image = `${registry.address}/both:1`;
    const build = { context: ".", platforms: ["linux/amd64", "linux/arm64", "linux/s390x"] };
    const file = (pull_policy?: string) => ({
      "compose.yaml": { services: { app: { ...idle, image, build, pull_policy } } },
    });
    const Dockerfile = "FROM busybox\nRUN true\nENV RELEASE=built";
    await using project = await LabProject.create(lab, "both", { ...file("always"), Dockerfile });
    assert.match(await project.deploy("--yes"), /the pull of \S+ failed/);
    assert.equal(await releaseOf("both_app"), "built");
    await publish(project, image, 1);
    await project.deploy("--yes");
    assert.equal(await releaseOf("both_app"), "1");
    project.write(file());
    assert.match(await project.deploy("--no-build"), unchanged);
    await project.deploy("--yes");
    assert.equal(await releaseOf("both_app"), "built");
    project.write({ Dockerfile: "FROM busybox\nRUN false" });
    assert.match(await project.deploy("--no-build"), unchanged);
    assert.match(await project.deploy("--no-build", other), unchanged);
  });

  test("take a newer base only with --pull", async () => {
    const base = `${registry.address}/base:1`;
    const app = { ...idle, build: { dockerfile_inline: `FROM ${base}\nLABEL a=b` } };
    await using project = await LabProject.create(lab, "base", { "compose.yaml": { services: { app, kept: app } } });
    await publish(project, base, 1);
    await project.deploy("--yes");
    await publish(project, base, 2);
    assert.doesNotMatch(await project.deploy("--dry-run", "--pull", "app"), unchanged);
    assert.match(await project.deploy(), unchanged);
    await project.deploy("--yes", "--pull", "app");
    assert.deepEqual([await releaseOf("base_app"), await releaseOf("base_kept")], ["2", "1"]);
    assert.match(await project.deploy(), unchanged);
  });

  test("are pulled by the nodes with --with-registry-auth, which restarts nothing", async () => {
    await using own = await registryOn(5002, true);
    const image = `${own.address}/private:1`;
    const file = (node: string) => ({
      "compose.yaml": {
        services: { app: { ...sleeper, image, deploy: { placement: { constraints: [`node.hostname==${node}`] } } } },
      },
    });
    await using project = await LabProject.create(lab, "auth", file("manager"));
    await project.shell(`echo secret | docker login --username anna --password-stdin ${own.address}`);
    await publish(project, image, 1);
    await project.shell("skein deploy --yes");
    const tasks = await project.taskIds();
    assert.match(await project.shell("skein deploy --with-registry-auth"), /Storing the registry credentials/);
    assert.deepEqual(await project.taskIds(), tasks);
    project.write(file("worker-1"));
    await project.shell("skein deploy --yes");
    // Without the credentials, the node would have fetched the image from the manager.
    assert.equal(own.pulls(), 2);
  });

  test("stay the same between Compose 2 and 5, which both create a missing directory", async (t) => {
    const programs = programsWithCompose5();
    if (!programs) return t.skip("Compose 5 comes from conda-forge, which needs micromamba, mamba or conda");
    const kept = { type: "bind", source: "./kept", target: "/kept", bind: { create_host_path: false } };
    const app = { ...sleeper, build: ".", volumes: ["./data:/data"] };
    await using project = await LabProject.create(lab, "five", {
      "compose.yaml": { services: { app, guarded: { ...idle, image: "busybox", volumes: [kept] } } },
      Dockerfile: "FROM busybox\nRUN date >/built",
    });
    const deployWith5 = (flag: string) => project.shell(`SKEIN_PROGRAMS=${programs} skein deploy ${flag}`);
    await deployWith5("--yes");
    assert.doesNotMatch(await project.shell("docker service inspect five_guarded"), /CreateMountpoint/);
    assert.match(await project.deploy(), unchanged);
    project.write({ Dockerfile: "FROM busybox\nRUN date >/rebuilt" });
    await project.deploy("--yes");
    assert.match(await deployWith5(""), unchanged);
  });

  test("show a failing health check while the task starts, where exec reaches it", async () => {
    const app = {
      ...sleeper,
      image: "busybox",
      healthcheck: { test: "cat /ready", interval: "1s", retries: 1 },
      deploy: { placement: { constraints: ["node.hostname==worker-1"] } },
    };
    await using project = await LabProject.create(lab, "slow", { "compose.yaml": { services: { app } } });
    const deployed = project.deploy("--yes");
    const output = /health check exited with 1: .*can't open '\/ready'/;
    await eventually("the task shows the output", async () =>
      output.test((await lab.try("manager", "service", "ps", "--no-trunc", "slow_app")).stdout),
    );
    assert.match(await project.shell("skein doctor || true"), output);
    await project.shell("docker exec slow_app.any true && docker exec slow_app.1 touch /ready");
    assert.match(await deployed, output);
    assert.doesNotMatch(await project.shell("docker service ps --no-trunc slow_app"), /health check|Failed/);
  });
});
