/** What Docker 29 brings: containerd's image store by default, newer releases of Compose, and unknown settings. */
import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { bundledDir } from "../../src/base/process/programs.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { BOX, dockerHost, dockerVariants, IDLE, Workloads } from "../interop/support/takeover-host.ts";
import type { TestLab } from "../support/lab.ts";
import { newerCli, programsWithCompose5 } from "../support/newer-clients.ts";
import { startRegistry } from "../support/registry.ts";
import { convert, takeover } from "../support/takeover.ts";
import { eventually } from "../support/wait.ts";

const [own, foreign] = process.arch === "arm64" ? ["arm64", "amd64"] : ["amd64", "arm64"];
/** Docker 29.10 allows plain HTTP only to the lab's subnet, not to loopback. */
const REGISTRY = "10.171.12.11:5000";
const compose5 = programsWithCompose5();
const composes = Object.entries({ two: bundledDir(), ...(compose5 && { five: compose5 }) });

for (const variant of dockerVariants.slice(1).toReversed()) {
  describe(variant.title, () => {
    const hasPlatforms = variant.title.includes("containerd");
    let lab: TestLab;
    let host: Workloads;
    let skeind: string[];
    let containers: string[];
    const path = (name: string) => join(lab.host("host").stateDir, name);
    const sh = async (script: string) => {
      const env = `DOCKER_HOST=unix://${lab.host("host").socket} DOCKER_CONFIG=${path("cli")}`;
      const { code, stdout, stderr } = await lab.in("host", "sh", "-ec", `export ${env}; cd ${path("app")}; ${script}`);
      assert.equal(code, 0, stdout + stderr);
      return stdout.trim();
    };
    /** Runs `up` with each release of Compose, and returns the containers' IDs. */
    async function composeUp(project: string): Promise<string[]> {
      const ids = [];
      for (const [name, programs] of composes) {
        const compose = `${programs}/cli-plugins/docker-compose -p ${project}-${name}`;
        ids.push(await sh(`${compose} up -d; ${compose} ps -q`));
      }
      return ids;
    }

    before(async () => {
      lab = await dockerHost("tknew", "10.171.12.0/24", variant, ["worker"]);
      host = new Workloads(lab, "host");
      const docker = newerCli(path("cli"));
      mkdirSync(path("app"));
      writeFileSync(path("app/Dockerfile"), `FROM ${BOX}\nCOPY Dockerfile /\n`);
      writeFileSync(
        path("app/platforms"),
        'FROM scratch\nARG TARGETARCH\nCOPY Dockerfile /$TARGETARCH\nCMD ["none"]\n',
      );
      await sh(`${docker} build -t built .; ${docker} build -f platforms -t foreign --platform linux/${foreign} .`);
      await host.docker(`run --name source ${BOX} touch /new`);
      await host.docker("commit source committed");
      await sh(`${docker} export source | ${docker} import - imported; ${docker} rm source`);
      await sh(`${docker} export $(${docker} create imported true) | ${docker} import -m base - base`);
      await sh(`printf 'FROM base\\nCOPY Dockerfile /' | ${docker} build -f - .`);
      const services = Object.fromEntries(
        ["built", "imported"].map((image) => [image, { image, command: ["sh", "-c", IDLE] }]),
      );
      writeFileSync(path("app/compose.yaml"), JSON.stringify({ services }));
      containers = await composeUp("shop");

      const { host: spec, state } = hostOf(lab.lab, "host");
      await using _registry = await startRegistry({ scratch: spec.runDir, state }, 5000, { address: spec.address });
      await host.docker(`tag committed ${REGISTRY}/pushed`);
      await host.docker(`push ${REGISTRY}/pushed`);
      if (hasPlatforms) {
        const build = `${docker} build -f platforms --platform linux/${own},linux/${foreign}`;
        await sh(`${build} --label pulled=1 -t ${REGISTRY}/partial .; ${docker} push ${REGISTRY}/partial`);
        await sh(`${docker} rmi ${REGISTRY}/partial; ${docker} builder prune -af`);
        await host.docker(`pull --platform linux/${foreign} ${REGISTRY}/partial`);
        await sh(`${build} -t both .`);
        await host.docker(`create --name other --platform linux/${foreign} both`);
      }
      writeFileSync(path("own.json"), "{}");
      skeind = ["--config-file", path("own.json")];
    });
    after(() => lab?.[Symbol.asyncDispose]());

    test("an ordinary host needs no consent, and an unknown setting does", async () => {
      assert.match((await takeover(lab, "host", "check", { skeind })).stdout, /No obstacles/);
      const settings = readFileSync(path("engine.json"), "utf8");
      writeFileSync(
        path("engine.json"),
        JSON.stringify({ ...JSON.parse(settings), "of-docker-30": true, "of-docker-31": 1 }),
      );
      const { code, stdout } = await takeover(lab, "host", "run", { skeind });
      assert.equal(code, 1);
      assert.match(stdout, /^confirm +settings: Skein does not know of-docker-30/m);
      const flags = [...stdout.matchAll(/To accept it: (\S+) (\w+)/g)].flatMap((match) => match.slice(1));
      const partly = await takeover(lab, "host", "run", { skeind, flags: flags.slice(0, 2) });
      assert.match(partly.stderr, new RegExp(`need your consent \\(${flags[3]}\\)`));
      await convert(lab, "host", "run", { skeind, flags });
      writeFileSync(path("engine.json"), settings);
    });

    test("images and containers of other platforms keep them", async () => {
      const architectureOf = (image: string) => host.docker(`image inspect -f {{.Architecture}} ${image}`);
      assert.equal(await architectureOf("foreign"), foreign);
      if (!hasPlatforms) return;
      assert.equal(await architectureOf(`${REGISTRY}/partial`), foreign);
      assert.equal(await architectureOf("both"), own);
      assert.equal(await architectureOf(await host.docker("inspect -f {{.Image}} other")), foreign);
    });

    test("an unchanged compose up keeps its containers, there and back", async () => {
      assert.deepEqual(await composeUp("shop"), containers);
      await composeUp("later");
      await convert(lab, "host", "back", { skeind });
      const all = await host.docker("ps -aq");
      assert.deepEqual(await composeUp("shop"), containers);
      await composeUp("later");
      assert.equal(await host.docker("ps -aq"), all);
      await sh(`${bundledDir()}/docker rm -f ${all.split("\n").join(" ")}`);
      await convert(lab, "host", "run", { skeind });
    });

    test("images that no registry has reach a worker, and a pushed one stays the registry's", async () => {
      await lab.swarm();
      const create = (name: string, image = name) =>
        lab.try(
          "host",
          ...`service create -d --name ${name} --constraint node.role==worker ${image} sh -c`.split(" "),
          IDLE,
        );
      for (const image of ["built", "committed", "imported"]) {
        assert.match((await create(image)).stderr, /needs no registry/);
        await eventually(`${image} runs`, async () => (await lab.ok("worker", "ps", "-qf", `name=${image}`)) !== "");
      }
      // BuildKit labels a base image as if it had been pulled.
      await create("base");
      await eventually("base runs", async () => (await lab.ok("worker", "ps", "-qf", "name=base")) !== "");
      const pushed = await create("pushed", `${REGISTRY}/pushed`);
      assert.equal(pushed.code, 0);
      assert.doesNotMatch(pushed.stderr, /needs no registry/);
    });
  });
}
