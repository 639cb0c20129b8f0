/** Every fixture opens with this version as after a reboot, with all of its data, and every interface of its version is still there. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, readdirSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { after, before, describe, test } from "node:test";
import { terminate } from "../../src/base/process/process.ts";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { formats } from "../../src/base/storage/storage-versions.ts";
import { openNetNs } from "../../src/kernel/netns.ts";
import { down, hostOf, up } from "../../src/lab/lab.ts";
import { runCommand } from "../../src/lab/process.ts";
import { labSpec } from "../../src/lab/spec.ts";
import { ensureDaemon } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { tcpListenerIn } from "../support/listener.ts";
import { longOnly } from "../support/long-form.ts";
import { eventually } from "../support/wait.ts";
import {
  build,
  FIXTURES,
  get,
  LAB,
  LOG_LINES,
  type Manifest,
  must,
  SYSLOG_PORT,
  script,
  storedObjects,
} from "./fixture.ts";
import { commandLines, served } from "./interfaces.ts";
import { checkMovedVolume, checkPlugins } from "./volumes.ts";

const archives = readdirSync(FIXTURES).filter((name) => name.endsWith(".tar.zst"));
const manifestOf = async (archive: string) =>
  JSON.parse(await must(["tar", "-xOf", join(FIXTURES, archive), "manifest.json"])) as Manifest;
const manifests = await Promise.all(archives.map(manifestOf));
/** The integration tier opens the oldest data and that of the previous release. */
const shortForm = ["format-1.tar.zst", "release-0.4.0.tar.zst"];
/** The changelog names the replacement of each. */
const removedAliases =
  /^field ports\S* \[\]\.door\b|^metric skein_(connections|connections_limit|connection_tables_full|dns_questions_total) /;
/** Listing them starts the CLI once for each command. */
let listedCommands: string[] | undefined;

test("every stored format has a fixture", () => {
  // A format that is a single file or directory may have that as its fixture.
  const hasFile = (kind: string, version: number) =>
    readdirSync(FIXTURES).some((name) => basename(name, ".json") === `${kind.replaceAll(" ", "-")}-${version}`);
  const missing = Object.entries(formats).filter(
    ([kind, version]) => !hasFile(kind, version) && !manifests.some((one) => one.formats[kind] === version),
  );
  assert.deepEqual(missing, [], "add one with test/compat/make-fixture.ts");
});

for (const [index, manifest] of manifests.entries()) {
  const archive = archives[index] as string;
  describe(archive, shortForm.includes(archive) ? {} : longOnly, () => {
    const { stateDir: root } = labSpec({ name: LAB.name, subnet: LAB.subnet, hosts: LAB.names });
    let lab: TestLab;

    const serves = (host: string, port: number, body: string) =>
      eventually(
        `port ${port} of ${host} responds with "${body}"`,
        async () =>
          (await runCommand(["curl", "-s", "-m", "2", `http://${lab.host(host).address}:${port}/`])).stdout.trim() ===
          body,
      );
    const isManager = () =>
      eventually("the manager leads", async () => (await lab.try("manager", "node", "ls")).code === 0);

    before(async () => {
      await down(LAB.name);
      mkdirSync(root, { recursive: true, mode: 0o711 });
      await must([
        "tar",
        "--numeric-owner",
        "--xattrs",
        "--xattrs-include=*",
        "-C",
        root,
        "-xpf",
        join(FIXTURES, archive),
      ]);
      lab = new TestLab(await up(LAB));
    });
    after(() => down(LAB.name));

    test("a worker has its membership and the last gossip records before any manager responds", async () => {
      await eventually("the records are loaded", async () => {
        const { elsewhere = [] } = JSON.parse(await get(lab, "worker-1", "/skein/v1/networks/ingress"));
        return elsewhere.some(({ host }: { host: string }) => host === lab.host("manager").address);
      });
      assert.equal(
        await lab.ok("worker-1", "info", "-f", "{{.Swarm.NodeID}}"),
        manifest.objects["/nodes/worker-1 .ID"],
      );
    });

    test("the swarm is locked, and its key unlocks it", async () => {
      assert.equal(await lab.ok("manager", "info", "-f", "{{.Swarm.LocalNodeState}}"), "locked");
      await script(lab, "manager", `echo ${manifest.unlockKey} | docker swarm unlock`);
      await isManager();
    });

    test("tasks run on both hosts, with their secret, config and published port", async () => {
      for (const host of LAB.names) await serves(host, 8080, "edition 2: open sesame");
      assert.equal(JSON.parse(await get(lab, "manager", "/skein/v1/ports/8080"))[0].policy, "local");
    });

    test("containers, images, volumes, networks and swarm objects have the values that were stored", async () => {
      const now = await storedObjects(lab);
      const kept = Object.keys(manifest.objects).map((key) => [key, now[key]]);
      // A container that has restarted has left crun 1.28, for its security faults.
      const migrated = Object.entries(manifest.objects).map(([key, value]) => {
        const hasRestarted = key === "/containers/web/json .HostConfig.Runtime" && value === "crun";
        return [key, hasRestarted ? "runc" : value];
      });
      assert.deepEqual(Object.fromEntries(kept), Object.fromEntries(migrated));
    });

    test("a container restarts with its volume and port; a stopped one has its rotated logs and its layer", async () => {
      await serves("manager", 8081, "volume");
      const lines = Array.from({ length: LOG_LINES }, (_, n) => String(n + 1));
      assert.deepEqual((await lab.ok("manager", "logs", "stopped")).split("\n"), lines);
      const { stdout, stderr } = await lab.try("manager", "start", "--attach", "stopped");
      assert.equal(stdout, "layer\nbuilt\n");
      assert.match(stderr, /\/etc\/removed.*No such file/);
    });

    if ((manifest.formats.volume ?? 1) >= 2) {
      test("a moved volume is served from its new node, and its old copy stays out of use", async () => {
        await serves("manager", 8082, "rows");
        await checkMovedVolume(lab);
      });

      test("a plugin's volume and a managed plugin have their settings", () => checkPlugins(lab));
    }

    test("the build cache is used", async () => {
      assert.equal(await build(lab), manifest.builtImage);
    });

    test("a removed container's unsent log lines are delivered", async () => {
      using ns = openNetNs(`/proc/${hostOf(lab.lab, "manager").state.init.pid}/ns/net`);
      await using receiver = await tcpListenerIn(ns, "127.0.0.1", SYSLOG_PORT);
      const [socket] = await once(receiver, "connection");
      const [message] = await once(socket, "data");
      socket.destroy();
      assert.match(String(message), /last words/);
    });

    test("every command, flag, metric and JSON field is still there", async () => {
      listedCommands ??= await commandLines();
      const commands = listedCommands;
      let missing: string[] = [];
      const isComplete = async () => {
        const now = new Set([...commands, ...(await served(lab))]);
        missing = manifest.interfaces.filter((name) => !now.has(name) && !removedAliases.test(name));
        return missing.length === 0;
      };
      await lab.try("manager", "start", "client");
      // Some fields appear only when gossip has converged.
      await eventually("all interfaces are present", isComplete).catch((error: Error) => {
        throw new Error(`${error.message}; missing: ${missing.join(", ")}`);
      });
    });

    test("no stored file was reported as unreadable", async () => {
      for (const host of LAB.names) {
        assert.doesNotMatch(
          readFileSync(lab.host(host).logFile, "utf8"),
          /cannot be read|unreadable|later version/,
          host,
        );
      }
    });

    test("its backup is restored", async () => {
      const { host, state } = hostOf(lab.lab, "manager");
      assert.ok(state.daemon && (await terminate(state.daemon, "SIGTERM", 60_000)));
      removeTree(join(host.stateDir, "swarm"));
      const skein = join(import.meta.dirname, "../../bin/skein");
      await must([skein, "swarm", "restore", join(root, "backup.tar"), "--data-root", host.stateDir]);
      await ensureDaemon(lab, "manager");
      await isManager();
      for (const path of ["services/api", "secrets/token", "configs/page"]) {
        assert.equal(JSON.parse(await get(lab, "manager", `/${path}`)).ID, manifest.objects[`/${path} .ID`]);
      }
    });
  });
}
