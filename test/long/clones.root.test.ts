/** Cloned hosts and address changes with Docker nodes, and clones that replace their originals. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { terminateThenKill } from "../../src/base/process/process-supervisor.ts";
import { systemClock } from "../../src/base/time/clock.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { ensureDaemon } from "../support/faults.ts";
import { soonStable, TestLab } from "../support/lab.ts";
import { bootClone, changeAddress, powerOff, powerOn } from "../support/machines.ts";
import { eventually, HANG_TIMEOUT_MS } from "../support/wait.ts";

const ip = (last: number) => `10.227.0.${last}`;
let lab: TestLab;

const info = (host: string, field: string) => lab.ok(host, "info", "--format", `{{${field}}}`);
const node = async (manager: string, id: string, format = "{{.Status.State}} {{.Status.Addr}}") =>
  (await lab.try(manager, "node", "inspect", "--format", format, id)).stdout.trim();
const refused = (host: string) =>
  eventually(`${host} is refused`, async () => (await info(host, ".Swarm.Error")).includes("duplicate node identity"));
const warns = (manager: string, holder: string, clone: string) =>
  eventually(`${manager} names both hosts`, async () =>
    (await info(manager, ".Warnings")).includes(`running at ${holder}, so the host at ${clone}`),
  );

async function join(host: string, manager: string, address: string) {
  const token = await lab.ok(manager, "swarm", "join-token", "-q", "worker");
  return await lab.try(host, "swarm", "join", "--token", token, `${address}:2377`);
}

describe("clones", () => {
  before(async () => {
    lab = await TestLab.up("nocl", "10.227.0.0/24", { names: ["s1", "s2", "s3", "d1", "d2"], dockerd: ["d1", "d2"] });
    await lab.ok("s1", "swarm", "init");
    for (const host of ["s2", "d1"]) assert.equal((await join(host, "s1", ip(11))).code, 0);
    const service = ["--name", "db", "--constraint", "node.hostname==s2", "--stop-grace-period", "0s"];
    await lab.ok("s1", "service", "create", ...soonStable, ...service, "alpine", "sleep", "1d");
  });
  after(() => lab?.[Symbol.asyncDispose]());

  test("a Docker worker's clone is refused; the worker itself may change its address", async () => {
    const id = await info("d1", ".Swarm.NodeID");
    await bootClone(lab, "d1", "d2");
    await warns("s1", ip(14), ip(15));
    assert.equal(await node("s1", id), `ready ${ip(14)}`);
    await lab.ok("d2", "swarm", "leave", "--force");
    await powerOff(lab, "d1");
    await powerOn(lab, "d1", ip(114));
    await eventually("it has moved", async () => (await node("s1", id)) === `ready ${ip(114)}`);
    await powerOff(lab, "d1");
  });

  test("a worker's clone stays out across a reboot, and replaces the original when it joins", async () => {
    const id = await info("s2", ".Swarm.NodeID");
    await bootClone(lab, "s2", "s3");
    await refused("s3");
    assert.match((await join("s3", "s1", ip(11))).stderr, /duplicate node identity/);
    for (const host of ["s2", "s3"]) await powerOff(lab, host);
    await powerOn(lab, "s3");
    await refused("s3");
    assert.equal((await join("s3", "s1", ip(11))).code, 0);
    assert.equal(await node("s1", id), `ready ${ip(13)}`);
    await powerOn(lab, "s2");
    await refused("s2");
    assert.equal(await lab.ok("s2", "ps", "--all", "--quiet"), "");
    await lab.ok("s2", "swarm", "leave", "--force");
  });

  test("an only manager's clone is refused, replaces the original, and follows a new address", async () => {
    await bootClone(lab, "s1", "s2");
    await refused("s2");
    await warns("s1", ip(11), ip(12));
    await powerOff(lab, "s1");
    await lab.ok("s2", "swarm", "init", "--force-new-cluster");
    assert.equal(await lab.ok("s2", "service", "ls", "--format", "{{.Name}}"), "db");
    await changeAddress(lab, "s2", ip(112));
    await eventually(
      "it has moved",
      async () => (await node("s2", "self", "{{.ManagerStatus.Addr}}")) === `${ip(112)}:2377`,
    );
    const id = await info("s3", ".Swarm.NodeID");
    const hasFollowed = async () => (await info("s3", ".Swarm.RemoteManagers")).includes(ip(112));
    await eventually("its worker rejoins", async () => (await join("s3", "s2", ip(112))).code === 0 || hasFollowed());
    await eventually("it is ready", async () => (await node("s2", id)) === `ready ${ip(13)}`);
  });

  test("a worker of a Docker manager takes a new address, and is reached after Docker's restart", async () => {
    await lab.ok("s3", "swarm", "leave", "--force");
    await powerOff(lab, "s2");
    await lab.ok("d2", "swarm", "init", "--advertise-addr", ip(15));
    assert.equal((await join("s3", "d2", ip(15))).code, 0);
    await lab.hasIngress("d2");
    await lab.ok("d2", "network", "create", "--driver", "overlay", "net");
    const web = ["--name", "web", "--mode", "global", "--network", "net"];
    const server = ["sh", "-c", "echo hi >/tmp/index.html; exec httpd -f -h /tmp"];
    await lab.ok("d2", "service", "create", ...soonStable, ...web, "alpine", ...server);
    const id = await info("s3", ".Swarm.NodeID");
    await changeAddress(lab, "s3", ip(113));
    await eventually("it has moved", async () => (await node("d2", id)) === `ready ${ip(113)}`);

    // Docker may keep its forwarding entries for the old address until it is restarted (docs/reference/mixed.md).
    const { daemon } = hostOf(lab.lab, "d2").state;
    assert.ok(daemon);
    await terminateThenKill(daemon, HANG_TIMEOUT_MS, systemClock);
    await ensureDaemon(lab, "d2");
    const reached = async () => {
      const [source, target] = [await lab.ok("d2", "ps", "--quiet"), await lab.ok("s3", "ps", "--quiet")];
      const format = "{{.NetworkSettings.Networks.net.IPAddress}}";
      const address = (await lab.try("s3", "inspect", "--format", format, target)).stdout.trim();
      return address !== "" && (await lab.try("d2", "exec", source, "curl", "-sm2", address)).stdout.trim() === "hi";
    };
    await eventually("Docker's task reaches its task", reached);
  });
});
