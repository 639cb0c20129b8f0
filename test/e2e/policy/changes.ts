/** Policy while labels, tasks and daemons change. */
import assert from "node:assert/strict";
import { udpSocketIn } from "../../../src/kernel/sockets/socket.ts";
import type { StatusView } from "../../../src/diagnostics/inspect/types.ts";
import { ensureDaemon, killDaemon } from "../../support/faults.ts";
import { soonStable } from "../../support/lab.ts";
import { isLong } from "../../support/long-form.ts";
import { outside } from "./outside.ts";
import { echo, reset, SILENCE_MS, type World } from "./world.ts";
import { consistently, eventually, hold } from "../../support/wait.ts";

export const apiCallers = { "5432.from": "api", "53/udp.from": "api", to: "none" };
const create = ["service", "create", "-d", "--no-resolve-image", "--network=app", "--stop-signal=SIGKILL"];

/** Runs `step` repeatedly until the result is disposed of. */
function repeating(step: () => Promise<unknown>): AsyncDisposable {
  let isRunning = true;
  const loop = (async () => {
    while (isRunning) await step().then(() => hold("the pace of the traffic", 20));
  })();
  return {
    async [Symbol.asyncDispose]() {
      isRunning = false;
      await loop;
    },
  };
}

export async function openConnections(world: World): Promise<void> {
  const [server, client] = [await world.task("b", "site_server"), await world.task("a", "site_client")];
  const other = await world.task("a", "site_other");
  const { ipv4, ipv6 } = server.on("plain");
  const taskIds = () => world.docker("stack", "ps", "-q", "site");
  const before = await taskIds();
  const [vip = ""] = await client.resolve("server");
  const clientFirst = await client.connect(vip, 5432);
  const serverFirst = await client.connect(ipv6, 5432);
  const serverSide = server.accepted.at(-1)?.socket;
  const forbidden = await other.connect(ipv4, 5432);

  await world.label("site_client", { from: "none" });
  await world.label("site_server", { "5432.from": "client", "53/udp.from": "client" });
  await reset("the forbidden connection is reset", forbidden);
  serverSide?.write("!");
  await eventually("the client hears the server", async () => serverFirst.bytesRead === 2);
  await echo(clientFirst);
  await echo(serverFirst);

  const [idle, busy] = [await client.connect(ipv4, 5432), await client.connect(ipv6, 5432)];
  const udp = await udpSocketIn(client.ns, "0.0.0.0", 0);
  using _closed = { [Symbol.dispose]: () => void udp.close() };
  await using _traffic = repeating(async () => {
    busy.write("?");
    udp.send("stream", 53, ipv4, () => {});
  });
  await eventually("datagrams arrive", async () => server.datagrams.includes("stream"));
  await world.startLabelling("site_server", { "5432.from": "other" });
  await reset("idle and busy connections are reset", idle, busy, clientFirst, serverFirst);
  await world.enforced();
  server.datagrams.length = 0;
  await consistently("the UDP flow has ended", () => assert.deepEqual(server.datagrams, []), SILENCE_MS);
  assert.equal(await taskIds(), before);
  assert.equal(await other.tcp(ipv4, 5432), "open", "the listener survives");

  await world.label("site_server", { from: "none", mode: "audit" });
  const audited = await other.connect(ipv4, 8080);
  await world.label("site_server", { from: "none" });
  await reset("enforcing resets what audit mode passed", audited);
  await world.label("site_client", {});
}

export async function newTasks(world: World): Promise<void> {
  const db = await world.task("b", "shop_db");
  await world.label("shop_db", { ...apiCallers, "7001-7002.from": "/welcome, /checked" });
  db.accepted.length = 0;
  const each = isLong ? 100 : 3;
  const job = [
    ...create,
    "--mode=replicated-job",
    `--replicas=${each}`,
    "--max-concurrent=3",
    "--restart-condition=none",
  ];
  const placed = ["--constraint=node.hostname!=c", "skein/box", "sh", "-c"];
  const connect = (port: number) => `echo ok | nc -w 20 ${db.on("app").ipv4} ${port} | grep ok`;
  await world.docker(...job, "--name=welcome", ...placed, connect(7001));
  await world.docker(...job, "--name=unwelcome", ...placed, `! ${connect(7002)}`);
  const health = [`--health-cmd=${connect(7001)}`, "--health-interval=200ms", "--health-timeout=30s"];
  await world.docker(
    ...create,
    "--name=checked",
    ...health,
    "--constraint=node.hostname==a",
    "skein/box",
    "sleep",
    "1d",
  );
  for (const [service, state, count] of [
    ["checked", "Running", 1],
    ["welcome", "Complete", each],
    ["unwelcome", "Complete", each],
  ] as const) {
    const hasEnded = async () => {
      const states = (await world.docker("service", "ps", "--format={{.CurrentState}} {{.Error}}", service)).split(
        "\n",
      );
      assert.deepEqual(
        states.filter((line) => /^(Failed|Rejected)/.test(line)),
        [],
        service,
      );
      return states.filter((line) => line.startsWith(state)).length === count;
    };
    await eventually(`the tasks of ${service} are ${state}`, hasEnded, isLong ? 600_000 : 0);
  }
  assert.equal(db.accepted.filter(({ port }) => port === 7002).length, 0);
  await world.docker("service", "rm", "welcome", "unwelcome", "checked");
  await world.label("shop_db", apiCallers);
}

export async function rollingUpdate(world: World): Promise<void> {
  const [proxy, other] = [await world.task("a", "shop_proxy"), await world.task("a", "monitoring_prometheus")];
  const server = ["skein/box", "nc", "-ll", "-p", "80", "-e", "cat"];
  const options = [
    "--replicas=2",
    "--update-order=start-first",
    "--label=skein.policy.80.from=shop/proxy",
    ...soonStable,
  ];
  const health = ["--health-cmd=netstat -ltn | grep :80", "--health-interval=200ms", "--health-start-period=1m"];
  await world.docker(...create, "--name=web", ...options, ...health, ...server);
  await world.converged();
  const vip = await eventually("web resolves", async () => (await proxy.resolve("web"))[0]);
  const outcomes = { allowed: [] as string[], forbidden: [] as string[] };
  {
    await using _load = repeating(async () => outcomes.allowed.push(await proxy.tcp(vip, 80)));
    await using _probes = repeating(async () => outcomes.forbidden.push(await other.tcp(vip, 80)));
    await world.docker("service", "update", "-d", "--force", "web");
    await eventually("the update completes", async () =>
      (await world.docker("service", "inspect", "web")).includes('"completed"'),
    );
    await world.converged();
  }
  assert.deepEqual([...new Set(outcomes.allowed)], ["open"]);
  assert.deepEqual([...new Set(outcomes.forbidden)], ["refused"]);
  await world.docker("service", "rm", "web");
}

export async function daemonFaults(world: World): Promise<void> {
  const { lab } = world;
  const [server, other] = [await world.task("b", "site_server"), await world.task("b", "site_other")];
  const backup = await world.container("a", "backup");
  const to = server.on("plain").ipv4;
  await world.label("site_server", { from: "container:backup", "443.to": "a.b.example.org" });
  assert.deepEqual(await server.resolve("a.b.example.org"), [outside.wild]);
  const verdicts = () =>
    Promise.all([other.tcp(to, 5432), server.tcp(outside.wild, 443), server.tcp(outside.other, 443)]);
  const expected = ["refused", "open", "refused"];

  const repairs = async () => (await world.get<StatusView>("b", "/skein/v1/status")).kernel.repairs.total;
  const before = await repairs();
  using bridge = await world.bridge("b", "plain");
  await bridge.sh("nft flush ruleset");
  await lab.in("b", "nft", "delete", "table", "inet", "skein-egress");
  await eventually("the three tables are repaired and reported", async () => (await repairs()) >= before + 3);
  assert.deepEqual(await verdicts(), expected);

  assert.ok(await backup.udp(to, 53, "from the allowed container", { from: 4000 }));
  await eventually("the learned address is on disk", async () => {
    const { stdout } = await lab.in(
      "b",
      "sh",
      "-c",
      `find ${lab.host("b").stateDir} -maxdepth 4 -name learned-addresses.json | xargs cat`,
    );
    return stdout.includes(outside.wild);
  });
  await killDaemon(lab, "b");
  assert.deepEqual(await verdicts(), expected);
  assert.equal(await backup.tcp(to, 5432), "open");

  // Host b hears no gossip now, and still believes that the address belongs to the allowed container.
  const address = backup.on("plain").ipv4;
  world.release(backup);
  await world.docker("rm", "-f", "backup");
  const run = ["run", "-d", "--name=heir", "--network=plain", `--ip=${address}`, "skein/box", "sleep", "1d"];
  await eventually("the address is reused", async () => {
    await lab.try("a", "rm", "-f", "heir");
    return (await lab.try("a", ...run)).code === 0;
  });
  const heir = await world.container("a", "heir");
  const arrived = async () => Number(await bridge.sh("ip -s link show vxlan0 | awk '/RX:/ { getline; print $2 }'"));
  const packets = await arrived();
  await heir.udp(to, 53, "from the heir", { from: 4000, timeoutMs: SILENCE_MS });
  assert.equal(await heir.tcp(to, 5432, SILENCE_MS), "silent");
  assert.ok((await arrived()) >= packets + 2, "the packets reached the callee's host");
  assert.ok(!server.datagrams.includes("from the heir"));

  {
    const outcomes = new Set<string>();
    await using _probes = repeating(async () => outcomes.add(String(await verdicts())));
    await ensureDaemon(lab, "b");
    await eventually("the heir is known and refused", async () => (await heir.tcp(to, 5432, 1000)) === "refused");
    assert.deepEqual([...outcomes], [String(expected)]);
  }
  await world.label("site_server", { from: "container:heir" });
  assert.equal(await heir.tcp(to, 5432), "open");
}
