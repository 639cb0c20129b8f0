/** A host's images, volumes, networks and containers, there and back, from each of Docker's image stores. */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { hostOf } from "../../src/lab/lab.ts";
import { BOX, dockerHost, dockerVariants, IDLE, Workloads } from "../interop/support/takeover-host.ts";
import type { TestLab } from "../support/lab.ts";
import { debianCli } from "../support/programs.ts";
import { startRegistry } from "../support/registry.ts";
import { convert, takeover } from "../support/takeover.ts";
import { eventually } from "../support/wait.ts";

for (const variant of dockerVariants.toReversed()) {
  describe(`a host with ${variant.title}`, () => {
    let lab: TestLab;
    let host: Workloads;
    let listed: string[][];
    const pinned = { old: "", later: "" };
    const sh = async (script: string) => (await lab.in("host", "sh", "-c", script)).stdout;
    const withoutIds = ([containers = [], ...rest]: string[][]) => [
      containers.map((line) => line.split(",").slice(1, 3).join()).sort(),
      ...rest,
    ];

    /** Leaves an image that only its digest names, and no registry. */
    async function pullByDigest(name: string): Promise<string> {
      const { host: spec, state } = hostOf(lab.lab, "host");
      await using registry = await startRegistry({ scratch: spec.runDir, state }, name === "old" ? 5000 : 5001, {
        address: spec.address,
      });
      const repository = `${registry.address}/${name}`;
      await host.docker(`run --name source ${BOX}`, `echo ${name} >/which`);
      await host.docker(`commit source ${repository}`);
      await host.docker("rm source");
      const digest = /sha256:\w{64}(?= size)/.exec(await host.docker(`push ${repository}`))?.[0];
      await host.docker(`rmi ${repository}`);
      await host.docker(`pull ${repository}@${digest}`);
      return `${repository}@${digest}`;
    }

    async function assertPinnedServiceStarts(name: keyof typeof pinned): Promise<void> {
      await host.docker(`service create -d --name pinned --no-resolve-image ${pinned[name]}`, IDLE);
      const task = await eventually("a task runs", async () => {
        const id = await host.docker("ps -q -f name=pinned");
        return id || assert.fail(`${variant.title}: ${await host.docker("service ps --no-trunc pinned")}`);
      });
      assert.equal(await host.docker(`exec ${task}`, "cat /which"), name);
      await host.docker("service rm pinned");
      await eventually("the task is gone", async () => (await host.docker("ps -aq -f name=pinned")) === "");
    }

    async function assertOthers(): Promise<void> {
      assert.equal(await host.docker("exec sidecar", "wget -qO- 127.0.0.1/table"), "rows");
      assert.equal(await host.docker("exec client", "wget -qO- www/table; cat /data/table"), "rows\nrows");
      assert.match(await host.docker("exec client", "ip addr"), /inet 10\.0\.\d+\./);
      assert.equal(await host.docker("exec linked", "wget -qO- hello/ >/dev/null && echo linked"), "linked");
      assert.match(await host.docker("exec linked", "ip link"), /02:11:22:33:44:55/);
      assert.equal(await host.docker("exec temporary", "cat /made /anonymous/file"), "layer\nvolume");
      assert.equal(await host.docker(`run --rm -v bound:/bound ${BOX}`, "cat /bound/file"), "bound");
      assert.equal(await host.docker("logs done"), "finished");
      assert.equal(await host.docker("inspect -f {{.State.ExitCode}} done"), "3");
    }

    before(async () => {
      lab = await dockerHost("tkhost", "10.171.1.0/24", variant);
      host = new Workloads(lab, "host");
      await lab.swarm();
      pinned.old = await pullByDigest("old");
      await host.createWeb();
      await host.docker("network create -d overlay --attachable shared");
      await host.docker(`run -d --name sidecar --network container:web ${BOX}`, IDLE);
      const client = "--network private --volumes-from web";
      await host.docker(`run -d --name client ${client} ${BOX}`, IDLE);
      await host.docker("network connect shared client");
      await host.docker("run -d --name hello --stop-timeout 1 skein/hello");
      // The latest CLI cannot set a MAC address on Docker 20.10.
      const linked = `run -d --name linked --link hello --mac-address 02:11:22:33:44:55 ${BOX} sh -c "${IDLE}"`;
      await sh(`${debianCli} -H unix://${lab.host("host").socket} ${linked}`);
      await host.docker(`run -d --name paused --restart unless-stopped ${BOX}`, IDLE);
      await host.docker("pause paused");
      await host.docker(`run -d --rm --name temporary -v /anonymous ${BOX}`, IDLE);
      await host.docker("exec temporary", "echo layer >/made; echo volume >/anonymous/file");
      await lab.try("host", "run", "--name", "done", BOX, "sh", "-c", "echo finished; exit 3");
      await host.docker(`create --name unused --log-driver local ${BOX}`);
      const bound = join(lab.host("host").runDir, "bound");
      mkdirSync(bound);
      writeFileSync(join(bound, "file"), "bound\n");
      await host.docker(`volume create -o type=none -o o=bind -o device=${bound} bound`);
      await sh("iptables -I DOCKER-USER -s 192.0.2.1 -j DROP");
      await assertOthers();
      listed = await host.listing();
    });
    after(() => lab?.[Symbol.asyncDispose]());

    test("check lists what restarts and what stays behind, and changes nothing", async () => {
      const { code, stdout, stderr } = await takeover(lab, "host", "check", { flags: ["--json"] });
      assert.equal(code, 0, stdout + stderr);
      const { restarts, findings, space } = JSON.parse(stdout);
      assert.deepEqual(restarts.containers, ["web", "sidecar", "client", "hello", "linked", "paused", "temporary"]);
      const objects = findings.map(({ object }: { object: string }) => object);
      for (const object of ["container unused", "container temporary"]) assert.ok(objects.includes(object));
      assert.ok(space.needed > 1_000_000);
      assert.equal(existsSync(join(lab.host("host").stateDir, "takeover")), false);
    });

    test("prepare copies each image once, while the containers run", async () => {
      assert.match((await takeover(lab, "host", "prepare")).stdout, /\[1\/\d\].*; [1-9] were new/s);
      assert.match((await takeover(lab, "host", "prepare")).stdout, /^Skein has all of Docker's images; 0 were new/);
      await host.assertWeb(1);
    });

    test("run carries everything over with its id, and removes Docker's remains", async () => {
      await convert(lab, "host", "run");
      assert.deepEqual((await host.listing()).slice(0, 3), listed.slice(0, 3));
      await host.assertWeb(2);
      await assertOthers();
      await assertPinnedServiceStarts("old");
      const rules = await sh("iptables-save");
      assert.doesNotMatch(rules, /DOCKER(?!-USER)|MASQUERADE/);
      assert.match(rules, /-A DOCKER-USER -s 192\.0\.2\.1/);
      assert.equal(await sh(`find ${lab.host("host").runDir}/docker/netns -type f ! -name default`), "");
    });

    test("back brings new, changed and removed objects to Docker, and removes Skein's remains", async () => {
      pinned.later = await pullByDigest("later");
      await host.docker("rm unused");
      await host.docker("network create --subnet 172.30.6.0/24 added");
      const options = "--network added --ip 172.30.6.9 --restart on-failure:2 -v /anonymous -v named:/named";
      await host.docker(`run -d --name unused ${options} ${pinned.later}`, `echo started; ${IDLE}`);
      await host.docker("network connect private unused");
      await host.docker("exec unused", "rm /etc/group; echo a >/anonymous/a; echo n >/named/n; echo l >/l");
      await host.docker("rename paused renamed");
      await host.docker("network connect added linked");
      await host.docker("update --memory 64m --memory-swap 128m linked");
      await host.docker("exec web", "echo later >/later");
      const changed = withoutIds(await host.listing());
      const webId = await host.docker("inspect -f {{.Id}} web");

      const output = await convert(lab, "host", "back");
      assert.match(output, /kept as unused\.before-skein/);
      await host.docker("rm unused.before-skein");
      assert.deepEqual(withoutIds(await host.listing()).slice(0, 3), changed.slice(0, 3));
      assert.equal(await host.docker("inspect -f {{.Id}} web"), webId);
      await host.assertWeb(3);
      await assertOthers();
      assert.equal(await host.docker("exec web", "cat /later"), "later");
      const files = "cat /which /anonymous/a /named/n /l; test -e /etc/group || wget -qO- www/table";
      assert.equal(await host.docker("exec unused", files), "later\na\nn\nl\nrows");
      assert.equal(await host.docker("logs unused"), "started\nstarted");
      const shown = "{{.HostConfig.RestartPolicy}},{{.NetworkSettings.Networks.added.IPAddress}}";
      assert.equal(await host.docker(`inspect -f ${shown} unused`), "{on-failure 2},172.30.6.9");
      assert.equal(
        await host.docker("inspect -f {{.HostConfig.Memory}},{{.NetworkSettings.Networks|len}} linked"),
        "67108864,2",
      );
      await assertPinnedServiceStarts("old");
      // With containerd's image store, Docker 28 finds a digest only in the repository from which it was pulled.
      if (output.includes(`Docker will pull ${pinned.later} `)) assert.match(variant.title, /containerd/);
      else await assertPinnedServiceStarts("later");
      assert.doesNotMatch(await sh("nft list tables; ip link; ip rule; iptables-save"), /skein|veth-ingress|5100/);
    });

    test("a second takeover copies volumes to another file system, and both ways keep what changed", async () => {
      const { stateDir } = lab.host("host");
      const dataRoot = join(stateDir, "second");
      const configFile = join(stateDir, "second.json");
      writeFileSync(configFile, "{}");
      await sh(`mkdir -p ${dataRoot}/volumes && mount -t tmpfs volumes ${dataRoot}/volumes`);
      const skeind = ["--data-root", dataRoot, "--config-file", configFile];
      await host.docker("exec web", "ln /data/table /data/link; mkfifo /data/fifo; chown 5:6 /data/table");
      const stat = () => host.docker("exec web", "stat -c '%n %F %h %u:%g %a %Y' /data/table /data/link /data/fifo");
      const files = await stat();

      assert.match(await convert(lab, "host", "run", { skeind }), /Volumes +copied/);
      await host.assertWeb(4);
      assert.equal(await stat(), files);
      assert.deepEqual(host.holdersOf("data", dataRoot), []);
      assert.equal(await sh(`cat ${stateDir}/docker/skein-takeover/*/volumes/data/_data.copied/table`), "rows\n");
      assert.deepEqual(JSON.parse(readFileSync(configFile, "utf8")), {
        "docker-config": join(stateDir, "engine.json"),
      });
      await convert(lab, "host", "back", { skeind });
      await host.assertWeb(5);
      assert.equal(await stat(), files);
      await assertOthers();
      assert.equal(await sh(`find ${dataRoot}/volumes -type f`), "");
    });
  });
}
