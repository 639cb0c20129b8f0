/** A swarm of two hosts that are each in their own user namespace, like unprivileged LXC containers. */
import assert from "node:assert/strict";
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { locateProgram } from "../../src/base/process/programs.ts";
import { openNetNs } from "../../src/kernel/netns.ts";
import { udpSocketIn } from "../../src/kernel/sockets/socket.ts";
import { readSysctl } from "../../src/kernel/sysctl.ts";
import { imageCache } from "../../src/lab/demo.ts";
import { archiveOf } from "../../src/lab/image/library.ts";
import { runCommand } from "../../src/lab/process.ts";
import { unprivilegedHost, whyNoUnprivilegedHosts } from "../support/unprivileged-host.ts";
import { eventually } from "../support/wait.ts";

const [ONE, TWO] = ["10.161.81.1", "10.161.81.2"];

test("hosts in user namespaces", { skip: await whyNoUnprivilegedHosts() }, async (t) => {
  await using one = await unprivilegedHost("one", "--default-runtime runc");
  await using two = await unprivilegedHost("two", `--default-runtime crun --add-runtime crun=${locateProgram("crun")}`);
  await one.sh(`ip link add eth0 up type veth peer name eth0 netns ${two.pid}; ip addr add ${ONE}/24 dev eth0`);
  await two.sh(`ip link set eth0 up; ip addr add ${TWO}/24 dev eth0`);
  const archive = await archiveOf(imageCache, "basic");
  await Promise.all([one, two].map((host) => host.ok("load", "--quiet", "--input", archive)));

  await t.test("run a swarm with DNS, a virtual IP, a published port and a policy", async () => {
    await one.ok("swarm", "init", "--advertise-addr", ONE, "--dispatcher-heartbeat", "30s");
    await two.ok("swarm", "join", "--token", await one.ok("swarm", "join-token", "-q", "worker"), `${ONE}:2377`);
    await one.ok("network", "create", "--driver", "overlay", "--attachable", "net");
    const flags =
      "--network net --publish 8080:80 --publish 5353:53/udp --constraint node.hostname==two --limit-memory 64m";
    await one.ok("service", "create", "-d", "--no-resolve-image", "--name", "web", ...flags.split(" "), "skein/hello");
    await one.ok("run", "-d", "--name", "client", "--network", "net", "skein/box", "sleep", "1000");
    assert.match(await one.ok("exec", "client", "cat", "/proc/self/uid_map"), /^0\s+100000\s+65536$/);
    const call = (name: string) => one.try("exec", "client", "curl", "-sm5", `http://${name}/`);
    for (const name of ["web", "tasks.web"])
      await eventually(`${name} responds`, async () => (await call(name)).stdout.includes("Hello"));
    for (const [from, to] of [
      [one, TWO],
      [two, ONE],
    ] as const) {
      const page = () => from.sh(`curl -sm5 --noproxy '*' http://${to}:8080/`);
      await eventually(`${to} serves the port`, async () => (await page()).includes("Hello"));
    }
    const pin = await two.ok("inspect", "--format", "{{.NetworkSettings.SandboxKey}}", await two.ok("ps", "-q"));
    using task = openNetNs(`/proc/${two.pid}/root${pin}`);
    await using server = await udpSocketIn(task, "0.0.0.0", 53);
    server.on("message", (message, { address, port }) => server.send(message, port, address));
    const echo = `exec 3<>/dev/udp/${ONE}/5353; echo datagram >&3; timeout 5 head -n1 <&3`;
    await eventually("a datagram is answered", async () => (await two.sh(`bash -c '${echo}'`)) === "datagram\n");
    await one.ok("service", "update", "-d", "--no-resolve-image", "--label-add", "skein.policy.from=none", "web");
    // curl's status for a refused connection.
    await eventually("the policy refuses the client", async () => (await call("web")).code === 7);
    assert.match(await two.sh(`curl -sm5 --noproxy '*' http://${ONE}:8080/`), /Hello/, "the task still runs");
    for (const host of [one, two]) assert.doesNotMatch(host.log(), /does not support/);
  });

  await t.test("keep the contents of a replaced directory deleted", async () => {
    const replace = (file: string) => `rm -rf /d; mkdir /d; touch /d/${file}`;
    const context = mkdtempSync(join(tmpdir(), "context-"));
    const build = (tag: string, ...lines: string[]) => {
      writeFileSync(join(context, "Dockerfile"), lines.join("\n"));
      return one.ok("build", "--quiet", "--tag", tag, context);
    };
    await build("built", "FROM alpine", `RUN ${replace("a")}`, `RUN ${replace("b")}`);
    await one.ok("run", "--name", "changed", "--network", "none", "built", "sh", "-c", replace("c"));
    await one.ok("export", "--output", join(context, "export.tar"), "changed");
    assert.equal((await runCommand(["tar", "-tf", join(context, "export.tar"), "d"])).stdout, "d/\nd/c\n");
    await one.ok("commit", "changed", "committed");
    await build("copied", "FROM built", "COPY --from=committed /d /d", "COPY --from=committed /d /e");
    assert.equal(
      await one.ok("run", "--rm", "--network", "none", "copied", "sh", "-c", "echo /[de]/*"),
      "/d/b /d/c /e/c",
    );
  });
});

const SET_SIZE = 30_000;
const hasRoom = Number(readSysctl("net.core.wmem_max")) >= 2 ** 20;

test("a transaction may exceed the default socket buffer", { skip: !hasRoom && "wmem_max is small" }, async () => {
  const program = `import { rejectionOf } from "${import.meta.resolve("../../src/kernel/feature.ts")}";
    const marks = Array.from({ length: ${SET_SIZE} }, (_, n) => n).join();
    console.log(rejectionOf("table ip t { set s { type mark; elements = { " + marks + " }; }; }") ?? "loaded");`;
  const { stdout, stderr } = await runCommand([
    "unshare",
    "-rn",
    process.execPath,
    "--input-type=module",
    "-e",
    program,
  ]);
  assert.equal(stdout, "loaded\n", stderr);
});
