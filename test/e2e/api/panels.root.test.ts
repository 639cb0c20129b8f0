/**
 * The requests with which Dokploy, CapRover and Portainer install themselves, deploy, roll back, read logs and edit nodes, in
 * their order and with their surplus fields, through dockerode. With `--docker` the same run against Docker Engine.
 */
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { text } from "node:stream/consumers";
import { before, test } from "node:test";
import Docker, { type ServiceSpec, type Task } from "dockerode";
import { pack } from "tar-stream";
import { control, type EngineHost, skipControl } from "../../support/engine.ts";
import { eventually } from "../../support/wait.ts";
import { useLab } from "./lab.ts";

let host: EngineHost;
/** Dokploy and Portainer's agent name no API version. */
let docker: Docker;

before(async () => {
  host = await useLab();
  docker = new Docker({ socketPath: host.host("host").socket });
  await assert.rejects(docker.swarmInspect(), { statusCode: 503 });
  await docker.swarmInit({ AdvertiseAddr: "127.0.0.1", ListenAddr: "0.0.0.0" });
});

const SECOND = 1e9;
/** Prints its release, serves it on port 80, and reports SIGHUP. */
const app = `trap exit TERM; trap "echo reloaded" HUP; echo "release $RELEASE" | tee /tmp/index.html; httpd -h /tmp
  while :; do sleep 1 & wait; done`;

const tasksOf = (name: string) => docker.listTasks({ filters: { service: [name], "desired-state": ["running"] } });
const containerOf = (task: Task) => task.Status.ContainerStatus?.ContainerID ?? "";

/** The only task of a service, when it runs this release and no update is in progress. */
function settled(name: string, release = ""): Promise<Task> {
  return eventually(`${name} runs release ${release}`, async () => {
    const [task, ...others] = await tasksOf(name);
    const { UpdateStatus, Spec } = await docker.getService(name).inspect();
    const isCurrent = task?.Spec.ForceUpdate === Spec.TaskTemplate.ForceUpdate;
    const hasRelease = !release || task?.Spec.ContainerSpec.Env?.includes(`RELEASE=${release}`);
    const isIdle = !["updating", "rollback_started"].includes(UpdateStatus?.State ?? "");
    return others.length === 0 && isCurrent && hasRelease && isIdle && task?.Status.State === "running" && task;
  });
}

/** Sends the update that `change` builds from the current service; the managers' own writes may overtake its version. */
async function update(client: Docker, name: string, change: (spec: ServiceSpec, version: number) => object) {
  const service = client.getService(name);
  await eventually(`${name} accepts an update`, async () => {
    const { Spec, Version } = await service.inspect();
    return service.update(change(Spec, Version.Index)).catch((error) => {
      if (!/out of sequence/.test(String(error))) throw error;
      return false;
    });
  });
}

const serves = (container: string, url: string, release: string) =>
  eventually(`${url} serves release ${release}`, async () => {
    // Docker's virtual IPs need IPVS, which not every kernel has.
    const { stdout } = await host.attempt("exec", container, "curl", "-sm3", control ? `tasks.${url}` : url);
    return stdout === `release ${release}\n`;
  });

const logged = (name: string, options: object, line: RegExp) =>
  eventually(`${name} logs ${line}`, async () => {
    return line.test(String(await docker.getService(name).logs({ stdout: true, stderr: true, ...options })));
  });

test("Dokploy: installs, deploys, redeploys, rolls back, runs a database and reads logs", async () => {
  await assert.rejects(docker.getNetwork("dokploy-network").inspect(), { statusCode: 404 });
  await docker.createNetwork({ Attachable: true, Name: "dokploy-network", Driver: "overlay" });
  const proxy = await docker.createContainer({
    name: "dokploy-traefik",
    Image: "alpine",
    Cmd: ["sh", "-c", app],
    NetworkingConfig: { EndpointsConfig: { "dokploy-network": {} } },
    ExposedPorts: { "80/tcp": {}, "443/udp": {} },
    HostConfig: {
      RestartPolicy: { Name: "always" },
      Binds: [`${host.host("host").socket}:/var/run/docker.sock`],
      PortBindings: { "80/tcp": [{ HostPort: "80" }], "443/udp": [{ HostPort: "443" }] },
    },
  });
  await proxy.start();

  const authconfig = { username: "deploy", password: "secret", serveraddress: "" };
  const settings = (Name: string, release: string, command = app) => ({
    authconfig,
    Name,
    TaskTemplate: {
      ContainerSpec: {
        // Dokploy's spelling.
        HealthCheck: { Test: ["CMD", "true"], Interval: SECOND / 2 },
        Image: "alpine:latest",
        Env: [`RELEASE=${release}`],
        Command: ["sh"],
        Args: ["-c", command],
        Mounts: [{ Type: "volume", Source: `${Name}-data`, Target: "/data" }],
      },
      Networks: [{ Target: "dokploy-network" }],
      Placement: { Constraints: ["node.role==manager"] },
      Resources: { Limits: {}, Reservations: {} },
    },
    Mode: { Replicated: { Replicas: 1 } },
    RollbackConfig: { Parallelism: 1, Order: "start-first", Monitor: SECOND },
    UpdateConfig: { Parallelism: 1, Order: "start-first", FailureAction: "rollback", Monitor: SECOND },
    EndpointSpec: { Ports: [] as object[] },
  });
  /** A rollback redeploys older settings. Dokploy treats any update error as a missing service. */
  const deploy = (desired: ReturnType<typeof settings>) =>
    update(docker, desired.Name, (spec, version) => ({
      version,
      ...desired,
      TaskTemplate: { ...desired.TaskTemplate, ForceUpdate: (spec.TaskTemplate.ForceUpdate ?? Number.NaN) + 1 },
    }));

  await assert.rejects(deploy(settings("shop", "1")), { statusCode: 404 });
  await docker.createService(authconfig, settings("shop", "1"));
  await assert.rejects(docker.createService(settings("shop", "1")), { statusCode: 409 });
  const tasks = [await settled("shop", "1")];
  for (const release of ["2", "1"]) {
    await deploy(settings("shop", release));
    tasks.push(await settled("shop", release));
    await serves(proxy.id, "shop", release);
  }
  assert.equal(new Set(tasks.map(({ ID }) => ID)).size, 3);
  await deploy(settings("shop", "broken", "exit 1"));
  await eventually(
    "the failed release is rolled back",
    async () => (await docker.getService("shop").inspect()).UpdateStatus?.State === "rollback_completed",
  );
  await serves(proxy.id, "shop", "1");
  assert.match(await host.docker("service", "logs", "--timestamps", "--raw", "--tail", "100", "shop"), /Z release 2$/m);

  const port = { Protocol: "tcp", TargetPort: 80, PublishedPort: 5432, PublishMode: "host" };
  const database = {
    ...settings("db", "1"),
    UpdateConfig: { Parallelism: 1, Order: "stop-first", FailureAction: "rollback", Monitor: SECOND },
    EndpointSpec: { Mode: "dnsrr", Ports: [port] },
  };
  await docker.createService(database);
  await host.docker("exec", containerOf(await settled("db", "1")), "sh", "-c", "echo rows >/data/table");
  await deploy(database);
  const redeployed = containerOf(await settled("db", "1"));
  assert.equal(await host.docker("exec", redeployed, "cat", "/data/table"), "rows");
  const filters = ["--filter", "status=running", "--filter", "label=com.docker.swarm.service.name=db"];
  assert.equal(await host.docker("ps", "-q", "--no-trunc", ...filters), redeployed);
  await host.docker("service", "rm", "shop", "db");
  await proxy.remove({ force: true });
});

test("CapRover: installs itself by updates, builds, deploys, reloads its proxy, reads logs and labels a node", async () => {
  const { ApiVersion } = await docker.version();
  const captain = new Docker({
    socketPath: host.host("host").socket,
    version: ApiVersion < "1.44" ? "v1.41" : "v1.44",
  });
  const leader = (await captain.listNodes()).find(({ ManagerStatus }) => ManagerStatus?.Leader);
  assert.ok(leader?.Description.Resources.NanoCPUs && leader.Description.Engine.EngineVersion);
  assert.match((await captain.swarmInspect()).JoinTokens.Worker, /^SWMTKN-1-/);
  const ports = ["tcp", "udp"].map((Protocol) => ({ Protocol, TargetPort: 80, PublishedPort: 3000 }));
  await captain.createService({
    name: "captain-captain",
    TaskTemplate: {
      ContainerSpec: {
        Image: "alpine",
        Command: ["sh", "-c", app],
        Env: ["RELEASE=0"],
        Mounts: [{ Source: host.scratch, Target: "/captain", Type: "bind", ReadOnly: false, Consistency: "default" }],
      },
      Resources: { Reservation: { MemoryBytes: 100 << 20 } },
      Placement: { Constraints: [`node.id == ${leader.ID}`] },
      LogDriver: { Name: "json-file", Options: { "max-size": "512m" } },
    },
    EndpointSpec: { Ports: ports },
  });
  assert.equal((await settled("captain-captain", "0")).NodeID, leader.ID);

  /** CapRover sends the inspected spec back, with the version and credentials added to it. */
  const change = (release: string, container: object, task: object = {}) =>
    update(captain, "captain-captain", (spec, version) => {
      const own = { Env: [`RELEASE=${release}`], Labels: { randomLabelForceUpdate: release } };
      const ContainerSpec = { ...spec.TaskTemplate.ContainerSpec, ...own, ...container };
      return {
        ...spec,
        version,
        authconfig: { username: "", password: "", serveraddress: "docker.io/v1" },
        TaskTemplate: { ...spec.TaskTemplate, ...task, ContainerSpec },
        UpdateConfig: { Order: "stop-first", Monitor: SECOND },
      };
    });
  const name = "captain-overlay-network";
  const network = await captain.createNetwork({
    Name: name,
    CheckDuplicate: true,
    Driver: "overlay",
    Attachable: true,
  });
  const salt = await captain.createSecret({ Name: "captain-salt", Labels: {}, Data: btoa("salt") });
  const File = { Name: "captain-salt", UID: "0", GID: "0", Mode: 0o444 };
  const Networks = [{ Target: network.id, Aliases: ["srv-captain--app"] }];
  await change("1", { Secrets: [{ File, SecretID: salt.id, SecretName: "captain-salt" }] }, { Networks });
  await settled("captain-captain", "1");

  const context = pack();
  context.entry({ name: "Dockerfile" }, "FROM alpine\nARG FLAVOUR\nRUN echo $FLAVOUR >/flavour\n");
  context.finalize();
  const output = await text(
    await captain.buildImage(context, { t: "img-app", buildargs: { FLAVOUR: "mint" }, version: "2" }),
  );
  assert.doesNotMatch(output, /"error"/);
  await captain.getImage("img-app").tag({ repo: "img-app", tag: "2" });
  await change("2", { Image: "img-app:2" });
  const running = captain.getContainer(containerOf(await settled("captain-captain", "2")));
  await captain.pruneContainers();
  const streams = { AttachStdin: false, AttachStdout: true, AttachStderr: true, Tty: true };
  const exec = await running.exec({ ...streams, Cmd: ["cat", "/flavour", "/run/secrets/captain-salt"] });
  assert.equal(await text(await exec.start({ Detach: false, Tty: true })), "mint\r\nsalt");
  await serves(running.id, "srv-captain--app", "2");
  await running.kill({ signal: "HUP" });
  await logged("captain-captain", { tail: 500, follow: false, timestamps: true }, /Z reloaded\n/);

  const sticky = await captain.createContainer({
    name: "captain-netdata",
    Image: "alpine",
    Env: [],
    Cmd: ["sh", "-c", app],
    HostConfig: {
      CapAdd: ["SYS_PTRACE"],
      SecurityOpt: ["apparmor:unconfined"],
      NetworkMode: name,
      RestartPolicy: { Name: "always" },
    },
  });
  await sticky.start();
  await sticky.stop({ t: 2 });
  await assert.rejects(sticky.stop({ t: 2 }), { statusCode: 304 });
  await sticky.remove({ force: true });

  const node = captain.getNode(leader.ID);
  const { Spec, Version } = await node.inspect();
  await node.update({ ...Spec, version: Version.Index, Name: "captain", Labels: { gpu: "no" } });
  assert.deepEqual((await node.inspect()).Spec, { ...Spec, Name: "captain", Labels: { gpu: "no" } });
  await captain.getService("captain-captain").remove();
});

test("Portainer: creates, edits and rolls back a service, reads logs, and saves a node, a secret and the swarm", async () => {
  const form = { Driver: "overlay", CheckDuplicate: true, Internal: false, Attachable: false, EnableIPv6: false };
  const networks = [];
  for (const Name of ["front", "back"]) {
    networks.push(await docker.createNetwork({ ...form, Name, IPAM: { Driver: "default", Config: [] }, Options: {} }));
  }
  await docker.createService({
    Name: "blog",
    TaskTemplate: {
      ContainerSpec: {
        Image: "alpine:latest",
        Command: ["sh", "-c", app],
        Env: ["RELEASE=1"],
        Secrets: [],
        Configs: [],
        Mounts: [
          { Type: "bind", Source: host.scratch, Target: "/host", ReadOnly: true, Id: "row-1" },
          {
            Type: "volume",
            Source: "blog",
            Target: "/v",
            VolumeOptions: { Labels: null, DriverConfig: { Name: "local", Options: null } },
          },
        ],
      },
      Placement: { Constraints: [], Preferences: [] },
      Resources: { Limits: {}, Reservations: {} },
      RestartPolicy: { Condition: "any", Delay: 5 * SECOND, MaxAttempts: 0, Window: 0 },
      LogDriver: { Name: "json-file" },
    },
    Mode: { Replicated: { Replicas: 1 } },
    Networks: [{ Target: "front" }],
    UpdateConfig: { Parallelism: 1, Delay: 0, FailureAction: "pause", Order: "stop-first", Monitor: SECOND },
    RollbackConfig: { Parallelism: 1, Monitor: SECOND },
    EndpointSpec: { Ports: [{ Protocol: "tcp", PublishMode: "ingress", TargetPort: 80 }] },
  });
  const networksOf = async (release: string) => {
    const { NetworkSettings } = await docker.getContainer(containerOf(await settled("blog", release))).inspect();
    return Object.keys(NetworkSettings.Networks).sort();
  };
  assert.deepEqual(await networksOf("1"), ["front", "ingress"]);

  // Portainer's pages send the version only in the query, and their own UI state in the body.
  const Networks = networks.map(({ id }) => ({ Target: id }));
  await update(docker, "blog", (spec, version) => {
    const ContainerSpec = { ...spec.TaskTemplate.ContainerSpec, Env: ["RELEASE=2"], Hosts: [] };
    const TaskTemplate = { ...spec.TaskTemplate, ContainerSpec, Networks, LogDriver: null };
    return { _query: { version }, _body: { ...spec, registryId: 3, Networks, TaskTemplate } };
  });
  assert.deepEqual(await networksOf("2"), ["back", "front", "ingress"]);
  await logged("blog", { tail: 100, since: 1 }, /release 2\n/);
  await update(docker, "blog", (spec, version) => ({ _query: { version, rollback: "previous" }, _body: spec }));
  assert.deepEqual(await networksOf("1"), ["front", "ingress"]);

  const [{ ID = "" } = {}] = await docker.listNodes();
  const save = async (Availability: string) => {
    const { Spec, Version } = await docker.getNode(ID).inspect();
    const _body = {
      Name: Spec.Name,
      Availability,
      Role: Spec.Role,
      Labels: { rack: "a" },
      Id: ID,
      Version: Version.Index,
    };
    await docker.getNode(ID).update({ _query: { version: Version.Index }, _body });
    const saved = (await docker.getNode(ID).inspect()).Spec;
    assert.deepEqual([saved.Availability, saved.Labels], [Availability, { rack: "a" }]);
  };
  await save("drain");
  await eventually("the drained node has no task", async () => (await tasksOf("blog")).every(({ NodeID }) => !NodeID));
  await docker.getService("blog").remove();
  await save("active");

  const secret = docker.getSecret((await docker.createSecret({ Name: "key", Data: btoa("k") })).id);
  const stored = await secret.inspect();
  await secret.update({ ...stored.Spec, version: stored.Version.Index, Labels: { owner: "ops" } });
  assert.deepEqual((await secret.inspect()).Spec.Labels, { owner: "ops" });
  const swarm = await docker.swarmInspect();
  await docker.swarmUpdate({ ...swarm.Spec, version: swarm.Version.Index, rotateWorkerToken: true });
  assert.notEqual((await docker.swarmInspect()).JoinTokens.Worker, swarm.JoinTokens.Worker);
});

const DOCKER = "/var/lib/docker";

test("Portainer's agent, a log collector and a backup job bind Docker's directories", skipControl, async () => {
  // A Docker Engine of this machine, or of another lab, leaves files there; the lab host has its own mount namespace.
  if (existsSync(DOCKER)) assert.equal((await host.in("host", "mount", "-n", "-t", "tmpfs", "empty", DOCKER)).code, 0);
  await host.docker("run", "--name", "writer", "-v", "files:/v", "alpine", "sh", "-c", "echo stored >/v/a; echo hello");
  await docker.createNetwork({ Name: "agent_network", Driver: "overlay", Attachable: true });
  const bind = (path: string) => ({ Type: "bind", Source: path, Target: path });
  await docker.createService({
    Name: "agent",
    Mode: { Global: {} },
    TaskTemplate: {
      ContainerSpec: {
        Image: "alpine",
        Command: ["sh", "-c", app],
        ReadOnly: true,
        Mounts: [
          ...[bind(`${DOCKER}/volumes`), { ...bind(`${DOCKER}/containers`), ReadOnly: true }],
          { Type: "tmpfs", Target: "/tmp", TmpfsOptions: { Options: [["exec"]] } },
        ],
      },
      Networks: [{ Target: "agent_network" }],
      Placement: { Constraints: ["node.platform.os == linux"] },
    },
  });
  const agent = containerOf(await settled("agent"));
  const inAgent = (script: string) => host.docker("exec", agent, "sh", "-c", script);
  assert.equal(await inAgent(`cat ${DOCKER}/volumes/files/_data/a`), "stored");
  await inAgent(`echo uploaded >${DOCKER}/volumes/files/_data/b`);
  assert.equal(await host.docker("run", "--rm", "-v", "files:/v", "alpine", "cat", "/v/b"), "uploaded");
  const id = await host.inspect("writer", "{{.Id}}");
  assert.equal(JSON.parse(await inAgent(`cat ${DOCKER}/containers/${id}/*-json.log`)).log, "hello\n");
  assert.equal(JSON.parse(await inAgent(`cat ${DOCKER}/containers/${id}/config.v2.json`)).Name, "/writer");
  assert.match(await inAgent(`cat ${await host.inspect("writer", "{{.LogPath}}")}`), /hello/);
  assert.equal(await inAgent(`cat ${await host.inspect("files", "{{.Mountpoint}}")}/a`), "stored");
  assert.equal(await inAgent("cp /bin/busybox /tmp/echo && /tmp/echo executable"), "executable");

  const backup = "ls /src; cat /src/volumes/files/_data/a; touch /src/x /src/volumes/x 2>&1 | grep -c Read-only";
  const listed = await host.docker("run", "--rm", "-v", `${DOCKER}/:/src`, "alpine", "sh", "-c", backup);
  assert.deepEqual(listed.split("\n"), ["containers", "volumes", "stored", "2"]);
  await host.docker("rm", "writer");
  await host.docker("volume", "rm", "files");
  assert.doesNotMatch(await inAgent(`ls ${DOCKER}/volumes`), /files/);
  // The directory is deleted in the background, after the container's layer.
  await eventually("its directory is gone", async () => !(await inAgent(`ls ${DOCKER}/containers`)).includes(id));
  assert.equal((await host.in("host", "ls", "-A", DOCKER)).stdout, "");
});
