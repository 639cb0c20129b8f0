/** Services whose images are in no registry, or in one that is down: three managers, a worker and a Docker node. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { hostPlatform } from "../../src/base/platform.ts";
import { dockerCli } from "../../src/lab/docker.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { shapeLink } from "../../src/lab/link-shaping.ts";
import { runCommand } from "../../src/lab/process.ts";
import { sha256 } from "../../src/runtime/images/content.ts";
import { cable, ensureDaemon, fillDisk, freeDisk, killDaemon, onSmallDisk } from "../support/faults.ts";
import { soonStable, TestLab } from "../support/lab.ts";
import { isLong, longOnly } from "../support/long-form.ts";
import { ManagerLab } from "../support/manager-lab.ts";
import { debianCli } from "../support/programs.ts";
import { startRegistry } from "../support/registry.ts";
import { eventually } from "../support/wait.ts";

/** Debian 12's, which comes with the Docker Engine of the mixed tests. */
const OLD_CLI = debianCli;
const skeinHosts = ["m1", "m2", "m3", "w1"];
const scratch = mkdtempSync(join(tmpdir(), "skein-transfer-"));
let lab: ManagerLab;

before(async () => {
  const dockerd = isLong ? ["d1"] : [];
  lab = new ManagerLab(
    (await TestLab.up("imxfer", "10.165.0.0/24", { names: [...skeinHosts, ...dockerd], dockerd })).lab,
  );
  await onSmallDisk(lab, "w1", 300);
  await lab.initManagers();
  await joinAsWorker("w1");
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  rmSync(scratch, { recursive: true });
});

async function joinAsWorker(host: string): Promise<void> {
  const token = await lab.ok("m1", "swarm", "join-token", "-q", "worker");
  await lab.ok(host, "swarm", "join", "--token", token, `${lab.host("m1").address}:2377`);
}

/** Builds on `skein/box`, which every host has, with `bytes` of random data. Returns the id. */
async function build(host: string, tag: string, version: string, { bytes = 0, options = [] as string[] } = {}) {
  const dir = mkdtempSync(join(scratch, "build-"));
  mkdirSync(join(dir, "files"));
  writeFileSync(join(dir, "files/version"), version);
  writeFileSync(join(dir, "files/data"), randomBytes(bytes));
  const base = options.includes("--platform") ? "scratch" : "skein/box";
  writeFileSync(join(dir, "Dockerfile"), `FROM ${base}\nCOPY files /\nSTOPSIGNAL SIGKILL\nCMD ["sleep", "1000"]\n`);
  await lab.ok(host, "build", "-q", ...options, "-t", tag, dir);
  return await lab.ok(host, "image", "inspect", "-f", "{{.Id}}", tag);
}

async function deploy(host: string, { resolve = "always", cli = dockerCli() } = {}): Promise<string> {
  const file = join(scratch, "stack.yml");
  const policy = { parallelism: 0, monitor: "100ms" };
  const web = { image: "app", deploy: { mode: "global", update_config: policy, rollback_config: policy } };
  writeFileSync(file, JSON.stringify({ version: "3.8", services: { web } }));
  const args = ["stack", "deploy", "-c", file, "--resolve-image", resolve, "shop"];
  const { code, stdout, stderr } = await runCommand([cli, "-H", `unix://${lab.host(host).socket}`, ...args]);
  assert.equal(code, 0, stderr);
  return stdout + stderr;
}

const create = (host: string, name: string, ...args: string[]) =>
  lab.ok(host, "service", "create", "-d", "-q", ...soonStable, "--name", name, ...args);
const on = (host: string) => ["--constraint", `node.hostname==${host}`];
const ps = (service: string, format: string, host = "m1") =>
  lab.ok(host, "service", "ps", "--no-trunc", "--format", format, service);
const containerOf = (host: string, service: string) =>
  lab.ok(host, "ps", "-q", "--filter", `label=com.docker.swarm.service.name=${service}`);
const hasImage = async (host: string, ref: string) => (await lab.try(host, "image", "inspect", ref)).code === 0;

async function runs(service: string, version: string, hosts = skeinHosts): Promise<void> {
  const has = async (host: string) => {
    const id = await containerOf(host, service);
    return id !== "" && (await lab.try(host, "exec", id, "cat", "/version")).stdout === version;
  };
  for (const host of hosts) await eventually(`${service} runs ${version} on ${host}`, () => has(host));
}

const fails = (service: string, pattern: RegExp) =>
  eventually(`${service} reports ${pattern}`, async () => pattern.test(await ps(service, "{{.Error}}")));

/** The attributes of the last event in which `host` fetched `name` from another node. */
async function fetched(host: string, name: string): Promise<{ from: string; bytes: string }> {
  const window = ["--since", "1", "--until", String(Date.now() / 1000)];
  const lines = await lab.ok(
    host,
    "events",
    ...window,
    "--filter",
    "event=pull",
    "--format",
    "{{json .Actor.Attributes}}",
  );
  const events = lines.split("\n").map((line) => JSON.parse(line || "{}"));
  return events.findLast((event) => event.from && event.name.startsWith(name)) ?? assert.fail(`no fetch in: ${lines}`);
}

/** Points a tag at an index that lists its manifest, as most public tags do. */
async function wrapInIndex(url: string): Promise<void> {
  const mediaType = "application/vnd.docker.distribution.manifest.v2+json";
  const listType = "application/vnd.docker.distribution.manifest.list.v2+json";
  const manifest = Buffer.from((await lab.in("m1", "curl", "-sf", "-H", `Accept: ${mediaType}`, url)).stdout);
  const { os, architecture } = hostPlatform();
  const entry = { mediaType, digest: sha256(manifest), size: manifest.length, platform: { os, architecture } };
  const index = JSON.stringify({ schemaVersion: 2, mediaType: listType, manifests: [entry] });
  const put = await lab.in("m1", "curl", "-sSf", "-X", "PUT", "-H", `Content-Type: ${listType}`, "-d", index, url);
  assert.equal(put.code, 0, put.stderr);
}

async function removeServices(): Promise<void> {
  await lab.ok("m1", "service", "rm", ...(await lab.ok("m1", "service", "ls", "-q")).split("\n"));
}

test("an image built on a follower runs on every node, which fetch only the missing layers", async () => {
  await build("w1", "app", "a stale build");
  await build("m2", "app", "v1", { bytes: 100_000 });
  await deploy("m2");
  await runs("shop_web", "v1");
  assert.match(await deploy("m2"), /image app:latest needs no registry: nodes fetch [0-9a-f]{12} from m2/);
  const { bytes, from } = await fetched("w1", "app");
  assert.equal(from, "m2");
  assert.ok(Number(bytes) > 100_000 && Number(bytes) < 200_000, bytes);
  assert.equal(await lab.ok("m3", "ps", "--format", "{{.Image}}"), "app:latest");
  assert.equal(await lab.ok("w1", "run", "--rm", "app", "cat", "/version"), "a stale build", "the user's tag is kept");
});

test("an unchanged deploy replaces nothing, with each CLI and --resolve-image, on any manager", async () => {
  const tasks = await ps("shop_web", "{{.ID}} {{.DesiredState}}");
  await build("m2", "other", "unrelated");
  await lab.ok("m2", "tag", "app", "app");
  for (const [resolve, host] of Object.entries({ always: "m1", changed: "m2", never: "m3" })) {
    for (const cli of [dockerCli(), OLD_CLI]) await deploy(host, { resolve, cli });
  }
  assert.equal(await ps("shop_web", "{{.ID}} {{.DesiredState}}"), tasks);
});

test("a rebuilt tag rolls out, also if it was built on another manager", async () => {
  await build("m2", "app", "v2");
  await deploy("m2", { resolve: "never", cli: OLD_CLI });
  await runs("shop_web", "v2");
  await build("m3", "app", "v3");
  await deploy("m2", { resolve: "changed" });
  await runs("shop_web", "v3");
  await build("m3", "app", "v4");
  await deploy("m1", { cli: OLD_CLI });
  await runs("shop_web", "v4");
});

test("a rollback returns to the old image after the tag moved and every node pruned", async () => {
  for (const host of skeinHosts) {
    await lab.ok(host, "container", "prune", "-f");
    await lab.ok(host, "image", "prune", "-f");
  }
  const left = await lab.ok("m1", "images", "-q", "app");
  assert.equal(left.split("\n").length, 2, "only the current and the previous version remain");
  await lab.ok("m1", "service", "rollback", "-d", "shop_web");
  await runs("shop_web", "v3");
  await removeServices();
});

test("scaling keeps the image; --image and --force take the rebuilt tag, and a worker's newer build", async () => {
  await build("m1", "api", "v1");
  await create("m1", "api", "--constraint", "node.hostname!=m1", "--replicas-max-per-node", "1", "api");
  await build("m1", "api", "v2");
  await lab.ok("m1", "service", "scale", "-d", "api=3");
  await runs("api", "v1", ["m2", "m3", "w1"]);
  await lab.ok("m1", "service", "update", "-d", "--image", "api", "--update-parallelism", "0", "api");
  await runs("api", "v2", ["w1"]);
  await build("w1", "api", "the worker's own");
  await lab.ok("m1", "service", "update", "-d", "--force", "api");
  await runs("api", "the worker's own", ["w1"]);
  await lab.ok("m1", "service", "update", "-d", "--label-add", "skein.image.source=swarm", "api");
  await runs("api", "v2", ["w1"]);
  await removeServices();
});

test("a corrupt copy is rejected, and an image for another platform says so", async () => {
  await build("m1", "broken", "v1", { bytes: 400_000 });
  const corrupt = `for f in $(find ${lab.host("m1").stateDir} -path '*/blobs/sha256/*' -size +400000c -size -450000c); do
    printf corrupt | dd of=$f bs=1 seek=5000 conv=notrunc; echo $f; done`;
  assert.notEqual((await lab.in("m1", "sh", "-c", corrupt)).stdout, "");
  await create("m1", "broken", ...on("w1"), "broken");
  await build("m1", "foreign", "v1", { options: ["--platform", "linux/s390x"] });
  await create("m1", "foreign", ...on("w1"), "foreign");
  await fails(
    "broken",
    /No such image: broken:latest: the copy on m1 was rejected: filesystem layer verification failed/,
  );
  assert.equal(await lab.ok("w1", "images", "-q", "broken"), "");
  await fails(
    "foreign",
    /image foreign:latest was built for linux\/s390x, but this node is linux\/\w+: build it with --platform/,
  );
  await removeServices();
});

test("a task moves while the registry refuses it or is down; disk pressure then removes only what tasks fetched", async () => {
  const m1 = lab.host("m1");
  await using registry = await startRegistry({ scratch, state: hostOf(lab.lab, "m1").state }, 5000, {
    address: m1.address,
  });
  const name = `${registry.address}/lib`;
  await build("m1", name, "pushed");
  await lab.ok("m1", "push", "-q", name);
  await lab.ok("m1", "rmi", name);
  await wrapInIndex(`http://${registry.address}/v2/lib/manifests/latest`);
  await create("m1", "lib", ...on("m3"), name);
  await runs("lib", "pushed", ["m3"]);
  const pulled = `${registry.address}/pulled`;
  await build("m1", pulled, "pulled by a task and by a user");
  await lab.ok("m1", "push", "-q", pulled);
  await lab.ok("m1", "rmi", pulled);
  await create("m1", "pulled", ...on("w1"), "--no-resolve-image", pulled);
  await runs("pulled", "pulled by a task and by a user", ["w1"]);
  await lab.ok("w1", "pull", "-q", pulled);
  await using _ = await startRegistry({ scratch, state: hostOf(lab.lab, "m1").state }, 5001, {
    address: m1.address,
    password: true,
  });
  const unauthorized =
    "add table ip login { chain in { type nat hook prerouting priority -110; tcp dport 5000 redirect to 5001; }; }";
  assert.equal((await lab.in("m1", "nft", unauthorized)).stderr, "");
  await lab.ok(
    "m1",
    "service",
    "update",
    "-d",
    "--constraint-rm",
    "node.hostname==w1",
    "--constraint-add",
    "node.hostname==m2",
    "pulled",
  );
  await runs("pulled", "pulled by a task and by a user", ["m2"]);
  assert.equal((await fetched("m2", pulled)).from, "w1");
  assert.equal((await lab.in("m1", "nft", "delete table ip login")).stderr, "");
  const outage = "add table ip outage { chain in { type filter hook input priority -10; tcp dport 5000 drop; }; }";
  assert.equal((await lab.in("m1", "nft", outage)).stderr, "");
  await lab.ok(
    "m1",
    "service",
    "update",
    "-d",
    "--constraint-rm",
    "node.hostname==m3",
    "--constraint-add",
    "node.hostname==w1",
    "lib",
  );
  await runs("lib", "pushed", ["w1"]);
  assert.equal((await fetched("w1", name)).from, "m3");

  const versions = [await build("m1", "kept", "v1")];
  await create("m1", "kept", ...on("w1"), "kept");
  await runs("kept", "v1", ["w1"]);
  for (const version of ["v2", "v3"]) {
    versions.push(await build("m1", "kept", version));
    await lab.ok("m1", "service", "update", "-d", "--force", "kept");
    await runs("kept", version, ["w1"]);
  }
  const [oldest = "", previous = ""] = versions;
  const fromRegistry = await lab.ok("w1", "inspect", "-f", "{{.Image}}", await containerOf("w1", "lib"));
  await lab.ok("m1", "service", "rm", "lib", "pulled");
  await eventually(
    "only the history of one service remains",
    async () => (await lab.ok("w1", "ps", "-aq")).split("\n").length === 3,
  );
  await lab.ok("w1", "rm", await lab.ok("w1", "ps", "-aq", "--filter", `ancestor=${previous}`));
  await fillDisk(lab, "w1");
  for (const id of [oldest, fromRegistry])
    await eventually(`${id} is removed`, async () => !(await hasImage("w1", id)));
  await freeDisk(lab, "w1");
  for (const ref of [previous, pulled, "api", "app", "skein/hello"]) assert.ok(await hasImage("w1", ref), ref);
  await removeServices();
});

test(
  "a private registry's releases reach every replica, with stored credentials, with none, and while it is down",
  longOnly,
  async () => {
    await using running = new AsyncDisposableStack();
    const options = { address: lab.host("m1").address, password: true };
    const { address } = running.use(
      await startRegistry({ scratch, state: hostOf(lab.lab, "m1").state }, 5002, options),
    );
    const name = `${address}/private`;
    const asAnna = (host: string, ...args: string[]) => lab.ok(host, "--config", join(scratch, "anna"), ...args);
    const publish = async (host: string, version: string) => {
      await build(host, name, version);
      await asAnna(host, "push", "-q", name);
    };
    const update = (service: string, ...args: string[]) => lab.ok("m1", "service", "update", "-d", ...args, service);
    await asAnna("m1", "login", "-u", "anna", "-p", "secret", address);
    await publish("m2", "v1");
    await asAnna(
      "m1",
      "service",
      "create",
      "-d",
      ...soonStable,
      "--with-registry-auth",
      "--name",
      "stored",
      ...on("m3"),
      name,
    );
    await create("m1", "anonymous", ...on("w1"), name);
    await runs("anonymous", "v1", ["w1"]);
    await runs("stored", "v1", ["m3"]);

    await publish("m2", "v2");
    await lab.ok("m2", "rmi", name);
    await build("m1", name, "never pushed");
    await update("stored", "--image", name);
    await runs("stored", "v2", ["m3"]);
    await asAnna("m2", "pull", "-q", name);
    await update("anonymous", "--image", name);
    await runs("anonymous", "v2", ["w1"]);

    await running.disposeAsync();
    await lab.ok("m1", "service", "rollback", "-d", "anonymous");
    await runs("anonymous", "v1", ["w1"]);
    await update(
      "stored",
      "--image",
      name,
      "--constraint-rm",
      "node.hostname==m3",
      "--constraint-add",
      "node.hostname==m1",
    );
    await runs("stored", "v2", ["m1"]);
    await removeServices();
  },
);

test("a task serves while its node fetches the next release, and through a mistyped tag", async () => {
  const options = { address: lab.host("m1").address };
  await using registry = await startRegistry({ scratch, state: hostOf(lab.lab, "m1").state }, 5003, options);
  const name = `${registry.address}/site`;
  for (const [version, bytes] of Object.entries({ v1: 0, v2: 4_000_000 })) {
    await build("m1", `${name}:${version}`, version, { bytes });
    await lab.ok("m1", "push", "-q", `${name}:${version}`);
  }
  const exclusive = ["-p", "mode=host,published=8099,target=80", "--mount", "src=site,dst=/site"];
  await create("m1", "site", ...on("w1"), ...exclusive, `${name}:v1`);
  await runs("site", "v1", ["w1"]);
  await eventually("the task is running", async () => /^Running/.test(await ps("site", "{{.CurrentState}}")));
  const first = await containerOf("w1", "site");

  const mistyped = await lab.try("m1", "service", "update", "--image", `${name}:v22`, "site");
  assert.equal(mistyped.code, 1);
  assert.match(mistyped.stderr, /update paused due to failure/);
  assert.match(await ps("site", "{{.CurrentState}} {{.Error}}"), /Rejected .*No such image: .*site:v22/);
  await lab.ok("m1", "service", "rollback", "-q", "site");

  await shapeLink(lab.host("w1"), { rate: 2 });
  const fixed = lab.try("m1", "service", "update", "--image", `${name}:v2`, "site");
  try {
    await fails("site", /waiting for node w1 to fetch the image/);
    assert.equal(await containerOf("w1", "site"), first);
    assert.ok(!(await hasImage("w1", await lab.ok("m1", "images", "-q", `${name}:v2`))));
  } finally {
    await shapeLink(lab.host("w1"), {});
  }
  // The CLI does not print "converged" if the monitoring period ends between two of its polls.
  const { code, stderr } = await fixed;
  assert.equal(code, 0, stderr);
  const state = () => lab.ok("m1", "service", "inspect", "-f", "{{.UpdateStatus.State}}", "site");
  await eventually("the update is complete", async () => (await state()) === "completed");
  await runs("site", "v2", ["w1"]);
  assert.ok(!(await hasImage("w1", `${name}:v2`)), "no tag is set");
  await removeServices();
});

test("a secret that a placeholder replaced is recovered as the manual describes", async () => {
  const [key, file] = [join(scratch, "key.txt"), join(scratch, "vault.yml")];
  const db = {
    image: "skein/box",
    command: "sleep 1000",
    stop_signal: "KILL",
    secrets: ["key"],
    deploy: { update_config: { monitor: "100ms" } },
  };
  writeFileSync(file, JSON.stringify({ services: { db }, secrets: { key: { file: key } } }));
  const reads = (text: string) =>
    eventually(
      `the task reads ${text}`,
      async () => (await lab.try("m1", "exec", "vault_db.1", "cat", "/run/secrets/key")).stdout === text,
    );
  const deployWith = async (text: string) => {
    writeFileSync(key, text);
    const { code, stderr } = await lab.try("m1", "stack", "deploy", "-c", file, "vault");
    assert.equal(code, 0, stderr);
    await reads(text);
    return stderr;
  };
  await deployWith("original");
  assert.match(await deployWith("placeholder"), /content of secret vault_key changed .* kept as vault_key\.v1/);
  assert.doesNotMatch(await deployWith("placeholder"), /content of secret/);
  const events = await lab.ok(
    "m2",
    "events",
    "--since",
    "1",
    "--until",
    String(Date.now() / 1000),
    "-f",
    "type=secret",
  );
  assert.match(events, /secret content_changed \w+ \(name=vault_key, previous=vault_key\.v1\)/);
  await lab.ok(
    "m1",
    "service",
    "update",
    "-d",
    "--secret-rm",
    "vault_key",
    "--secret-add",
    "source=vault_key.v1,target=key",
    "vault_db",
  );
  await reads("original");
  await deployWith("original");
  assert.equal(await lab.ok("m1", "secret", "ls", "--format", "{{.Name}}"), "vault_key\nvault_key.v2");
  await lab.ok("m1", "stack", "rm", "vault");
  assert.equal(await lab.ok("m1", "secret", "ls", "-q"), "");
});

test(
  "a transfer survives the loss of its source, which is the leader, and a restart of the receiver",
  longOnly,
  async () => {
    const { leader, followers } = await lab.healthy();
    const [other, receiver] = followers;
    await build(leader, "large", "v1", { bytes: 6_000_000 });
    await create(leader, "holder", ...on(other), "large");
    await runs("holder", "v1", [other]);
    await shapeLink(lab.host(receiver), { rate: 12 });
    await create(leader, "large", ...on(receiver), "large");
    const staging = `find ${lab.host(receiver).stateDir} -path '*incoming/*' -size +500k`;
    const midway = () =>
      eventually("the transfer is under way", async () => (await lab.in(receiver, "sh", "-c", staging)).stdout !== "");
    await midway();
    await killDaemon(lab, receiver);
    await ensureDaemon(lab, receiver);
    await midway();
    await killDaemon(lab, leader);
    await runs("large", "v1", [receiver]);
    await shapeLink(lab.host(receiver), {});
    assert.equal((await fetched(receiver, "large")).from, other);
    assert.doesNotMatch(await ps("large", "{{.CurrentState}}", other), /Rejected|Failed/);
    await ensureDaemon(lab, leader);
    await lab.healthy();
    await removeServices();
  },
);

test("a worker's copy is relayed when the only manager that had the image is lost", {
  ...longOnly,
}, async () => {
  await build("m3", "relayed", "v1");
  await create("m3", "relayed", ...on("w1"), "relayed");
  await runs("relayed", "v1", ["w1"]);
  cable(lab, "m3", false);
  await eventually("the others have a leader", async () => {
    const { m1, m2 } = await lab.statuses("m1");
    return m1 === "Leader" || m2 === "Leader";
  });
  const move = ["--constraint-rm", "node.hostname==w1", "--constraint-add", "node.hostname==m2"];
  await lab.ok("m1", "service", "update", "-d", ...move, "relayed");
  await runs("relayed", "v1", ["m2"]);
  assert.equal((await fetched("m2", "relayed")).from, "w1");
  cable(lab, "m3", true);
  await lab.healthy();
  await removeServices();
});

test("a Docker node gets tasks of images that were copied to every node, and no others", longOnly, async () => {
  await joinAsWorker("d1");
  await lab.hasIngress("d1");
  await build("m1", "solo", "v1");
  await create("m1", "solo", "--mode", "global", "--constraint", "node.role==worker", "solo");
  await runs("solo", "v1", ["w1"]);
  await fails(
    "solo",
    /image solo:latest is in no registry, and fetching it from other nodes is not supported on 1 node/,
  );
  await create("m1", "device", ...on("d1"), "--label", "skein.devices=/dev/net/tun", "skein/box");
  await fails("device", /device \/dev\/net\/tun missing or not allowed \(--allow-device\) on 1 node/);
  await create(
    "m1",
    "everywhere",
    "--mode",
    "global",
    "--constraint",
    "node.role==worker",
    "--stop-signal",
    "KILL",
    "skein/box",
    "sleep",
    "1000",
  );
  for (const host of ["d1", "w1"])
    await eventually(`it runs on ${host}`, async () => (await containerOf(host, "everywhere")) !== "");
});
