/** The routing mesh and service discovery through the stock CLI: the masquerade label, a replaced ingress network, shared names. */
import assert from "node:assert/strict";
import { before, test } from "node:test";
import { skeinDoctor } from "../../support/doctor.ts";
import { soonStable, type TestLab } from "../../support/lab.ts";
import { eventually } from "../../support/wait.ts";
import { useLab } from "./lab.ts";

let lab: TestLab;

before(async () => {
  lab = await useLab();
  await lab.swarm();
});

const manager = (...args: string[]) => lab.ok("manager", ...args);

/** Responds with the client's address, and ignores SIGTERM. */
const server = [
  ...["skein/box", "sh", "-c"],
  `mkdir /tmp/cgi-bin; printf '#!/bin/sh\\necho; echo $REMOTE_ADDR' >/tmp/cgi-bin/a; chmod +x /tmp/cgi-bin/a
   exec httpd -f -p 0.0.0.0:80 -h /tmp`,
];

const createService = (name: string, gracePeriod: string) =>
  manager(
    ...["service", "create", "--quiet", "--no-resolve-image", ...soonStable, "--name", name, "--publish", "8080:80"],
    ...["--constraint", "node.hostname==worker-1", "--stop-grace-period", gracePeriod, ...server],
  );

/** The address that the task sees of the manager's host, which connects through this node. */
const seenThrough = (host: string) =>
  eventually(`a response through ${host}`, async () => {
    const { stdout } = await lab.in("manager", "curl", "-fsm2", `http://${lab.host(host).address}:8080/cgi-bin/a`);
    return stdout.trim() || undefined;
  });

test("the label skein.mesh replaces the tasks and selects what they see of a client", async () => {
  const client = lab.host("manager").address;
  await createService("labelled", "0s");
  assert.equal(await seenThrough("worker-1"), client);
  await manager("service", "update", "--quiet", "--label-add", "skein.mesh=masquerade", "labelled");
  for (const host of ["manager", "worker-1"]) assert.match(await seenThrough(host), /^10\.0\.0\.\d+$/);
  await manager("service", "update", "--quiet", "--label-rm", "skein.mesh", "labelled");
  assert.equal(await seenThrough("worker-1"), client);
});

test("a DOCKER-USER rule for docker_gwbridge applies to the mesh, and tasks still see the client's address", async (t) => {
  const iptables = (line: string) => lab.in("manager", "iptables", ...line.split(" "));
  t.after(() => Promise.all([iptables("-F DOCKER-USER"), manager("service", "rm", "labelled")]));
  const request = () => lab.in("worker-1", "curl", "-fsm2", `http://${lab.host("manager").address}:8080/cgi-bin/a`);
  const client = lab.host("worker-1").address;
  await iptables("-A DOCKER-USER -i eth0 -o docker_gwbridge -p tcp -j REJECT --reject-with tcp-reset");
  await eventually("the connection is refused", async () => (await request()).code === 7);
  await iptables(`-I DOCKER-USER -s ${client} -j RETURN`);
  assert.equal(await eventually("a response", async () => (await request()).stdout.trim() || undefined), client);
  const doctor = await skeinDoctor(lab, "manager", "--json");
  assert.match(doctor.stdout, /manager: the routing mesh crosses docker_gwbridge for port 8080\/tcp, because .*REJECT/);
});

test("a new ingress network with the same subnet serves while the removed service's task is still stopping", async () => {
  await createService("old", "10m");
  const old = await lab.ok("worker-1", "ps", "--quiet", "--filter", "name=old.1");
  await manager("service", "rm", "old");
  const succeeds = (command: string) =>
    eventually(command, async () => (await lab.in("manager", "sh", "-c", command)).code === 0);
  await succeeds("echo y | docker network rm ingress");
  await succeeds("docker network create --driver overlay --ingress --subnet 10.0.0.0/24 my-ingress");
  await createService("new", "0s");
  for (const host of ["manager", "worker-1"]) assert.equal(await seenThrough(host), lab.host("manager").address);
  assert.equal(await lab.ok("worker-1", "inspect", "--format", "{{.State.Status}}", old), "running");
  await lab.ok("worker-1", "kill", old);
  await eventually("the old container is removed", async () => (await lab.try("worker-1", "inspect", old)).code !== 0);
  for (const host of ["manager", "worker-1"]) assert.equal(await seenThrough(host), lab.host("manager").address);
});

test("a name on two networks resolves on the one whose name sorts first, though it was connected last", async () => {
  const run = (name: string, ...options: string[]) => manager("run", "-dt", "--name", name, ...options, "skein/box");
  for (const network of ["z", "a"]) {
    await manager("network", "create", "--driver", "overlay", "--attachable", network);
    await run(`api-${network}`, "--network", network, "--network-alias", "api");
  }
  await run("client", "--network", "z");
  await manager("network", "connect", "a", "client");
  const key = await manager("inspect", "--format", "{{.NetworkSettings.SandboxKey}}", "client");
  const resolve = async (name: string) =>
    (await lab.in("manager", "nsenter", `--net=${key}`, "dig", "+short", "@127.0.0.11", name)).stdout.trim();
  const addressOn = (network: string) =>
    manager("inspect", "--format", `{{.NetworkSettings.Networks.${network}.IPAddress}}`, `api-${network}`);
  assert.equal(await resolve("api"), await addressOn("a"));
  assert.equal(await resolve("api.z"), await addressOn("z"));
});
