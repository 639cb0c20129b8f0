/** Network policy between two hosts. `--long` adds more rounds and tasks, a reboot and a Docker node. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { bridgeTracking } from "../../src/network/policy/tracking.ts";
import { stopHost, TIMEOUT_SCALE } from "../../src/lab/host.ts";
import { hostOf, up } from "../../src/lab/lab.ts";
import { runCommand } from "../../src/lab/process.ts";
import { TestLab } from "../support/lab.ts";
import { isLong } from "../support/long-form.ts";
import { apiCallers, daemonFaults, newTasks, openConnections, rollingUpdate } from "./policy/changes.ts";
import { egressDetours, egressRules } from "./policy/egress.ts";
import { irregularFrames } from "./policy/guards.ts";
import { Outside, outside } from "./policy/outside.ts";
import { randomPolicies, truthTable } from "./policy/verdicts.ts";
import { sleeper, World } from "./policy/world.ts";
import { hasKernelFeature } from "../../src/kernel/feature.ts";
import { eventually } from "../support/wait.ts";
import { flushedFirewall, lostPolicy, randomEgress, traceOnClosedNetwork } from "./policy/diagnosis.ts";

const withDocker = isLong;
const labOptions = { names: withDocker ? ["a", "b", "c"] : ["a", "b"], dockerd: withDocker ? ["c"] : [] };
const on = (name: string) => ({ net: { external: true, name } });

test("network policy", { timeout: (isLong ? 3_600_000 : 900_000) * TIMEOUT_SCALE }, async (t) => {
  await using lab = await TestLab.up("plcy", "10.174.0.0/24", labOptions);
  using internet = await Outside.create(lab);
  using world = new World(lab);
  await lab.swarm();
  const network = ["network", "create", "-d", "overlay", "--attachable", "--ipv6"];
  await world.docker(
    ...network,
    "--subnet=10.176.1.0/24",
    "--subnet=fd76:1::/64",
    "--label=skein.policy.default=deny",
    ...(hasKernelFeature("wireguard") ? ["--opt=encrypted=wireguard"] : []),
    "app",
  );
  await world.docker(...network, "--subnet=10.176.2.0/24", "--subnet=fd76:2::/64", "plain");
  await world.docker("run", "-d", "--name=backup", "--network=plain", "--ip=10.176.2.200", "skein/box", "sleep", "1d");
  await world.deploy("shop", {
    services: {
      proxy: sleeper("a", {}, { ports: ["8080:8080"] }),
      api: sleeper("global", {
        "8080.from": "proxy",
        "9100.from": "monitoring/prometheus",
        "443.to": "api.example.com",
      }),
      db: sleeper("b", apiCallers),
    },
    networks: on("app"),
  });
  await world.deploy("monitoring", { services: { prometheus: sleeper("a") }, networks: on("app") });
  await world.deploy("site", {
    services: { server: sleeper("b", {}, { ports: ["8081:8080"] }), client: sleeper("a"), other: sleeper("global") },
    networks: on("plain"),
  });

  const example = async () => {
    await truthTable(world);
    const [api, db] = [await world.task("b", "shop_api"), await world.task("b", "shop_db")];
    assert.ok((await api.resolve("api.example.com")).includes(outside.api));
    assert.deepEqual(
      [await api.tcp(outside.api, 443), await api.tcp(outside.other, 443), await db.tcp(outside.api, 443)],
      ["open", "refused", "refused"],
    );
    using bridge = await world.bridge("b", "app");
    assert.match(await bridge.sh("nft list tables"), new RegExp(`table ${bridgeTracking()} skein-policy`));
  };
  await t.test(`the documented example has its truth table (${bridgeTracking()} family)`, example);

  await t.test("skein policy check prints the deciding label, and its exit code serves scripts", async () => {
    const check = async (...args: string[]) => {
      const { code, stdout, stderr } = await runCommand([
        "bin/skein",
        "policy",
        "check",
        `-Hunix://${lab.host("a").socket}`,
        ...args,
      ]);
      return `${code} ${stdout}${stderr}`;
    };
    const reason = "shop_db allows 5432 from api (skein.policy.5432.from)\n";
    assert.equal(await check("api", "db:5432"), `0 allowed: ${reason}`);
    assert.equal(await check("shop/proxy", "shop_db:5432"), `2 refused: ${reason}`);
    assert.match(
      await check("--expect=refused", "shop_db", "[2001:db8::1]:53/udp"),
      /^0 refused: shop_db allows every port to none/,
    );
    assert.equal(await check("api", "dv:5432"), "1 skein: service dv not found\n");
  });

  await t.test("labels that would protect nothing are refused, and a missing caller is a warning", async () => {
    const create = ["service", "create", "-d", "--no-resolve-image", "--replicas=0", "--name=typo"];
    for (const [args, message] of [
      [
        [...create, "--network=app", "--label=skein.policy.5432.form=api", "skein/box"],
        /unknown label skein.policy.5432.form/,
      ],
      [[...create, "--network=app", "--container-label=skein.policy.from=api", "skein/box"], /under deploy.labels/],
      [[...create, "--network=host", "--label=skein.policy.to=none", "skein/box"], /only on overlay networks/],
      [["create", "--label=skein.policy.to=none", "skein/box"], /not enforced for standalone containers/],
      [["network", "create", "--label=skein.policy.default=deny", "local"], /needs an overlay network/],
      [
        ["network", "connect", "bridge", (await world.task("a", "shop_api")).id],
        /cannot be enforced on network bridge/,
      ],
    ] as const) {
      const { code, stderr } = await lab.try("a", ...args);
      assert.notEqual(code, 0, args.join(" "));
      assert.match(stderr, message);
    }
    const { stderr } = await lab.try(
      "a",
      ...create,
      "--network=app",
      "--label=skein.policy.from=shop/apy",
      "skein/box",
    );
    assert.match(stderr, /names shop\/apy, which matches no service/);
    await world.docker("service", "rm", "typo");
  });

  await t.test("label changes keep allowed connections, reset the others and restart nothing", () =>
    openConnections(world),
  );
  await t.test("irregular frames and forged neighbour entries fail", () => irregularFrames(world));
  await t.test("egress passes by subnet, name, CNAME and wildcard, and not otherwise", () =>
    egressRules(world, internet),
  );
  await t.test("egress rules have no detours", () => egressDetours(world, internet));
  await t.test("policy holds from a task's first packet, also for its health check", () => newTasks(world));
  await t.test("a rolling update loses no request and admits no other caller", () => rollingUpdate(world));
  await t.test("policy check equals real probes for random policies", () => randomPolicies(world));
  await t.test("policy check and trace equal real outside connections for random policies", () => randomEgress(world));
  await t.test("trace and doctor find no fault on a network that denies by default", () => traceOnClosedNetwork(world));
  await t.test("a connection that was opened while the firewall was flushed is closed", () => flushedFirewall(world));
  await t.test("a policy that protects nothing, or is lost, is reported", () => lostPolicy(world));
  await t.test("verdicts hold through flushed tables, a killed daemon and a reused address", () => daemonFaults(world));

  await t.test(
    "a Docker node gets no task with policy, and its containers match only *",
    { skip: !withDocker && "runs with --long" },
    async () => {
      const create = [
        "service",
        "create",
        "-d",
        "--no-resolve-image",
        "--constraint=node.hostname==c",
        "--network=plain",
      ];
      await world.docker(...create, "--name=visitor", "--stop-signal=SIGKILL", "skein/box", "sleep", "1d");
      const visitor = await world.task("c", "visitor");
      const to = (await world.task("b", "site_server")).on("plain").ipv4;
      await world.label("site_server", { "5432.from": "/visitor", "8080.from": "*" });
      await eventually("* admits it", async () => (await visitor.tcp(to, 8080, 1000)) === "open");
      await eventually("its name does not", async () => (await visitor.tcp(to, 5432, 1000)) === "refused");
      assert.match(
        String((await world.check("visitor", "site_server", "5432")).warnings),
        /on Docker nodes match only/,
      );
      const client = await world.task((await world.tasks("a", "site_client")).length > 0 ? "a" : "b", "site_client");
      assert.equal(
        await client.tcp(visitor.on("plain").ipv4, 5432),
        "open",
        "Docker accepts peer records with an identity",
      );
      world.release(visitor);
      await world.startLabelling("visitor", { from: "none" });
      const errors = () => world.docker("service", "ps", "--no-trunc", "--format={{.Error}}", "visitor");
      await eventually("the replacement is pending", async () =>
        /network policy not supported on 1 node/.test(await errors()),
      );
      await eventually(
        "the unprotected task has stopped",
        async () => !(await lab.ok("c", "ps", "-qf", "name=visitor")),
      );
      await world.docker("service", "rm", "visitor");
      await world.enforced();
    },
  );

  await t.test("verdicts hold after a reboot", { skip: !isLong }, async () => {
    world[Symbol.dispose]();
    await stopHost(hostOf(lab.lab, "b").state);
    Object.assign(lab.lab.state, (await up({ name: "plcy", ...labOptions })).state);
    await internet.plugIn(lab);
    for (const service of ["shop_api", "shop_db"]) await world.task("b", service);
    await example();
  });
});
