/** `skein deploy` from clients whose files the nodes do not have. Each host also has its own `/srv`. */
import assert from "node:assert/strict";
import { after, before, describe, test as defineTest } from "node:test";
import { LabProject, type ProjectFiles } from "../support/compose-project.ts";
import { flags } from "../support/flags.ts";
import { TestLab } from "../support/lab.ts";
import { eventually } from "../support/wait.ts";

const sleeper = { image: "busybox", init: true, command: "sleep 9999", restart: "always" };
const file = (volumes: string[], app: object = {}) => ({
  "compose.yaml": { services: { app: { ...sleeper, volumes, ...app } } },
});
let lab: TestLab;

function test(name: string, body: () => Promise<void>): void {
  if (new RegExp(flags.with.case ?? "").test(name)) defineTest(name, body);
}

const laptop = (name: string, files: ProjectFiles) => LabProject.create(lab, name, files, { isLaptop: true });

async function onHost(host: string, line: string): Promise<string> {
  const { code, stdout, stderr } = await lab.in(host, "sh", "-c", line);
  assert.equal(code, 0, stderr);
  return stdout;
}

async function removeStack(project: LabProject, name: string): Promise<void> {
  await project.shell(`docker stack rm ${name}`);
  await eventually("the stack is gone", async () => !(await project.shell("docker network ls")).includes(`${name}_`));
}

before(async () => {
  lab = await TestLab.up("laptop", "10.45.1.0/24", { hosts: 2 });
  await lab.swarm();
  for (const host of ["manager", "worker-1"]) await onHost(host, "mount -n -t tmpfs srv /srv");
});
after(() => lab?.[Symbol.asyncDispose]());

describe("a project's paths", { concurrency: 2 }, () => {
  test("are copied once, kept from a second client, and overwritten only by name", async () => {
    const volumes = ["./data:/data", "./new:/new", "./conf:/conf:ro", "./app.ini:/app.ini", "~/.shop:/own"];
    const files = { ...file(volumes), "data/rows": "seed", "conf/site": "one", "app.ini": "a" };
    await using first = await laptop("shop", files);
    const inTask = (line: string) => first.shell(`docker exec shop_app.1 sh -c '${line}'`);
    await first.shell("chown -R 70:71 data && chmod 700 data && ln -s /etc/passwd data/link");
    const refused = await first.tryDeploy("--yes");
    assert.match(refused.stderr, /2 problems.*--copy \.\/data.*--copy \.\/app\.ini/s);
    assert.match(
      await first.shell("ln -s shop ../link && cd ../link && skein deploy -p shop --dry-run --copy ."),
      /Directory: \/srv\/skein\/shop on manager.*copy +\.\/data/s,
    );
    await onHost("manager", "test ! -e /srv/skein/shop");

    const plan = await first.deploy("--yes", "--copy=data", "--copy=./app.ini");
    assert.match(
      plan,
      /~\/\.shop starts empty.*\.\/new starts empty.*pinned.*writes the host path \/srv\/skein\/shop/s,
    );
    assert.equal(
      await inTask("stat -c %u:%g:%a /data; readlink /data/link; cat /data/rows /conf/site /app.ini"),
      "70:71:700\n/etc/passwd\nseedonea",
    );
    await inTask("printf live >/data/rows; printf mine >/own/file");

    await using second = await laptop("shop", { ...files, "conf/site": "two" });
    const tasks = await first.taskIds();
    const unchanged = await second.shell("HOME=/home/other skein deploy --yes --copy data");
    assert.match(unchanged, /different: \.\/conf\/site.*Nothing needs to change/s);
    assert.deepEqual(await first.taskIds(), tasks);

    assert.match(await second.shell("skein compose restart 2>&1"), /--overwrite \S+\/conf\/site\n/);
    const replaced = await second.deploy("--yes", "--overwrite=conf/site");
    assert.equal(await inTask("cat /data/rows /conf/*; ls -A /conf"), "livetwosite\n");
    assert.equal(await onHost("manager", `cat ${/is kept as (\S+)/.exec(replaced)?.[1]}`), "one");
    assert.match(await second.deploy("--overwrite=conf/site"), /Nothing needs to change/);

    await removeStack(first, "shop");
    await second.deploy("--yes");
    assert.equal(await inTask("cat /data/rows /own/file"), "livemine");
    await second.deploy("--yes", "--overwrite=data");
    assert.equal(await inTask("cat /data/rows"), "seed");
    assert.equal(await onHost("manager", "cat /srv/skein/shop/.skein-replaced/*/data/rows"), "live");
  });

  test("are overwritten only once their writer has stopped, which also returns after a failed copy", async () => {
    const command = ["sh", "-c", "trap 'printf saved >/data/dump; exit' TERM; sleep 9999 & wait"];
    await using project = await laptop("dump", { ...file(["./data:/data"], { command }), "data/dump": "first" });
    const dump = async () => (await project.tryShell("docker exec dump_app.1 cat /data/dump")).stdout;
    await onHost("manager", "mkdir /srv/dump && mount -n -t tmpfs -o size=1m dump /srv/dump");
    await project.deploy("--yes", "--node-directory=/srv/dump", "--copy=data");
    project.write({ "data/dump": "backup" });
    const plan = await project.deploy("--yes", "--overwrite=data/dump");
    assert.equal(await dump(), "backup");
    assert.match(plan, /stop +service dump_app during the copy/);
    assert.equal(await onHost("manager", `cat ${/is kept as (\S+)/.exec(plan)?.[1]}`), "saved");

    project.write({ "data/dump": "x".repeat(3 << 20) });
    assert.match((await project.tryDeploy("--yes", "--overwrite=data/dump")).stderr, /no space/i);
    await eventually("the writer runs again", async () => (await dump()) === "saved");
  });

  test("are used by their writer after an overwrite, even if a failed job holds its update back", async () => {
    const app = {
      ...sleeper,
      volumes: ["./data:/data"],
      depends_on: { job: { condition: "service_completed_successfully" } },
    };
    const files = (command: string) => ({
      "compose.yaml": { services: { app, job: { image: "busybox", command } } },
      "data/log": command,
    });
    await using project = await laptop("held", files("true"));
    await project.deploy("--yes", "--copy=data");
    project.write(files("false"));
    assert.equal((await project.tryDeploy("--yes", "--overwrite=data")).code, 1);
    const log = async () => (await project.tryShell("docker exec held_app.1 cat /data/log")).stdout;
    await eventually("the writer has the new directory", async () => (await log()) === "false");
  });

  test("stay where Compose had them, also once its containers and the stack are gone", async () => {
    await using first = await laptop("kept", file(["./data:/data", "../shared:/shared"]));
    await first.shell(
      "docker compose up -d && docker exec kept-app-1 sh -c 'printf a >/data/rows; printf b >/shared/rows'",
    );
    await first.leaveCompose();
    await using second = await laptop("kept", { ...file(["./data:/data", "../shared:/shared"]), "data/rows": "stale" });
    for (let round = 0; round < 2; round++) {
      assert.ok((await second.deploy("--yes")).includes(`Directory: ${first.directory} on manager`));
      assert.equal(await second.shell("docker exec kept_app.1 cat /data/rows /shared/rows"), "ab");
      await first.shell("docker compose rm --force");
      await removeStack(first, "kept");
    }
  });

  test("go to the chosen directory of the node that the file names, and the plan warns before data stays behind", async () => {
    const onWorker = { deploy: { placement: { constraints: ["node.role==worker"] } } };
    const volumes = ["./data:/data", "./conf:/conf:ro", "./new:/new"];
    await using project = await laptop("far", {
      ...file(volumes, onWorker),
      "data/rows": "laptop",
      "conf/site": "site",
    });
    await onHost("worker-1", "mkdir -p /srv/far/data && printf node >/srv/far/data/rows");
    for (const choice of [[], ["--copy=data"]])
      assert.match(
        (await project.tryDeploy("--yes", "--node-directory=/srv/far", ...choice)).stderr,
        /both this machine and/,
      );
    await project.deploy("--yes", "--node-directory=/srv/far", "--use-node=data");
    assert.equal(await project.shell("docker exec far_app.1 cat /data/rows /conf/site"), "nodesite");
    await onHost("manager", "test ! -e /srv/far");
    assert.match(await project.deploy(), /Directory: \/srv\/far on worker-1.*Nothing needs to change/s);
    const moved = await project.deploy("--dry-run", "--node-directory=/srv/other", "--use-node=data");
    assert.match(moved, /warning: the data that far_app\.1 had at \/data stays behind in bind mount \/srv\/far\/data/);
  });

  test("become a volume by following the advice of service move, which names the Compose file", async () => {
    await using project = await laptop("moves", file(["./data:/data"]));
    await project.deploy("--yes");
    await project.shell("docker exec moves_app.1 sh -c 'printf rows >/data/rows'");
    const advice = await project.shell("! skein service move --dry-run moves_app worker-1 2>&1");
    const [, mount = "", name = ""] =
      /mount with "((\w+):\/data)".* in the Compose file/.exec(advice) ?? assert.fail(advice);
    assert.doesNotMatch(advice, /--mount-add/);
    await project.shell(
      `set -e\n${advice
        .match(/^ +docker .*/gm)
        ?.join("\n")
        .replace("alpine", "busybox")}`,
    );
    project.write({ "compose.yaml": { ...file([mount])["compose.yaml"], volumes: { [name]: { name } } } });
    await project.shell("skein deploy --yes && skein service move moves_app worker-1");
    assert.match(await project.deploy(), /Nothing needs to change/);
    assert.equal(await project.shell("docker exec moves_app.1 cat /data/rows"), "rows");
  });

  test("get nothing from a copy that does not fit, and all of it from the next", async () => {
    await using project = await laptop("full", {
      ...file(["./data:/data"]),
      "data/a": "a",
      "data/big": "x".repeat(3 << 20),
    });
    await onHost("manager", "mkdir /srv/small && mount -n -t tmpfs -o size=1m small /srv/small");
    const deploy = ["--yes", "--node-directory=/srv/small"];
    assert.match(
      (await project.tryDeploy(...deploy, "--copy=data")).stderr,
      /failed to copy \.\/data to manager: .*no space/i,
    );
    assert.equal(await onHost("manager", "ls -A /srv/small"), "");
    assert.match((await project.tryDeploy("--yes")).stderr, /\/srv\/small\/data on manager has none/);
    await onHost("manager", "mount -n -o remount,size=9m /srv/small");
    await project.deploy("--yes", "--copy=data");
    assert.equal(await project.shell("docker exec full_app.1 sh -c 'cat /data/* | wc -c'"), `${(3 << 20) + 1}\n`);
  });
});
