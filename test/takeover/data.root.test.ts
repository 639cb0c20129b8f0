/** Data in unusual places survives a takeover, Docker's removal, and a return without skeind. */
import assert from "node:assert/strict";
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { hostOf } from "../../src/lab/lab.ts";
import { runCommand } from "../../src/lab/process.ts";
import { BOX, dockerHost, dockerVariants, IDLE, Workloads } from "../interop/support/takeover-host.ts";
import { ensureDaemon, killDaemon } from "../support/faults.ts";
import type { TestLab } from "../support/lab.ts";
import { powerOff, powerOn } from "../support/machines.ts";
import { startRegistry } from "../support/registry.ts";
import { convert, takeover } from "../support/takeover.ts";
import { eventually } from "../support/wait.ts";

const [older = assert.fail(), newer = assert.fail(), containerdStore = assert.fail()] = dockerVariants;

/** The commands in a section of the manual, for a lab host without systemd. */
function stepsOf(heading: string, stateDir: string): string {
  const manual = ["migrate.md", "reference/takeover.md"]
    .map((page) => readFileSync(new URL(`../../docs/${page}`, import.meta.url), "utf8"))
    .join("\n");
  const steps = /```sh\n(.*?)```/s.exec(manual.slice(manual.indexOf(`## ${heading}`)))?.[1] ?? assert.fail(heading);
  const dirs: Record<string, string> = {
    "/var/lib/docker": "/docker",
    "/var/lib/skein": "",
    "/srv/disk": "/disk",
    "/etc/systemd/system": "/units",
  };
  // Every absolute path must be redirected, or the commands would change the machine that runs the test.
  return steps.replace(/^systemctl.*\n/gm, "").replace(/(?<=[\s"'=>])\/\S*/g, (path) => {
    const dir = Object.keys(dirs).find((known) => path.startsWith(known)) ?? assert.fail(`${path} is outside the lab`);
    return stateDir + dirs[dir] + path.slice(dir.length);
  });
}

describe("a host that has grown over the years", () => {
  let lab: TestLab;
  let host: Workloads;
  const path = (name: string) => join(lab.host("host").stateDir, name);
  const sh = async (script: string) => (await lab.in("host", "sh", "-c", `cd ${path("")}; ${script}`)).stdout.trim();
  const old = "0".repeat(64);

  /** Writes through every mount, and reads what all runs so far have written. */
  async function assertFiles(run: string, all: string): Promise<void> {
    const dirs = "/stray /linked /device /big";
    const seen = await host.docker("exec db", `for dir in ${dirs}; do touch $dir/${run}; echo $(ls $dir); done`);
    assert.deepEqual(seen.split("\n"), Array(4).fill(all));
    assert.equal(
      await sh("ls docker/volumes/outer/dump docker/volumes/outer/_data/device | xargs"),
      `docker/volumes/outer/dump docker/volumes/outer/_data/device: ${all}`,
    );
    assert.equal(await host.docker("exec backup", "ls /volumes/mysql | xargs"), all);
    assert.equal(await host.docker("exec orphan", "cat /from-image /from-layer"), "image\nlayer");
  }

  before(async () => {
    lab = await dockerHost("tkdata", "10.171.4.0/24", newer);
    host = new Workloads(lab, "host");
    await lab.swarm();
    for (const name of ["outer", "big", old]) await host.docker(`volume create ${name}`);
    await sh(`mkdir disk docker/mine; touch docker/mine/notes; cd docker/volumes; touch outer/dump
      mkdir outer/_data/device outer/_data/linked; ln -s $PWD/outer/_data/linked ${path("link")}
      rmdir big/_data; ln -s ${path("disk")} big/_data`);
    await host.docker(
      `volume create -o type=none -o o=bind -o device=${path("docker/volumes/outer/_data/device")} inner`,
    );
    const mounts = `-v ${path("docker/volumes/mysql")}:/stray -v ${path("link")}:/linked -v inner:/device -v big:/big`;
    await host.docker(
      `run -d --name db --restart always ${mounts} ${BOX}`,
      `trap 'echo clean >/stopped; exit' TERM; sleep 1d & wait`,
    );
    await host.docker(`run -d --name backup -v ${path("docker/volumes")}:/volumes:ro -v outer:/outer ${BOX}`, IDLE);
    await host.docker("run --name source busybox", "echo image >/from-image");
    const image = await host.docker("commit source");
    await host.docker(
      `run --name orphan ${image}`,
      `test -e /from-layer || { echo layer >/from-layer; exit; }; ${IDLE}`,
    );
    await host.docker(`rmi -f ${image}`);
    await host.docker("start orphan");
    await host.docker(`service create -d --no-resolve-image --name pg --mount src=pgdata,dst=/data ${BOX}`, IDLE);
    await eventually("the task runs", async () => (await host.docker("ps -q -f name=pg.1")) !== "");
    await host.docker("node update --availability drain host");
    await eventually("the task has stopped", async () => (await host.docker("ps -q -f name=pg.1")) === "");
    await assertFiles("1", "1");
  });
  after(() => lab?.[Symbol.asyncDispose]());

  test("a GPU without a CDI spec is refused, also for a stopped container", async () => {
    await host.docker(`create --name gpu --gpus all ${BOX}`);
    assert.match(
      (await takeover(lab, "host", "check")).stdout,
      /^refuse +container gpu: .*\n.*nvidia-ctk cdi generate/m,
    );
    await host.docker("rm gpu");
  });

  test("a service without a running task is rehearsed too", async () => {
    await host.docker(
      "service create -d --no-resolve-image --name idle --replicas 0 --mount type=bind,src=/gone,dst=/gone lost:1",
    );
    const { stdout } = await takeover(lab, "host", "check");
    assert.match(stdout, /^warn +service idle: its image lost:1 is not on this host/m);
    assert.match(stdout, /^warn +service idle: it cannot start on either engine: .*\/gone/m);
    await host.docker("service rm idle");
  });

  test("every path leads to the same files afterwards, for containers and for jobs on the host", async () => {
    assert.match(
      await convert(lab, "host", "run"),
      /warn .*docker\/mine: it is not converted.*no difference in \d+ objects/s,
    );
    await assertFiles("2", "1 2");
    const id = await host.docker("inspect -f {{.Id}} db");
    assert.equal(await sh(`ls docker/containers/${id}/container.json`), `docker/containers/${id}/container.json`);
  });

  test("deleting Docker's directories deletes nothing of Skein's, and they are mounted again after a reboot", async () => {
    await sh("rm -rf docker/volumes docker/containers");
    await assertFiles("2", "1 2");
    await killDaemon(lab, "host");
    await sh("umount docker/volumes docker/containers");
    await ensureDaemon(lab, "host");
    await assertFiles("2", "1 2");
  });

  test("prune deletes no more than before, until a task holds the volume again", async () => {
    const volumes = async () => (await host.docker("volume ls -q")).split("\n");
    await host.docker("volume prune -f");
    assert.ok((await volumes()).includes(old));
    await host.docker("volume prune -af");
    assert.ok((await volumes()).includes("pgdata"));
    assert.equal(await host.docker("volume ls -q -f dangling=true -f name=pgdata"), "");
    await host.docker("node update --availability active host");
    await eventually("the task runs", async () => (await host.docker("ps -q -f name=pg.1")) !== "");
    await host.docker("service rm pg");
    await eventually("its container is gone", async () => (await host.docker("ps -aq -f name=pg.1")) === "");
    await host.docker("volume prune -af");
    assert.ok(!(await volumes()).includes("pgdata"));
  });

  test("back works while skeind is down, and stops the containers cleanly", async () => {
    await host.docker("exec db rm /stopped");
    await host.docker("config create kept /etc/passwd");
    await host.docker(`run -d --name paused ${BOX}`, IDLE);
    await host.docker("pause paused");
    await killDaemon(lab, "host");
    await convert(lab, "host", "back");
    await assertFiles("3", "1 2 3");
    assert.equal(await host.docker("exec db cat /stopped"), "clean");
    assert.equal(await host.docker("config ls --format {{.Name}}"), "kept");
    assert.equal(await host.docker("inspect -f {{.State.Status}} paused"), "paused");
  });

  test("finish removes Docker's images and containers, keeps the rest, and leaves a way back", async () => {
    await convert(lab, "host", "run");
    assert.match((await takeover(lab, "host", "finish", { unconfirmed: true })).stderr, /Nothing was changed/);
    assert.notEqual(await sh("ls docker/overlay2"), "");
    const { code, stdout, stderr } = await takeover(lab, "host", "finish");
    assert.equal(code, 0, stdout + stderr);
    assert.match(stdout, /^remove .*docker\/overlay2 \(.*^keep .*docker\/mine: /ms);
    assert.equal(await sh("ls docker/overlay2; ls docker/mine"), "notes");
    await assertFiles("4", "1 2 3 4");
    await convert(lab, "host", "back");
    await assertFiles("5", "1 2 3 4 5");
  });

  test("a difference that was not announced is reported, with status 1", async () => {
    await host.docker(`run -d --name once ${BOX}`, `test -e /ran && exit; touch /ran; ${IDLE}`);
    // Its start gives the other container time to exit.
    await host.docker(`run -d --name later --network container:db ${BOX}`, IDLE);
    const { code, stderr } = await takeover(lab, "host", "run");
    assert.deepEqual([code, stderr], [1, "skein: container once: State.Running was true, and is unset\n"]);
  });
});

test("Docker's own disk is shared as the manual says, and the volumes are renamed", async () => {
  await using lab = await dockerHost("tkdata", "10.171.4.0/24", newer);
  const host = new Workloads(lab, "host");
  const { stateDir } = lab.host("host");
  const sh = async (script: string) => assert.equal((await lab.in("host", "sh", "-ec", script)).stderr, "");
  await sh(`pkill -x dockerd; while pgrep -x dockerd >/dev/null; do sleep 0.1; done
    cd ${stateDir}; mv docker files; mkdir docker; mount -t tmpfs disk docker; cp -a files/. docker`);
  await sh(stepsOf("Docker has its own disk", stateDir));
  await ensureDaemon(lab, "host");
  await host.createWeb();
  const nested = await takeover(lab, "host", "check", { skeind: ["--data-root", `${stateDir}/disk/docker/skein`] });
  assert.match(nested.stdout, /^confirm .*would delete it with every volume/m);
  const skeind = ["--data-root", `${stateDir}/disk/skein`];
  assert.match(await convert(lab, "host", "run", { skeind }), /Volumes +moved/);
  await host.assertWeb(2);
  await convert(lab, "host", "back", { skeind });
  await host.assertWeb(3);
});

test("a data root inside Docker's works with consent, doctor warns of it, and finish spares it", async () => {
  await using lab = await dockerHost("tkdata", "10.171.4.0/24", newer);
  const host = new Workloads(lab, "host");
  const { socket, stateDir } = lab.host("host");
  const skeind = ["--data-root", `${stateDir}/docker/skein`];
  await host.createWeb();
  await convert(lab, "host", "run", { skeind, flags: ["--accept"] });
  assert.match(
    (await runCommand(["bin/skein", "doctor", "-H", `unix://${socket}`])).stdout,
    /the data root \S+ is inside/,
  );
  assert.match((await takeover(lab, "host", "finish", { skeind })).stdout, /^keep .*skein: it holds Skein's data/m);
  await host.docker("restart web");
  await host.assertWeb(3);
});

test("the manual's emergency procedure gives Docker the volumes", async () => {
  await using lab = await dockerHost("tkdata", "10.171.4.0/24", older);
  const host = new Workloads(lab, "host");
  await host.createWeb();
  await convert(lab, "host", "run");
  await host.docker("exec web", "echo later >/data/later");
  await powerOff(lab, "host");
  const { stateDir } = lab.host("host");
  const dropIns = join(stateDir, "units/docker.service.d");
  mkdirSync(dropIns, { recursive: true });
  for (const name of ["own.conf", "zzzz-skein.conf"]) writeFileSync(join(dropIns, name), "");
  assert.equal((await runCommand(["sh", "-ec", stepsOf("If skeind is down", stateDir)])).stderr, "");
  assert.deepEqual(readdirSync(dropIns), ["own.conf"]);
  lab.lab.state.engines.host = "dockerd";
  await powerOn(lab, "host");
  await host.docker("start web");
  assert.equal(await host.docker("exec web cat /data/table /data/later /scratch/x"), "rows\nlater\nx");
});

test("writable layers that another storage driver cannot take need consent", async () => {
  await using lab = await dockerHost("tkdata", "10.171.4.0/24", { ...newer, settings: { "storage-driver": "vfs" } });
  const own = join(lab.host("host").stateDir, "own.json");
  writeFileSync(own, '{"storage-driver":""}');
  const skeind = ["--config-file", own];
  await convert(lab, "host", "run", { skeind });
  await lab.ok("host", "create", "--name", "app", BOX);
  const { code, stdout } = await takeover(lab, "host", "back", { skeind });
  assert.equal(code, 1);
  assert.match(stdout, /^confirm +container app: its writable layer cannot be written to Docker's vfs storage/m);
});

test("an image that containerd's store cannot save is converted", async () => {
  await using lab = await dockerHost("tkdata", "10.171.4.0/24", containerdStore);
  const host = new Workloads(lab, "host");
  const { host: spec, state } = hostOf(lab.lab, "host");
  await using registry = await startRegistry({ scratch: spec.runDir, state }, 5000);
  const [archive, image] = [join(spec.stateDir, "files.tar"), `${registry.address}/app:2`];
  await host.docker("create --name source busybox");
  await host.docker(`export -o ${archive} source`);
  // The same layer, compressed in two ways: Docker does not download the second one.
  await lab.in("host", "sh", "-c", `gzip -1 <${archive} >${archive}.1.gz; gzip -9 <${archive} >${archive}.9.gz`);
  await lab.ok("host", "import", "--change", "ENV WHICH=app", `${archive}.1.gz`, image);
  await host.docker(`push ${image}`);
  await host.docker(`rmi ${image}`);
  await host.docker(`import ${archive}.9.gz app:1`);
  const digest = /sha256:\w{64}/.exec(await host.docker(`pull ${image}`))?.[0];
  await host.docker(`run -d --name app ${image}`, IDLE);
  assert.match(await convert(lab, "host", "run"), /its files are copied as one layer/);
  assert.equal(await host.docker(`run --rm --pull never ${registry.address}/app@${digest}`, "echo $WHICH"), "app");
  await convert(lab, "host", "back");
  assert.equal(await host.docker("exec app", "echo $WHICH"), "app");
});
