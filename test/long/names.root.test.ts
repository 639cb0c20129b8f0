/** What a name means: between stacks on a shared network, and while the members of a real etcd cluster start. */
import assert from "node:assert/strict";
import { copyFileSync, realpathSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { locateProgram } from "../../src/base/process/programs.ts";
import { LabProject } from "../support/compose-project.ts";
import { TestLab } from "../support/lab.ts";
import { consistently, despiteErrors, eventually } from "../support/wait.ts";

let lab: TestLab;

before(async () => {
  lab = await TestLab.up("names", "10.83.1.0/24", { hosts: 3 });
  await lab.swarm();
});
after(() => lab?.[Symbol.asyncDispose]());

const manager = (line: string) => lab.ok("manager", ...line.split(" "));
const onNode = (name: string) => ({ placement: { constraints: [`node.hostname==${name}`] } });
const box = { image: "busybox", init: true, command: "sleep 9999" };
const says = (text: string) => ({
  ...box,
  command: ["sh", "-c", `echo ${text} >/tmp/index.html; exec httpd -f -h /tmp`],
});

/** The running container whose name begins with `prefix`, on any host. */
const containerOf = (prefix: string) =>
  eventually(`${prefix} runs`, async () => {
    for (const { name: host } of lab.lab.spec.hosts) {
      const id = await lab.ok(host, "ps", "--quiet", "--filter", `name=${prefix}.`);
      if (id !== "") return { host, id, sh: (line: string) => lab.try(host, "exec", id, "sh", "-c", line) };
    }
    return undefined;
  });
type Container = Awaited<ReturnType<typeof containerOf>>;

/** The distinct responses to twenty requests. */
const answers = async (client: Container, name: string) =>
  (await client.sh(`for i in $(seq 20); do timeout 3 busybox wget -qO- ${name}; done | sort -u | xargs`)).stdout.trim();
const becomes = (client: Container, name: string, expected: string) =>
  eventually(`${name} leads to "${expected}"`, async () => (await answers(client, name)) === expected);

test("a stack's name never leads to another stack while its service exists", async () => {
  await manager("network create -d overlay proxy");
  const file = (services: object) => ({ version: "3.9", services, networks: { proxy: { external: true } } });
  const networks = ["proxy", "default"];
  const web = { ...box, networks, ports: ["8290:80"], deploy: onNode("worker-1") };
  await using project = await LabProject.create(lab, "shop", {
    "blog.yml": file({ api: { ...says("blog"), networks } }),
    "web.yml": file({ web }),
    "shop.yml": file({ web, api: { ...says("shop"), deploy: { replicas: 0 } } }),
  });
  const deploy = (name: string, stack: string) =>
    project.shell(`docker stack deploy -d --resolve-image never -c ${name}.yml ${stack}`);
  await deploy("blog", "blog");
  await deploy("web", "shop");
  const client = await containerOf("shop_web");
  await becomes(client, "api", "blog");

  await deploy("shop", "shop");
  await becomes(client, "api", "");
  assert.match((await project.tryShell("skein trace shop_web.1 api:80")).stdout, /shop_api has no healthy task/);
  await Promise.all([
    project.shell("skein lab restart --name names worker-1"),
    consistently(
      "api is unknown",
      async () => {
        const { stdout } = await lab.try("worker-1", "exec", client.id, "busybox", "wget", "-qO-", "api");
        return stdout === "";
      },
      8_000,
    ),
  ]);
  assert.deepEqual([await answers(client, "api"), await answers(client, "tasks.api")], ["", ""]);
  for (const name of ["blog_api", "api.proxy"]) await becomes(client, name, "blog");

  await manager("service scale -d shop_api=1");
  for (const name of ["api", "tasks.api"]) await becomes(client, name, "shop");
  assert.equal((await project.tryShell("skein trace shop_web.1 api:80")).code, 0);

  const vip = await manager("service inspect -f {{(index\t.Endpoint.VirtualIPs\t0).Addr}} shop_api");
  assert.match((await client.sh(`nslookup ${vip.split("/")[0]}`)).stdout, /name = shop_api\.shop_default/);
  assert.match((await client.sh("nslookup 10.0.0.250")).stdout, /NXDOMAIN/, "an address of ingress");

  await manager("service rm shop_api");
  await becomes(client, "api", "blog");
  await manager("stack rm blog");
});

test("a starting task stands in only for its service's name, and only while no task is healthy", async () => {
  const app = {
    ...says("$$(hostname)"),
    hostname: "app-{{.Task.Slot}}",
    ports: ["8291:80"],
    healthcheck: { test: "test -e /tmp/ok", interval: "1s" },
    deploy: { replicas: 2, placement: { constraints: ["node.role==worker"] } },
  };
  const services = { app, client: { ...box, deploy: onNode("manager") } };
  await using project = await LabProject.create(lab, "gate", { "compose.yaml": { services } });
  const deployed = project.tryDeploy("--yes");
  const client = await containerOf("gate_client");
  const published = async () => {
    const requests = `for i in $(seq 20); do curl -sm2 ${lab.host("worker-1").address}:8291; done | sort -u | xargs`;
    return (await lab.in("manager", "sh", "-c", requests)).stdout.trim();
  };
  for (const name of ["app", "tasks.app"]) await becomes(client, name, "app-1 app-2");
  assert.equal(await published(), "");
  const { stdout: trace } = await project.tryShell("skein trace gate_client.1 app:80");
  assert.match(trace, /go to starting tasks, because gate_app has no healthy task/);
  assert.match(trace, /reaches gate_app\.\d on/);

  await (await containerOf("gate_app.1")).sh("touch /tmp/ok");
  await eventually("the port is served", async () => (await published()) !== "");
  for (const name of ["app", "tasks.app"]) await becomes(client, name, "app-1");
  assert.deepEqual([await published(), await answers(client, "app-2")], ["app-1", "app-2"]);

  await (await containerOf("gate_app.2")).sh("touch /tmp/ok");
  await becomes(client, "app", "app-1 app-2");
  assert.equal((await deployed).code, 0);
});

/** The check passes only if the member has a leader, and a read through the quorum succeeds. */
function member(name: string, names: readonly string[]) {
  const flags = [
    `--name ${name} --data-dir /data/etcd`,
    `--listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://${name}:2380`,
    `--listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://${name}:2379`,
    `--initial-cluster ${names.map((peer) => `${peer}=http://${peer}:2380`).join(",")}`,
  ];
  return {
    image: "etcd-member",
    restart: "always",
    command: ["sh", "-c", `exec etcd ${flags.join(" ")}`],
    healthcheck: { test: "timeout 9 busybox wget -qO- 127.0.0.1:2379/health", interval: "5s", retries: 12 },
  };
}

const names = ["etcd-1", "etcd-2", "etcd-3"];
const clusters = {
  services: {
    tasks: names.map((name) => `services_${name}.1`),
    file: {
      services: Object.fromEntries(names.map((name) => [name, { ...member(name, names), volumes: [`${name}:/data`] }])),
      volumes: Object.fromEntries(names.map((name) => [name, {}])),
    },
  },
  replicas: {
    tasks: [1, 2, 3].map((slot) => `replicas_etcd.${slot}`),
    file: {
      services: {
        etcd: {
          ...member("$$(hostname)", names),
          hostname: "etcd-{{.Task.Slot}}",
          volumes: ["data:/data"],
          deploy: { replicas: 3 },
        },
      },
      volumes: { data: { name: "etcd-{{.Task.Slot}}" } },
    },
  },
};

for (const [name, { tasks, file }] of Object.entries(clusters)) {
  test(`etcd as three ${name} forms a quorum, and again after members have restarted or were updated`, async () => {
    await using project = await LabProject.create(lab, name, {
      "compose.yaml": file,
      "image/Dockerfile": "FROM busybox\nCOPY etcd /bin/",
    });
    const etcd = locateProgram("etcd") ?? assert.fail("no etcd");
    copyFileSync(realpathSync(etcd), join(project.directory, "image/etcd"));
    await project.shell("docker build -q -t etcd-member image");
    assert.match(await project.deploy("--yes"), /is ready/);

    const call = async (task: string, path: string, body: object) => {
      const line = `timeout 9 busybox wget -qO- --post-data '${JSON.stringify(body)}' 127.0.0.1:2379/v3/kv/${path}`;
      return (await (await containerOf(task)).sh(line)).stdout;
    };
    const [first = "", second = ""] = tasks;
    const key = btoa("key");
    const value = btoa(name);
    assert.match(await call(first, "put", { key, value }), /revision/);
    const recovers = async () => {
      for (const task of tasks) {
        await eventually(
          `${task} is healthy and has the value`,
          despiteErrors(async () => {
            const { host, id } = await containerOf(task);
            const health = await lab.ok(host, "inspect", "--format", "{{.State.Health.Status}}", id);
            return health === "healthy" && (await call(task, "range", { key })).includes(value);
          }),
        );
      }
    };
    const act = (command: string, ...chosen: string[]) =>
      Promise.all(chosen.map((task) => containerOf(task).then(({ host, id }) => lab.ok(host, command, id))));
    await recovers();
    await act("kill", first);
    await recovers();
    await act("restart", first, second);
    await recovers();
    await act("kill", ...tasks);
    await recovers();
    project.write({ "compose.yaml": JSON.stringify(file).replaceAll("exec etcd", "exec etcd --log-level warn") });
    assert.match(await project.deploy("--yes"), /is ready/);
    await recovers();
  });
}
