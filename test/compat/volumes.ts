/** The part of a fixture that needs format 2 of volume records: a moved volume, a plugin's volume and a managed plugin. */
import assert from "node:assert/strict";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { hostOf } from "../../src/lab/lab.ts";
import type { TestLab } from "../support/lab.ts";
import { MockVolumePlugin } from "../support/volume-plugin.ts";
import { eventually } from "../support/wait.ts";
import { get, must, script, USR } from "./fixture.ts";

const pluginConfig = {
  description: "never enabled",
  entrypoint: ["/plugin"],
  interface: { socket: "plugin.sock", types: ["docker.volumedriver/1.0"] },
  env: [{ name: "REGION", settable: ["value"], value: "" }],
};

/** Serves the legacy plugin `disk` on the manager. */
async function servePlugin(lab: TestLab) {
  const stack = new AsyncDisposableStack();
  const dir = stack.adopt(mkdtempSync(join(tmpdir(), "compat-plugin-")), removeTree);
  const socket = `/proc/${hostOf(lab.lab, "manager").state.init.pid}/root/run/docker/plugins/disk.sock`;
  const plugin = stack.use(await new MockVolumePlugin(dir).listen(socket));
  return Object.assign(stack, { plugin });
}

export async function storeVolumes(lab: TestLab): Promise<void> {
  await using _ = await servePlugin(lab);
  await script(
    lab,
    "manager",
    `docker volume create --driver disk --label use=archive --opt size=10 remote
     dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; mkdir "$dir/rootfs"; touch "$dir/rootfs/plugin"
     echo '${JSON.stringify(pluginConfig)}' >"$dir/config.json"
     docker plugin create managed "$dir"; docker plugin set managed REGION=north
     docker service create --quiet --no-resolve-image --name db ${USR} --label skein.placement.stay=true --stop-signal KILL \\
       --constraint node.role==manager --mount src=rows,dst=/www -p 8082:80 --update-monitor 100ms \\
       base:1 httpd -f -h /www
     echo rows >"$(docker volume inspect -f '{{.Mountpoint}}' rows)/index.html"
     docker service update --quiet --constraint-rm node.role==manager db`,
  );
  const skein = join(import.meta.dirname, "../../bin/skein");
  await must([skein, "service", "move", "-H", `unix://${lab.host("manager").socket}`, "db.1", "worker-1"]);
}

export async function checkMovedVolume(lab: TestLab): Promise<void> {
  const { slots } = JSON.parse(await get(lab, "manager", "/skein/v1/pins"));
  assert.partialDeepStrictEqual(slots, [{ service: "db", slot: 1, node: "worker-1", sources: ["rows"] }]);
  const { moves } = JSON.parse(await get(lab, "manager", "/skein/v1/volume-moves"));
  assert.partialDeepStrictEqual(moves, [{ service: "db", state: "moved", from: "manager", to: "worker-1" }]);
  const { code, stderr } = await lab.try("manager", "run", "--rm", USR, "-v", "rows:/www", "base:1", "true");
  assert.notEqual(code, 0);
  assert.match(stderr, /rows.*worker-1/);
  await eventually("the old copy is listed", async () =>
    /"volume":"rows"/.test(await get(lab, "manager", "/skein/v1/old-copies")),
  );
}

export async function checkPlugins(lab: TestLab): Promise<void> {
  await using served = await servePlugin(lab);
  await must(["mkdir", served.plugin.pathOf("remote")]);
  const format = "{{.Driver}} {{.Labels.use}} {{.Options.size}}";
  assert.equal(await lab.ok("manager", "volume", "inspect", "-f", format, "remote"), "disk archive 10");
  assert.equal(await lab.ok("manager", "plugin", "inspect", "-f", "{{.Settings.Env}}", "managed"), "[REGION=north]");
}
