/** Each refusal leaves Docker running and unchanged. */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import type { TestLab } from "../support/lab.ts";
import { enginesOn, type TakeoverCall, takeover } from "../support/takeover.ts";
import { BOX, dockerHost, dockerVariants, Workloads } from "../interop/support/takeover-host.ts";

for (const variant of dockerVariants.slice(0, 2)) {
  describe(`refusals with ${variant.title}`, () => {
    let lab: TestLab;
    let host: Workloads;
    const path = (name: string) => join(lab.host("host").stateDir, name);
    const sh = async (script: string) => (await lab.in("host", "sh", "-c", script)).stdout;

    const state = async () => [
      enginesOn(lab, "host"),
      await host.listing(),
      await host.docker("inspect -f {{.State.Pid}},{{.HostConfig.RestartPolicy.Name}} web"),
      await sh("iptables -S; iptables -t nat -S; ip -br link"),
      existsSync(path("takeover")),
    ];

    async function assertRefused(reasons: readonly RegExp[], options: TakeoverCall = {}): Promise<void> {
      const earlier = await state();
      const { code, stdout, stderr } = await takeover(lab, "host", "run", options);
      assert.equal(code, 1, stdout);
      for (const reason of reasons) assert.match(stdout + stderr, reason);
      assert.deepEqual(await state(), earlier);
    }

    before(async () => {
      lab = await dockerHost("tkno", "10.171.3.0/24", variant);
      host = new Workloads(lab, "host");
      await lab.swarm();
      await host.createWeb();
    });
    after(() => lab?.[Symbol.asyncDispose]());

    test("no confirmation", () => assertRefused([/restart once.*Nothing was changed/, /--yes/], { unconfirmed: true }));

    test("containers and services with options that Skein lacks", async () => {
      await host.docker(`create --name cloud --log-driver awslogs --log-opt awslogs-group=g ${BOX}`);
      await host.docker(`create --name local --network private --link-local-ip 169.254.1.1 ${BOX}`);
      await host.docker(`service create -d --name idle --replicas 0 --no-resolve-image --log-driver splunk ${BOX}`);
      await assertRefused([
        /^refuse +container cloud: .*awslogs/m,
        /^refuse +container local: link-local/m,
        /^refuse +service idle: .*splunk/m,
      ]);
      await host.docker("rm cloud local");
      await host.docker("service rm idle");
    });

    test("settings that Skein refuses", async () => {
      const settings = readFileSync(path("engine.json"), "utf8");
      writeFileSync(path("engine.json"), '{"userns-remap":"default","authorization-plugins":["opa"]}');
      writeFileSync(path("own.json"), "{}");
      const skeind = ["--config-file", path("own.json")];
      await assertRefused([/^refuse +settings: userns-remap/m, /^refuse +settings: authorization-plugins/m], {
        skeind,
      });
      writeFileSync(path("engine.json"), settings);
      assert.equal(readFileSync(path("own.json"), "utf8"), "{}");
    });

    test("equal names in Skein's data root, and a mount in a volume", async () => {
      mkdirSync(path("volumes/data/_data"), { recursive: true });
      const inside = path("docker/volumes/data/_data/disk");
      await sh(`mkdir ${inside} && mount -t tmpfs disk ${inside}`);
      await assertRefused([
        /^refuse +volume data: .* has a volume of this name/m,
        /^refuse +volume data: a file system is mounted/m,
      ]);
      await sh(`umount ${inside}`);
      rmSync(path("volumes"), { recursive: true });
    });

    test("too little space", async () => {
      await sh(`mkdir ${path("small")} && mount -t tmpfs -o size=1m small ${path("small")}`);
      await assertRefused([/^refuse .* MiB are needed/m], { skeind: ["--data-root", path("small")] });
      assert.equal(await sh(`ls -A ${path("small")}`), "");
    });

    test("a missing or wrong unlock key", async () => {
      await host.docker("swarm update --autolock");
      await assertRefused([/unlock key is required/]);
      await assertRefused([/^refuse .*key/m], { unlockKey: "SWMKEY-1-short" });
      await host.docker("swarm update --autolock=false");
    });

    test("back without a takeover changes nothing", async () => {
      const earlier = await state();
      assert.match((await takeover(lab, "host", "back")).stdout, /already runs Docker/);
      assert.deepEqual(await state(), earlier);
    });
  });
}
