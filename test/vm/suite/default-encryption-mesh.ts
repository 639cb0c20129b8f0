/** The routing mesh keeps the client's address on an `ingress` with WireGuard. That needs a hook which User-mode Linux lacks. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { runCommand } from "../../../src/lab/process.ts";
import { TestLab } from "../../support/lab.ts";
import { eventually } from "../../support/wait.ts";

test("a task on another host sees the client's address, also in requests of several full packets", async () => {
  const settings = { "swarm-default-encryption": "wireguard" };
  await using lab = await TestLab.up("encmesh", "10.81.2.0/24", { hosts: 2, settings });
  await lab.swarm();
  assert.match(await lab.ok("manager", "network", "inspect", "ingress"), /"encrypted": "wireguard"/);
  const service = ["--name=web", "--publish=8080:80", "--constraint=node.role==worker", "skein/hello"];
  await lab.ok("manager", "service", "create", "--detach", "--no-resolve-image", ...service);
  const request = async (...args: string[]) =>
    (await runCommand(["curl", "-s", "-m", "20", ...args, `http://${lab.host("manager").address}:8080/`])).stdout;
  const client = new RegExp(`client \\W*(ffff:)?${lab.lab.spec.gateway.replaceAll(".", "\\.")}\\b`);
  await eventually("the task reports the client", async () => client.test(await request()));
  assert.match(await request("-H", `Cookie: ${"x".repeat(4_000)}`), client);
});
