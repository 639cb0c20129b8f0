/**
 * `skein deploy` beside `stack deploy`, over TLS, with a registry, with shared or anonymous volumes, and through the loss
 * of a node. `--with case=PATTERN` selects.
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { type AddressInfo, connect } from "node:net";
import { pipeline } from "node:stream";
import { after, before, test as defineTest, describe } from "node:test";
import { createServer } from "node:tls";
import { terminate } from "../../src/base/process/process.ts";
import { findRoute } from "../../src/console-server/routes.ts";
import { stackRoutes } from "../../src/console-server/stacks/routes.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { writeCertificates } from "../support/certificates.ts";
import { LabProject } from "../support/compose-project.ts";
import { posingAs } from "../support/database-images.ts";
import { flags } from "../support/flags.ts";
import { TestLab } from "../support/lab.ts";
import { powerOff, powerOn } from "../support/machines.ts";
import { startRegistry } from "../support/registry.ts";
import { Terminal } from "../support/terminal.ts";
import { eventually, HANG_TIMEOUT_MS } from "../support/wait.ts";

const sleeper = { image: "busybox", init: true, command: "sleep 9999", restart: "always" };
const onNode = (name: string) => ({ deploy: { placement: { constraints: [`node.hostname==${name}`] } } });
let lab: TestLab;

function test(name: string, body: () => Promise<void>): void {
  if (new RegExp(flags.with.case ?? "").test(name)) defineTest(name, body);
}

/** Serves the manager's API on loopback with mutual TLS, and writes a client's files to `directory`. */
async function serveOverTls(directory: string, scope: DisposableStack): Promise<string> {
  const { server } = await writeCertificates(directory, ["server", "client"], ["127.0.0.1"]);
  const pems = { ca: readFileSync(server.ca), cert: readFileSync(server.cert), key: readFileSync(server.key) };
  const proxy = createServer({ ...pems, requestCert: true, allowHalfOpen: true }, (client) => {
    scope.defer(() => client.destroy());
    pipeline(client, connect(lab.host("manager").socket), client, () => {});
  });
  scope.defer(() => proxy.close());
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  return `tcp://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
}

before(async () => {
  lab = await TestLab.up("deploys", "10.198.2.0/24", { hosts: 2 });
  await lab.swarm();
});
after(() => lab?.[Symbol.asyncDispose]());

describe("skein deploy", { concurrency: true }, () => {
  test("leaves a service from stack deploy as it is, and removes one only with --prune", async () => {
    const kept = {
      ...sleeper,
      environment: { SLOT: "{{.Task.Slot}}" },
      volumes: ["data:/data", "/anonymous", "/etc/passwd:/users:ro"],
      secrets: ["key"],
      configs: ["key"],
      ports: ["8201:80"],
      healthcheck: { test: "true", interval: "2s" },
      deploy: { resources: { limits: { cpus: "0.3", memory: "50M" } } },
    };
    const contents = { key: { file: "key" } };
    const file = (services: object) => ({
      "compose.yaml": { version: "3.8", services, volumes: { data: {} }, secrets: contents, configs: contents },
    });
    await using project = await LabProject.create(lab, "old", {
      ...file({ kept, gone: sleeper, optional: sleeper }),
      key: "k",
    });
    await project.shell("docker stack deploy -c compose.yaml old");
    assert.match(await project.deploy(), /Nothing needs to change/);

    project.write(file({ kept, optional: { ...sleeper, profiles: ["tools"] } }));
    assert.match(await project.deploy(), /left over +service old_gone/);
    const names = () => project.shell("docker stack services --format '{{.Name}}' old");
    for (const answer of ["n", "y"]) {
      assert.match(await names(), /old_gone/);
      await using terminal = new Terminal(project.deployCommand("--prune"));
      await terminal.see(/remove +service old_gone.*\[y\/N\]/s);
      terminal.type(`${answer}\n`);
      assert.equal(await terminal.ended(), answer === "y" ? 0 : 1);
    }
    assert.equal(await names(), "old_kept\nold_optional\n");
  });

  test("lets a running migration finish when the deploy is repeated", async () => {
    const migrate = {
      image: "busybox",
      init: true,
      command: ["sh", "-c", "until [ -e /project/done ]; do sleep 1; done"],
      volumes: [".:/project"],
    };
    const file = (VERSION: string) => {
      const app = {
        ...sleeper,
        environment: { VERSION },
        depends_on: { migrate: { condition: "service_completed_successfully" } },
      };
      return { "compose.yaml": { services: { migrate, app } } };
    };
    await using project = await LabProject.create(lab, "again", file("1"));
    await project.tryDeploy("--yes", "--timeout=1s");
    const untilRunning = (name: string) =>
      eventually(`${name} runs`, async () =>
        (await project.shell(`docker service ps --format '{{.CurrentState}}' ${name}`)).includes("Running"),
      );
    await untilRunning("again_migrate");
    const tasks = () => project.shell("docker service ps --quiet again_migrate");
    const first = await tasks();
    project.write(file("2"));
    const { stdout } = await project.tryDeploy("--yes", "--timeout=1s");
    project.write({ done: "" });
    await untilRunning("again_app");
    assert.equal(await tasks(), first);
    assert.match(stdout, /continue +job again_migrate/);
  });

  test("stops a replaced service while a job writes to its volume, and recovers from a failed job", async () => {
    const file = (version: string) => {
      const log = (event: string) => `echo ${event} ${version} >>/data/log`;
      const volumes = ["data:/data"];
      const script = `sleep 3; ${log("migrate")}; [ ${version} != broken ]`;
      const migrate = { image: "busybox", volumes, command: ["sh", "-c", script] };
      const app = {
        ...sleeper,
        ...onNode("manager"),
        volumes,
        command: ["sh", "-c", `trap '${log("stop")}; exit' TERM; ${log("start")}; sleep 9999 & wait`],
        depends_on: { migrate: { condition: "service_completed_successfully" } },
      };
      return { "compose.yaml": { services: { migrate, app }, volumes: { data: {} } } };
    };
    await using project = await LabProject.create(lab, "store", file("1"));
    const newEvents = () => project.shell("docker exec store_app.1 sh -c 'cat /data/log; rm /data/log'");
    await project.deploy("--yes");
    assert.match(await project.deploy(), /Nothing needs to change/);
    assert.equal(await newEvents(), "migrate 1\nstart 1\n");

    project.write(file("2"));
    const plan = await project.deploy("--yes");
    assert.equal(await newEvents(), "stop 1\nmigrate 2\nstart 2\n");
    assert.match(plan, /stop +service store_app during store_migrate/);

    project.write(file("broken"));
    const { code, stderr } = await project.tryDeploy("--yes");
    assert.equal(code, 1);
    assert.match(stderr, /store_app stays stopped/);
    project.write(file("2"));
    await project.deploy("--yes");
    assert.equal(await newEvents(), "stop 2\nmigrate broken\nmigrate 2\nstart 2\n");
  });

  test("sends builds, files and secrets over TLS, and asks before it sends a writable directory", async () => {
    const build = { dockerfile_inline: "FROM busybox\nRUN echo built >/built" };
    const file = (volumes: string[]) => ({
      "production.yaml": {
        services: {
          app: { ...sleeper, image: "far", build, volumes, secrets: ["token"], configs: ["motd"], profiles: ["web"] },
        },
        secrets: { token: { environment: "TOKEN" } },
        configs: { motd: { content: "$$5\n" } },
      },
    });
    await using project = await LabProject.create(lab, "remote", { ...file([".:/src"]), values: "TOKEN='a$b\nc\n'" });
    using scope = new DisposableStack();
    const host = await serveOverTls(project.directory, scope);
    await project.shell(`mkdir certs && mv ca.pem certs && cd certs && mv ../client-cert.pem cert.pem && mv ../client-key.pem key.pem &&
      docker context create far --docker host=${host},ca=ca.pem,cert=cert.pem,key=key.pem`);
    const deploy = "skein deploy -f production.yaml -p far --profile web --env-file values --yes";
    const commands = {
      first: `DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH=certs ${deploy} -H ${host}`,
      second: `${deploy} --context far`,
    };
    assert.match(await project.shell(`! ${commands.first} 2>&1`), /copy it with --copy \./);

    for (const [key, command] of Object.entries(commands)) {
      project.write({ ...file(["./key:/etc/key:ro"]), key }, 0o600);
      assert.match(
        await project.shell(command),
        key === "first" ? /create +secret far_key/ : /restart +service far_app/,
      );
      const read = "docker exec far_app.1 sh -c 'stat -c %a /etc/key; cat /built /run/secrets/token /motd /etc/key'";
      assert.equal(await project.shell(read), `400\nbuilt\na$b\nc\n$5\n${key}`);
    }
  });

  test("reports what the managers would refuse before it creates anything", async () => {
    const services = {
      first: { ...sleeper, deploy: { placement: { constraints: ["nonsense"] } } },
      second: { ...sleeper, ports: ["8203:80"], deploy: { endpoint_mode: "dnsrr" } },
    };
    await using project = await LabProject.create(lab, "bad", { "compose.yaml": { services } });
    assert.match((await project.tryDeploy("--yes")).stderr, /service bad_first: .*\nservice bad_second: /);
    assert.doesNotMatch(await project.shell("docker network ls; docker service ls"), /bad_/);
  });

  test("resolves Compose's names from another node", async () => {
    const services = {
      "app.test": { ...sleeper, command: "httpd -f -h /etc", hostname: "inner", ...onNode("worker-1") },
      client: { ...sleeper, ...onNode("manager") },
    };
    await using project = await LabProject.create(lab, "names", { "compose.yaml": { services } });
    await project.deploy("--yes");
    for (const name of ["app.test", "names-app.test-1", "inner"])
      await eventually(
        `${name} responds`,
        async () => (await project.shell(`docker exec names_client.1 wget -qO- ${name}/hostname`)) === "inner\n",
      );
    assert.match(await project.deploy("--prune"), /Nothing needs to change/);
  });

  test("lists the files that Compose reports, and admits that there are others", async () => {
    const env_file = ["$STAGE.env", "$ABSOLUTE", ".env", { path: "missing.env", required: false }];
    const services = {
      app: { ...sleeper, env_file, label_file: "labels", ports: ["$PORT:80"] },
      off: { ...sleeper, env_file: "off.env", profiles: ["off"] },
    };
    await using project = await LabProject.create(lab, "files", { "compose.yaml": { services } });
    project.write({ ".env": `STAGE=live\nPORT=8204\nABSOLUTE=${project.directory}/full.env` });
    for (const name of ["live.env", "full.env", "off.env", "labels", "part/db.env"]) project.write({ [name]: "A=1" });
    const listed = async () =>
      /^Files: (.*)/m.exec(await project.deploy("--dry-run"))?.[1]?.replaceAll(`${project.directory}/`, "");
    const own = "compose.yaml, .env, live.env, full.env, labels";
    assert.equal(await listed(), own);
    project.write({
      "compose.yaml": { services, include: ["part/db.yaml"] },
      "part/db.yaml": { services: { db: { ...sleeper, env_file: "db.env" } } },
    });
    assert.equal(await listed(), `${own}, part/db.env, and any others that these refer to`);
  });

  test("prints the file that it would deploy, also without a swarm", async () => {
    const app = { ...sleeper, environment: { TEXT: "$$a {{b}}" }, volumes: ["/data", "./motd:/motd:ro"] };
    await using project = await LabProject.create(lab, "printed", { "compose.yaml": { services: { app } }, motd: "m" });
    project.write({ "stack.yaml": await project.deploy("--print") });
    assert.doesNotMatch(await project.shell("docker network ls; docker config ls; docker service ls"), /printed_/);
    await project.shell("docker stack deploy --resolve-image never -c stack.yaml printed");
    assert.match(await project.deploy(), /Nothing needs to change/);
    assert.equal(await project.shell("docker exec printed_app.1 sh -c 'echo $TEXT; cat /motd'"), "$a {{b}}\nm");

    project.write({
      "compose.yaml": { services: { app: { build: ".", configs: ["motd"] } }, configs: { motd: { content: "m" } } },
    });
    const { code, stdout, stderr } = await project.tryDeploy("--print", `--host=unix://${project.directory}/none`);
    assert.equal(code, 0, stderr);
    assert.match(stdout, /image: "printed-app"/);
    assert.match(stderr, /placeholder.*image was not read.*configs-motd: only skein deploy writes/s);
  });

  test("runs a private image on a worker", async () => {
    const { host, state } = hostOf(lab.lab, "manager");
    await using registry = await startRegistry({ scratch: host.stateDir, state }, 5001, {
      address: host.address,
      password: true,
    });
    const image = `${registry.address}/private:1`;
    await using project = await LabProject.create(lab, "private", {
      "compose.yaml": { services: { app: { ...sleeper, image, ...onNode("worker-1") } } },
      Dockerfile: "FROM busybox\nRUN echo private >/version",
    });
    await project.shell(`echo secret | docker login --username anna --password-stdin ${registry.address}`);
    await project.shell(`docker build -t ${image} . && docker push ${image} && docker rmi ${image}`);
    await project.shell("skein deploy --yes");
    assert.equal(await project.shell("docker exec private_app.1 cat /version"), "private\n");
    assert.match(await project.shell("skein deploy"), /Nothing needs to change/);
  });

  test("runs twins on one node, and a failed job once for each deploy", async () => {
    const twin = {
      ...sleeper,
      volumes: ["files:/files"],
      depends_on: { job: { condition: "service_completed_successfully" } },
    };
    const job = {
      image: "busybox",
      volumes: ["./new:/new"],
      command: "sh -c 'echo run >>/new/runs; test -e /new/pass'",
    };
    const file = { services: { left: twin, right: twin, job }, volumes: { files: {} } };
    await using project = await LabProject.create(lab, "twins", { "compose.yaml": file });
    assert.match((await project.tryDeploy("--yes")).stdout, /twins_job: its run failed/);
    project.write({ "new/pass": "" });
    await project.deploy("--yes");
    await project.shell("docker exec twins_left.1 touch /files/shared && docker exec twins_right.1 ls /files/shared");
    assert.match(await project.deploy(), /Nothing needs to change/);
    assert.equal(await project.shell("cat new/runs"), "run\nrun\n");
  });

  test("keeps a group together without a constraint, so that it can move", async () => {
    const services = {
      web: { ...sleeper, scale: 2, volumes: ["media:/media"] },
      worker: { ...sleeper, volumes: ["media:/media", "static:/static"] },
      proxy: { ...sleeper, volumes: ["static:/static:ro"] },
    };
    const file = { services, volumes: { media: {}, static: {} } };
    await using project = await LabProject.create(lab, "group", { "compose.yaml": file });
    assert.doesNotMatch(await project.deploy("--yes"), /runs only/);
    await project.shell(
      "docker exec group_web.2 touch /media/file && docker exec group_worker.1 cp /media/file /static",
    );
    await project.shell("skein service move group_web.1");
    assert.match(await project.deploy(), /Nothing needs to change/);
    assert.equal(await project.shell("docker exec group_proxy.1 ls /static"), "file\n");
  });

  test("refuses a second replica of a database, before any change", async () => {
    const server = { image: "alpine", command: ["sh", "-c", posingAs()] };
    const file = (db: object, others = {}) => ({
      "compose.yaml": {
        services: { db: { ...sleeper, ...server, volumes: ["data:/data"], ...db }, ...others },
        volumes: { data: {} },
      },
    });
    await using project = await LabProject.create(lab, "single", file({}));
    await project.deploy("--yes");
    project.write(file({ scale: 2 }, { added: sleeper }));
    const { code, stderr } = await project.tryDeploy("--yes");
    assert.equal(code, 1);
    assert.match(stderr, /single_db.*skein\.replica\.volumes=separate.*skein\.placement\.writers=multiple/);
    const routes = stackRoutes({ kind: "unix", path: lab.host("manager").socket });
    const db = { image: "busybox", command: "sleep 9999", volumes: ["data:/data"], deploy: { replicas: 2 } };
    const body = { file: JSON.stringify({ version: "3.8", services: { db }, volumes: { data: {} } }) };
    for (const action of ["compare", "deploy"]) {
      const { route, params } = findRoute(routes, "POST", `/api/stacks/single/${action}`);
      const request = {
        params,
        body,
        user: { name: "admin" },
        query: new URLSearchParams(),
        signal: new AbortController().signal,
      };
      await assert.rejects(
        async () => route.handle(request as never),
        /only one replica on the database in volume single_data/,
      );
    }
    assert.equal(await project.shell("docker stack services --format '{{.Replicas}}' single"), "1/1\n");
    project.write(file({ deploy: { replicas: 2, labels: { "skein.replica.volumes": "separate" } } }));
    await project.deploy("--yes");
    await project.shell("docker exec single_db.1 touch /data/row");
    assert.equal(await project.shell("docker exec single_db.2 ls /data"), "");
  });

  test("keeps an image's volume in the named one above it, unless Compose has given it its own", async () => {
    const app = { ...sleeper, image: undefined, build: ".", volumes: ["data:/data"] };
    const files = (deploy = {}) => ({
      "compose.yaml": { services: { app: { ...app, deploy } }, volumes: { data: {} } },
      Dockerfile: "FROM busybox\nVOLUME /data/db",
    });
    await using fresh = await LabProject.create(lab, "nested", files());
    assert.doesNotMatch(await fresh.deploy("--yes"), /nested_app_data/);
    await fresh.shell("docker exec nested_app.1 touch /data/db/row && docker service update -q --force nested_app");
    fresh.write(files({ labels: { "skein.placement.stay": "false" } }));
    await fresh.deploy("--yes");
    assert.doesNotMatch(await fresh.deploy(), /nested_app_data/);
    assert.equal(await fresh.shell("docker exec nested_app.1 ls /data/db"), "row\n");

    await using earlier = await LabProject.create(lab, "inner", files());
    await earlier.shell("docker compose up -d && docker exec inner-app-1 touch /data/db/row");
    await earlier.leaveCompose();
    await earlier.deploy("--yes");
    assert.equal(await earlier.shell("docker exec inner_app.1 ls /data/db"), "row\n");
  });

  test("starts a stopped server again, but not a finished script", async () => {
    const command = ["sh", "-c", "trap 'exit 0' TERM; sleep 9999 & wait"];
    const services = {
      server: { image: "busybox", command, ports: ["8202:80"], volumes: ["./out:/out"] },
      script: { image: "busybox", command: "sh -c 'echo run >>/out/runs'", volumes: ["./out:/out"] },
    };
    await using project = await LabProject.create(lab, "ended", { "compose.yaml": { services } });
    await project.deploy("--yes");
    await project.shell("docker stop $(docker ps --quiet --filter name=ended_server)");
    await eventually("the task has ended", async () =>
      /Complete/.test(await project.shell("docker service ps ended_server")),
    );
    assert.match(await project.deploy("--yes"), /start +service ended_server, which has stopped/);
    assert.equal(await project.shell("docker exec ended_server.1 cat /out/runs"), "run\n");
    assert.match(await project.deploy(), /--force ended_script.*Nothing needs to change/s);
  });

  test("finds each replica's anonymous volume, also after stack rm", async () => {
    const file = { services: { store: { ...sleeper, scale: 2, volumes: ["/data"], network_mode: "none" } } };
    await using project = await LabProject.create(lab, "kept", { "compose.yaml": file });
    await project.shell("docker compose up -d; for n in 1 2; do docker exec kept-store-$n touch /data/$n; done");
    await project.leaveCompose();
    for (let round = 0; round < 2; round++) {
      await project.deploy("--yes");
      assert.equal(await project.shell("for n in 1 2; do docker exec kept_store.$n ls /data; done"), "1\n2\n");
      await project.shell("docker compose rm --force; docker stack rm kept");
      await eventually("the stack is gone", async () => !(await project.shell("docker network ls")).includes("kept_"));
    }
  });

  test("builds with files from standard input and from a pipe", async () => {
    await using project = await LabProject.create(lab, "piped", {
      "base.yaml": { name: "piped", services: { app: { ...sleeper, image: undefined, build: "." } } },
      "override.yaml": { services: { app: { build: { args: { VERSION: "2" } } } } },
      Dockerfile: "FROM busybox\nARG VERSION=1\nRUN echo $VERSION >/version",
    });
    const version = () => project.shell("docker exec piped_app.1 cat /version");
    await project.shell("skein deploy --yes -f - <base.yaml");
    assert.equal(await version(), "1\n");
    await project.shell("bash -c 'skein deploy --yes -f base.yaml -f <(cat override.yaml)'");
    assert.equal(await version(), "2\n");
  });

  test("builds before it asks to stop Compose", async () => {
    await using project = await LabProject.create(lab, "early", {
      "compose.yaml": { services: { app: { ...sleeper, image: undefined, build: "." } } },
      Dockerfile: "FROM busybox",
    });
    await project.shell("docker compose up --detach");
    project.write({ Dockerfile: "FROM busybox\nRUN exit 42" });
    const { code, stdout, stderr } = await project.tryDeploy("--yes");
    assert.equal(code, 1);
    assert.match(stdout + stderr, /exit code: 42/);
    assert.doesNotMatch(stderr, /still runs under Compose/);
    await project.shell("docker compose down");
  });

  test("keeps a registry's image until the file asks for a pull", async () => {
    const { host, state } = hostOf(lab.lab, "manager");
    await using registry = await startRegistry({ scratch: host.stateDir, state }, 5000, { address: host.address });
    const image = `${registry.address}/app:1`;
    const file = (policy: string) => ({
      "compose.yaml": { services: { app: { ...sleeper, image, pull_policy: policy } } },
    });
    await using project = await LabProject.create(lab, "pulled", file("missing"));
    const publish = (version: number) => {
      project.write({ Dockerfile: `FROM busybox\nVOLUME /data\nRUN echo ${version} >/version` });
      return project.shell(`docker build -t ${image} . && docker push ${image} && docker rmi ${image}`);
    };
    await publish(1);
    assert.match(await project.deploy("--yes"), /create +volume pulled_app_data.*app:1@sha256:/s);
    await project.shell("docker exec pulled_app.1 cp /version /data/");
    await publish(2);
    assert.match(await project.deploy(), /Nothing needs to change/);
    project.write(file("always"));
    await project.deploy("--yes");
    assert.equal(await project.shell("docker exec pulled_app.1 cat /data/version /version"), "1\n2\n");
  });
});

test("without restart, a server fails over and survives a reboot, and a script is not repeated", async () => {
  // Like most servers, this one exits with 0 when its host shuts down.
  const server = { image: "busybox", command: ["sh", "-c", "trap 'exit 0' TERM; httpd -f -h /etc & wait"] };
  const services = {
    free: { ...server, ports: ["8205:80"] },
    pinned: { ...server, ports: ["8206:80"], volumes: ["data:/data"] },
    script: { image: "busybox", command: "sh -c 'echo run >>/data/runs'", volumes: ["data:/data"] },
  };
  await using project = await LabProject.create(lab, "boot", { "compose.yaml": { services, volumes: { data: {} } } });
  const runsOn = (node: string, service: string) =>
    eventually(`${service} runs on ${node}`, async () => (await lab.ok(node, "ps")).includes(`boot_${service}.`));
  const shutDown = async (node: string) => {
    const { daemon } = hostOf(lab.lab, node).state;
    assert.ok(daemon && (await terminate(daemon, "SIGPWR", HANG_TIMEOUT_MS)));
    await powerOff(lab, node);
  };
  await project.shell("docker node update --availability pause manager");
  await project.deploy("--yes");
  await project.shell("docker node update --availability active manager");

  await powerOff(lab, "worker-1");
  await runsOn("manager", "free");
  await powerOn(lab, "worker-1");
  await runsOn("worker-1", "pinned");

  for (const nodes of [["worker-1"], ["manager", "worker-1"]]) {
    for (const node of nodes) await shutDown(node);
    for (const node of nodes) await powerOn(lab, node);
    for (const port of [8205, 8206]) await lab.serves(port);
  }
  assert.match(await project.deploy(), /Nothing needs to change/);
  assert.equal(await project.shell("docker exec boot_pinned.1 cat /data/runs"), "run\n");
});

test("Compose 5.8's jobs run only on request, and its other keys reach the tasks", async () => {
  const networks = { default: { use_service_name_alias: false } };
  const web = { ...sleeper, networks, mem_limit: "64m", memswap_limit: "96m" };
  const probe = { build: { context: ".", no_cache_filter: ["last"] }, triggers: { manual: true } };
  const nightly = { image: "busybox", triggers: { schedule: [{ cron: "0 3 29 2 *", timezone: "Europe/Berlin" }] } };
  await using project = await LabProject.create(lab, "newer", {
    "compose.yaml": { services: { web }, jobs: { probe, nightly } },
    Dockerfile: `FROM busybox AS last\nCMD nslookup -type=a newer_web. && ! nslookup -type=a web. && echo "no alias"`,
  });
  await project.deploy("--yes");
  assert.equal(await project.shell("docker service ps --quiet newer_probe newer_nightly"), "");
  assert.match(await project.shell("skein job run newer_probe"), /no alias/);
  assert.match(await project.shell("docker inspect -f '{{.HostConfig.MemorySwap}}' newer_web.1"), /^100663296$/m);
  assert.match(await project.shell("docker service inspect newer_nightly"), /CRON_TZ=Europe\/Berlin 0 3 29 2 \*/);
  const tasks = await project.taskIds();
  await project.deploy("--yes");
  assert.deepEqual(await project.taskIds(), tasks);
});
