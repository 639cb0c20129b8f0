/**
 * A rented manager, two workers behind one masquerading router and one behind another. The routers first give random
 * ports, so that only a manager connects the sites, and then keep their ports.
 */
// @user-mode
// @slowed-clock
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { imageCache } from "../../../src/lab/demo.ts";
import { archiveOf } from "../../../src/lab/image/library.ts";
import { runCommand } from "../../../src/lab/process.ts";
import { doctorReport, dropOnInput } from "../../support/doctor.ts";
import { ensureDaemon, killDaemon } from "../../support/faults.ts";
import { enter, publicIp, shellIn } from "../../support/internet.ts";
import type { TestLab } from "../../support/lab.ts";
import { consistently, eventually } from "../../support/wait.ts";
import { type NatHost, type NatSite, natAddresses, natSite, restartRouter, routerAddresses } from "../nat-site.ts";
import { boxes, boxOf, flood, marker, printLosses, reaches } from "../traffic.ts";
import { assertEncrypted, Wire } from "../wire.ts";

const NEW_ADDRESS = publicIp(32);
const workers = ["home-1", "home-2", "office"] as const;
const nodes = ["manager", ...workers] as const;
const across = { net: "app", from: "home-1", to: "office" };
const dir = mkdtempSync(join(tmpdir(), "nat-"));
let site: NatSite;
let lab: TestLab;

const docker = (...args: string[]) => lab.ok("manager", ...args);
const inBox = (host: string, line: string) => lab.try(host, "exec", boxOf("app", host), "sh", "-c", line);
const nodeAddress = (host: string) => lab.ok(host, "info", "--format", "{{.Swarm.NodeAddr}}");
const create = (name: string, ...args: string[]) =>
  docker(
    "service",
    "create",
    "--detach",
    "--no-resolve-image",
    "--stop-grace-period=0s",
    "--network=app",
    `--name=${name}`,
    ...args,
  );

async function skein(host: string, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await runCommand(["bin/skein", "-H", `unix://${lab.host(host).socket}`, ...args]);
  assert.equal(code, 0, stdout + stderr);
  return stdout;
}

async function joinArgs(role: string) {
  return ["--token", await docker("swarm", "join-token", "-q", role), natAddresses.manager];
}

async function awaitPath(from: NatHost, to: NatHost, expected: string) {
  const address = await nodeAddress(to);
  await eventually(`the path from ${from} to ${to}`, async () => {
    const row = (await skein(from, "show", "network", "app"))
      .split("\n")
      .find((line) => line.trim().startsWith(`${address} `));
    assert.ok(row?.includes(expected), row);
    return true;
  });
}

async function assertAllReach(hosts: readonly string[] = nodes) {
  for (const [index, from] of hosts.entries())
    for (const to of hosts.slice(index + 1))
      await eventually(`${from} reaches ${to} with full packets`, () => reaches(lab, { net: "app", from, to }, 1370));
}

/** Captures the public network and both LANs while `work` runs. */
async function assertNoPayload(what: string, work: () => Promise<void>) {
  await using held = new AsyncDisposableStack();
  const captures = [];
  for (const [name, ns] of Object.entries({ internet: site.net.core, ...site.routers })) {
    const run = async (line: string) => ({ out: (await runCommand([...enter(ns), "sh", "-c", line])).stdout });
    const wire = new Wire({ dir: mkdtempSync(join(dir, name)), device: "lan", run }, marker);
    captures.push({ name, capture: held.use(await wire.capture()) });
  }
  await work();
  for (const { name, capture } of captures) assertEncrypted(`${what}, ${name}`, await capture.count(), ["wireguard"]);
}

async function assertServices() {
  const cookie = `Cookie: ${marker.toString().repeat(100)}`;
  for (const host of nodes) {
    await eventually(`${host} finds every task by name`, async () => {
      const { stdout } = await inBox(host, "nslookup tasks.web. 127.0.0.11");
      return stdout.match(/10\.0\.\d+\.\d+/g)?.length === workers.length;
    });
    for (const name of ["web", "only-office"])
      await eventually(`${host} reaches the virtual IP of ${name}`, async () => {
        const { code } = await inBox(host, `wget -qO- -T5 --header '${cookie}' http://${name}/`);
        return code === 0;
      });
    // The request comes from the host itself, so that only the mesh's traffic crosses a link.
    await eventually(`${host} serves the mesh`, async () => {
      const { code } = await lab.in(host, "curl", "-sfm5", "-H", cookie, `http://${natAddresses[host]}:8080/`);
      return code === 0;
    });
  }
}

before(async () => {
  site = await natSite("nat", "10.91.20.0/24", [...nodes, "backup"]);
  lab = site.lab;
  for (const name of ["home", "office"] as const)
    await restartRouter(site.routers[name], routerAddresses[name], "random");
  // The managers admit the sites only to the two documented ports.
  const fromSites = `ip saddr ${routerAddresses.home}-${NEW_ADDRESS}`;
  const others = ["tcp dport != 2377", "udp dport != 51872", "meta l4proto != { tcp, udp }"];
  for (const host of ["manager", "backup"])
    await dropOnInput(lab, host, ...others.map((match) => `${fromSites} ${match}`));
  await docker("swarm", "init");
});
after(async () => {
  await site?.[Symbol.asyncDispose]();
  rmSync(dir, { recursive: true, force: true });
});

test("workers join with no option, also from the same private address, and none becomes a manager", async () => {
  assert.match((await lab.try("office", "swarm", "join", ...(await joinArgs("manager")))).stderr, /only as a worker/);
  for (const host of workers) await lab.joinSwarm(host, ...(await joinArgs("worker")));
  assert.equal(await docker("node", "ls", "--format", "{{.Status}}"), nodes.map(() => "Ready").join("\n"));
  assert.equal(new Set(await Promise.all(nodes.map(nodeAddress))).size, nodes.length);
  assert.match((await lab.try("manager", "node", "promote", "office")).stderr, /a manager must be reachable/);
});

test("with random ports, names, virtual IPs and the mesh work through the manager, and no link shows payload", async () => {
  await docker("network", "create", "-d", "overlay", "--attachable", "app");
  await boxes(lab, "app", nodes);
  await create("web", "--mode=global", "--constraint=node.role==worker", "skein/hello");
  await create("only-office", "--constraint=node.hostname==office", "--publish=8080:80", "skein/hello");
  await assertNoPayload("random ports", async () => {
    await assertAllReach();
    await assertServices();
    await inBox("office", "head -c 4000000 /dev/zero | tr '\\0' Z >/tmp/large; httpd -p 9000 -h /tmp");
    const { stdout, stderr } = await inBox(
      "home-1",
      `wget -qO- -T60 http://${boxOf("app", "office")}:9000/large | wc -c`,
    );
    assert.equal(stdout.trim(), "4000000", stderr);
  });
});

test("show and trace say which path is in use, and the doctor finds no fault", async () => {
  await awaitPath("home-1", "home-2", `direct, to ${natAddresses["home-2"]}:51872`);
  await awaitPath("office", "home-1", `through the manager ${natAddresses.manager}`);
  await awaitPath("manager", "office", `direct, to ${routerAddresses.office}:`);
  assert.match(
    await skein(
      "manager",
      "trace",
      "only-office",
      `${await lab.ok("home-1", "inspect", "-f", "{{.NetworkSettings.Networks.app.IPAddress}}", boxOf("app", "home-1"))}`,
    ),
    /the manager manager forwards it/,
  );
  assert.match(await skein("manager", "trace", boxOf("app", "manager"), "only-office:80"), /the path is direct/);
  assert.match(await skein("manager", "trace", "outside", "home-1:8080"), /through port 8080 of home-1/);
  const { texts } = await doctorReport(lab, "manager");
  assert.deepEqual(
    texts.filter((text) => /^(data-path|gossip|mtu|nodes|manager-port|forwarding)/.test(text)),
    [],
  );
});

test("the tutorial's three tiers run across the sites, and count the requests to every node", async () => {
  const tiers = [
    { name: "redis", host: "home-2", args: ["redis"] },
    { name: "node", host: "office", args: ["nvbeta/node"] },
    { name: "nginx", host: "home-1", args: ["--publish=1080:80", "nvbeta/swarm_nginx"] },
  ];
  for (const { name, host, args } of tiers) {
    await lab.ok(host, "load", "--quiet", "--input", await archiveOf(imageCache, "large"));
    await create(name, `--constraint=node.hostname==${host}`, ...args);
  }
  const counts = new Set<string>();
  for (const host of nodes) {
    const request = () => lab.in(host, "curl", "-sfm5", `http://${natAddresses[host]}:1080/`);
    counts.add(
      await eventually(`${host} serves the page`, async () => /viewed \d+/.exec((await request()).stdout)?.[0]),
    );
  }
  assert.equal(counts.size, nodes.length);
  await docker("service", "rm", ...tiers.map(({ name }) => name));
});

test("exec, logs and a volume move reach from one site to the other", async () => {
  const script = `[ -e /data/file ] || echo ${marker} >/data/file; echo started; exec sleep 100000`;
  const where = [
    "--constraint=node.role==worker",
    "--constraint=node.hostname!=home-2",
    "--constraint=node.labels.closed!=true",
  ];
  await docker("node", "update", "--label-add", "closed=true", "office");
  await create("db", ...where, "--mount=source=data,target=/data", "skein/box", "sh", "-c", script);
  await assertNoPayload("management", async () => {
    await eventually("it logs", async () => /@home-1 +\| started/.test(await docker("service", "logs", "db")));
    await docker("exec", "db.1", "sh", "-c", "echo moved >>/data/file");
    await docker("node", "update", "--label-rm", "closed", "office");
    await skein("manager", "service", "move", "db", "office");
    assert.match(await docker("service", "logs", "db"), /@office +\| started/);
    assert.equal(await docker("exec", "db.1", "cat", "/data/file"), `${marker}\nmoved`);
  });
});

test("a worker behind NAT gets nothing on an unencrypted overlay", async () => {
  await docker("network", "create", "-d", "overlay", "--attachable", "--opt", "skein.encrypted=false", "plain");
  await create("exposed", "--network=plain", "--constraint=node.hostname==office", "skein/hello");
  await eventually("the task says why it waits", async () =>
    (await docker("service", "ps", "--no-trunc", "exposed")).includes(
      "not encrypted with WireGuard: 1 node behind NAT",
    ),
  );
  assert.match((await lab.try("office", "run", "--rm", "--network=plain", "skein/box", "true")).stderr, /behind NAT/);
  await docker("service", "rm", "exposed");
});

test("a relayed path loses nothing while the daemons at its end and in its middle restart", async () => {
  const stop = await flood(lab, [across]);
  for (const host of ["home-1", "manager"]) {
    await killDaemon(lab, host);
    await ensureDaemon(lab, host);
  }
  await eventually(
    "all nodes are back",
    async () =>
      (await lab.try("manager", "node", "ls", "--format", "{{.Status}}")).stdout.match(/Ready/g)?.length ===
      nodes.length,
  );
  const counts = await stop();
  printLosses("restarts", counts);
  assert.equal(counts[0]?.lost, 0);
});

test("the sites stay connected when their relay is lost, even without a quorum", async () => {
  await lab.joinSwarm("backup", ...(await joinArgs("manager")));
  await eventually("the workers know both managers", async () => {
    const known = await Promise.all(
      workers.map((host) => lab.ok(host, "info", "--format", "{{.Swarm.RemoteManagers}}")),
    );
    return known.every((managers) => managers.includes(natAddresses.backup));
  });
  await awaitPath("home-1", "office", `through the manager ${natAddresses.manager}`);
  const link = (state: string) => shellIn(site.net.host("manager"), `ip link set eth0 ${state}`);
  await link("down");
  try {
    await awaitPath("home-1", "office", `through the manager ${natAddresses.backup}`);
    await assertAllReach(workers);
  } finally {
    await link(`up; ip route add default via ${publicIp(1)}`);
  }
  await eventually("the quorum is back", async () => (await lab.try("manager", "node", "demote", "backup")).code === 0);
  await awaitPath("home-1", "office", `through the manager ${natAddresses.manager}`);
  await eventually("it leaves", async () => (await lab.try("backup", "swarm", "leave")).code === 0);
  await docker("node", "rm", "--force", "backup");
});

test("with ports kept, the sites return to a direct path, and no link shows payload", async () => {
  for (const name of ["home", "office"] as const)
    await restartRouter(site.routers[name], routerAddresses[name], "kept");
  for (const host of ["home-1", "home-2"] as const) {
    await awaitPath(host, "office", `direct, to ${routerAddresses.office}:`);
    await awaitPath("office", host, `direct, to ${routerAddresses.home}:`);
  }
  await assertNoPayload("ports kept", async () => {
    await assertAllReach();
    await assertServices();
  });
});

test("a worker follows a change of its public address, and its pinned task keeps running", async () => {
  const database = () => lab.ok("office", "ps", "-q", "--filter", "name=db");
  const running = await eventually("the database runs", async () => (await database()) || false);
  const stop = await flood(lab, [across]);
  await restartRouter(site.routers.office, NEW_ADDRESS, "kept");
  await awaitPath("manager", "office", `direct, to ${NEW_ADDRESS}:`);
  await awaitPath("home-1", "office", `direct, to ${NEW_ADDRESS}:`);
  await eventually(
    "the manager reaches its daemon",
    async () => (await lab.try("manager", "exec", "db.1", "true")).code === 0,
  );
  const [count] = await stop();
  // Ten pings are sent per second.
  assert.ok(count && count.lost < 300, `${count?.lost} pings were lost`);
  console.log(`a new public address: ${count.lost} of ${count.sent} packets lost`);
  assert.equal(await database(), running);
});

test("a removed worker that comes back is ignored, although its neighbour on the LAN is a member", async () => {
  const flow = { net: "app", from: "home-2", to: "home-1" };
  const target = await lab.ok(
    "home-1",
    "inspect",
    "-f",
    "{{.NetworkSettings.Networks.app.IPAddress}}",
    boxOf("app", "home-1"),
  );
  assert.ok(await reaches(lab, flow));
  // It keeps its tasks, its keys and its LAN, and does not learn of its removal.
  await shellIn(
    site.net.host("home-2"),
    `nft 'table ip cut {
      chain out { type filter hook output priority 0; tcp dport 2377 drop; }
      chain in { type filter hook input priority 0; tcp sport 2377 drop; }
    }'`,
  );
  await docker("node", "rm", "--force", "home-2");
  for (const host of ["manager", "home-1", "office"])
    await eventually(`${host} drops its task`, async () => {
      const { stdout } = await inBox(host, "nslookup tasks.web. 127.0.0.11");
      return stdout.match(/10\.0\.\d+\.\d+/g)?.length === workers.length - 1;
    });
  await consistently(
    "its packets are ignored",
    async () => (await inBox("home-2", `ping -c1 -W1 ${target}`)).code !== 0,
    8_000,
  );
  assert.notEqual(await lab.ok("home-2", "ps", "-q", "--filter", "name=web"), "");
  await assertAllReach(["manager", "home-1", "office"]);
  await shellIn(site.net.host("home-2"), "nft delete table ip cut");
  await eventually(
    "it stops its tasks",
    async () => (await lab.ok("home-2", "ps", "-q", "--filter", "name=web")) === "",
  );
});

test("with a one-to-one mapping, the host joins as an ordinary node", async () => {
  await lab.ok("home-2", "swarm", "leave", "--force");
  await site.net.connect(
    site.net.host("home-2"),
    "192.168.2.2",
    await site.net.site("192.168.2.1", publicIp(41), { [publicIp(42)]: "192.168.2.2" }),
  );
  await lab.joinSwarm("home-2", ...(await joinArgs("worker")));
  assert.equal(await nodeAddress("home-2"), publicIp(42));
  await eventually("it serves the mesh", () => shellIn(site.net.core, `curl --noproxy '*' -fsm5 ${publicIp(42)}:8080`));
});
