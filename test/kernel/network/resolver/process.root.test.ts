/** The resolver process, with daemons that stop, crash and freeze. `--long` adds ten minutes without a daemon. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, readdirSync, readFileSync, readlinkSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { decode, encode } from "dns-packet";
import { errnoOf } from "../../../../src/base/errors.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { isAlive, type ProcessRef, signal } from "../../../../src/base/process/process.ts";
import { systemClock } from "../../../../src/base/time/clock.ts";
import { openNft } from "../../../../src/kernel/netfilter/nft.ts";
import { openNetNs, scratchNetNs } from "../../../../src/kernel/netns.ts";
import { tcpConnectIn, udpSocketIn } from "../../../../src/kernel/sockets/socket.ts";
import { tcpListenerIn } from "../../../support/listener.ts";
import type { NetNs } from "../../../../src/kernel/types.ts";
import { stopResolvers } from "../../../../src/network/dns/process/directory.ts";
import type { DesiredDns } from "../../../../src/network/dns/process/feed.ts";
import { ResolverProcesses } from "../../../../src/network/dns/process/processes.ts";
import { Framer, withLengthPrefix } from "../../../../src/network/dns/resolver/framing.ts";
import { nftTable } from "../../../../src/network/dns/resolver/nft-redirect.ts";
import { closeSockets, openSockets } from "../../../../src/network/dns/resolver/resolver.ts";
import { resolveIn } from "../../../support/dns-client.ts";
import { isLong } from "../../../support/long-form.ts";
import { eventually, hold } from "../../../support/wait.ts";
import { ipam, spec } from "../../../unit/network/fixtures.ts";
import { type TestHost, testLab } from "../lab.ts";

/** These addresses are on the lab's switch. */
const [NAME_SERVER, KNOWN, NEW] = ["10.98.0.254", "10.98.0.201", "10.98.0.202"];
const keys = [1, 2, 3].map((n) => ({ key: `${n}`.repeat(32), lamportTime: String(100 + n) }));
const net = spec({
  id: "net1aaaaaaaaaaaaaaaaaaaaa",
  name: "net1",
  driver: "overlay",
  options: { "com.docker.network.driver.overlay.vxlanid_list": "4097" },
  ipam: ipam({ subnet: "10.0.1.0/24", gateway: "10.0.1.1" }),
});
const id = (letter: string) => letter.repeat(64);

const resolversIn = (dir: string): ProcessRef[] =>
  readdirSync(dir)
    .flatMap((name) => {
      const [, pid, startTime = ""] = /^(\d+)-(\d+)\.sock$/.exec(name) ?? [];
      return pid ? { pid: Number(pid), startTime } : [];
    })
    .filter(isAlive);

const soleResolver = (dir: string, replacing?: ProcessRef) =>
  eventually("one resolver runs", () => {
    const [first, ...others] = resolversIn(dir);
    return others.length === 0 && first?.pid !== replacing?.pid && first;
  });

async function joinCluster({ call, address }: TestHost) {
  const place = { bindAddress: address, advertiseAddress: address, dataPathAddress: address };
  await call("startCluster", { ...place, dataPathPort: 4789 });
  await call("setKeys", keys);
  await call("setManagers", ["10.98.0.1", "10.98.0.2"]);
}

async function container(host: TestHost, letter: string, ipv4: string, more: object = {}): Promise<NetNs> {
  await host.call("createSandbox", {
    id: id(letter),
    mode: "private",
    hostname: letter,
    domainname: "",
    extraHosts: [],
    ports: [],
    dns: { servers: [], search: [], options: [] },
    ...more,
  });
  await host.call("connect", id(letter), { networkId: net.id, name: `c-${letter}`, aliases: [], ipv4 });
  await host.call("setActivity", id(letter), "active");
  return openNetNs(join(host.netnsDir, letter.repeat(12)));
}

/** Answers over UDP and TCP. */
async function nameServer(ns: NetNs, stack: DisposableStack) {
  const server = { queries: [] as string[] };
  const respond = (query: Buffer) => {
    const { id = 0, questions = [] } = decode(query);
    const name = questions[0]?.name ?? "";
    server.queries.push(name);
    const data = name === "new.example" ? NEW : KNOWN;
    return encode({ type: "response", id, questions, answers: [{ type: "A", name, data }] });
  };
  const udp = stack.adopt(await udpSocketIn(ns, NAME_SERVER, 53), (socket) => socket.close());
  udp.on("message", (query, from) => udp.send(respond(query), from.port, from.address));
  const tcp = stack.adopt(await tcpListenerIn(ns, NAME_SERVER, 53), (listener) => listener.close());
  tcp.on("connection", (socket) => {
    const framer = new Framer();
    socket.on("error", () => {}).on("end", () => socket.end());
    socket.on("data", (chunk: Buffer) => {
      for (const query of framer.push(chunk)) socket.write(withLengthPrefix(respond(query)));
    });
  });
  return server;
}

/** Repeats each lookup over UDP and TCP during `work`, which can wait until all have succeeded a few more times. */
async function underLookups(
  lookups: readonly (readonly [NetNs, name: string, address: string])[],
  work: (progress: () => Promise<unknown>) => Promise<void>,
): Promise<void> {
  let isRunning = true;
  const failures: string[] = [];
  const clients = lookups.flatMap(([ns, name, address]) =>
    (["udp", "tcp"] as const).map((transport) => {
      const client = { count: 0, done: Promise.resolve() };
      client.done = (async () => {
        for (; isRunning; client.count++) {
          const result = await resolveIn(ns, name, transport).catch(String);
          if (result !== address) failures.push(`${name} over ${transport}: ${result}`);
          await hold("the pace of the load", 20);
        }
      })();
      return client;
    }),
  );
  try {
    await work(() => {
      const before = clients.map(({ count }) => count);
      return eventually("lookups complete", () => clients.every(({ count }, i) => count > (before[i] ?? 0) + 2));
    });
  } finally {
    isRunning = false;
    await Promise.all(clients.map(({ done }) => done));
  }
  assert.deepEqual(failures, []);
}

test("the resolver process", { timeout: isLong ? 3_600_000 : 900_000 }, async (t) => {
  await using lab = await testLab(["h1", "h2"], "dns");
  const [h1, h2] = lab.hosts;
  assert.ok(h1 && h2);
  using stack = new DisposableStack();
  const outside = stack.use(openNetNs(join(lab.dir, "hosts/switch")));
  assert.equal((await lab.client(`ip addr add ${KNOWN}/24 dev sw && ip addr add ${NEW}/24 dev sw`)).code, 0);
  const upstream = await nameServer(outside, stack);
  writeFileSync(join(lab.dir, "resolv.conf"), `nameserver ${NAME_SERVER}\n`);
  for (const [index, host] of lab.hosts.entries()) {
    await host.call("restore", []);
    await joinCluster(host);
    await host.call("create", net, { lbAddress: `10.0.1.${index + 2}/24` });
  }
  assert.ok(!readdirSync(lab.dir).includes("h1-dns"), "no resolver starts without a container");

  const labels = { "skein.policy.443.to": "known.example, new.example" };
  const a = stack.use(await container(h1, "a", "10.0.1.10"));
  const b = stack.use(
    await container(h1, "b", "10.0.1.11", { dns: { servers: [NAME_SERVER], search: [], options: [] } }),
  );
  const closed = stack.use(
    await container(h1, "c", "10.0.1.12", {
      policy: { workload: { kind: "service", name: "web", stack: "" }, labels },
    }),
  );
  (await container(h2, "d", "10.0.1.20"))[Symbol.dispose]();
  await eventually("the remote name resolves", async () => (await resolveIn(a, "c-d")) === "10.0.1.20");
  const lookups = [
    [a, "c-b", "10.0.1.11"],
    [a, "c-d", "10.0.1.20"],
    [a, "host.example", KNOWN],
    [b, "sandbox.example", KNOWN],
  ] as const;
  const restore = async () => {
    await h1.start();
    await h1.call("restore", ["a", "b", "c"].map(id));
  };

  await t.test("no lookup fails while the daemon is frozen, stopped, killed and restarted", () =>
    underLookups(lookups, async (progress) => {
      h1.signal("SIGSTOP");
      await progress().finally(() => h1.signal("SIGCONT"));
      for (const stop of [() => h1.call("stop"), async () => {}]) {
        const old = await soleResolver(h1.resolverDir);
        await stop();
        await h1.kill();
        await progress();
        if (isLong) await hold("the daemon's absence", 300_000);
        await restore();
        await joinCluster(h1);
        await soleResolver(h1.resolverDir, old);
        await progress();
      }
    }),
  );

  await t.test("a killed or frozen resolver is replaced, and queries wait for its successor", async () => {
    for (const name of ["SIGKILL", "SIGSTOP"] as const) {
      const old = await soleResolver(h1.resolverDir);
      signal(old, name);
      if (name === "SIGKILL") await eventually("it has exited", () => !isAlive(old));
      const results = await Promise.all([resolveIn(a, "c-b"), resolveIn(a, "c-b", "tcp")]);
      assert.deepEqual(results, ["10.0.1.11", "10.0.1.11"]);
      assert.ok(!isAlive(old));
    }
  });

  await t.test("without a daemon policy fails closed, and new addresses open when it returns", async () => {
    const server = await tcpListenerIn(outside, "0.0.0.0", 443);
    stack.defer(() => server.close());
    server.on("connection", (socket) => socket.on("error", () => {}).destroy());
    const connects = async (address: string) => {
      const socket = tcpConnectIn(closed, address, 443);
      const result = await once(socket, "connect").then(() => "open", errnoOf);
      socket.destroy();
      return result;
    };
    assert.equal(await connects(KNOWN), "ECONNREFUSED");
    assert.equal(await resolveIn(closed, "known.example"), KNOWN);
    await eventually("the address opens", async () => (await connects(KNOWN)) === "open");
    await h1.call("stop");
    await h1.kill();
    assert.equal(await resolveIn(closed, "secret.example"), "NXDOMAIN");
    assert.ok(!upstream.queries.includes("secret.example"));
    assert.deepEqual([await resolveIn(closed, "known.example"), await connects(KNOWN)], [KNOWN, "open"]);
    assert.deepEqual([await resolveIn(closed, "new.example"), await connects(NEW)], [NEW, "ECONNREFUSED"]);
    await restore();
    await joinCluster(h1);
    await eventually("the new address opens without another lookup", async () => (await connects(NEW)) === "open");
  });

  await t.test("a name that the gossip cache lacks resolves until gossip refutes it", async () => {
    await eventually("gossip has synced", async () => (await h1.call<unknown[]>("peers", net.id)).length === 2);
    const old = await soleResolver(h1.resolverDir);
    await h1.kill();
    const state = join(lab.dir, "h1-state");
    const caches = readdirSync(state, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => join(entry.parentPath, entry.name))
      .filter((path) => readFileSync(path, "utf8").includes("endpoint_table"));
    assert.equal(caches.length, 1);
    for (const path of caches) rmSync(path);
    await h2.call("removeSandbox", id("d"));
    await restore();
    await soleResolver(h1.resolverDir, old);
    assert.equal(await resolveIn(a, "c-d"), "10.0.1.20");
    await joinCluster(h1);
    await eventually("the name is forwarded", async () => (await resolveIn(a, "c-d")) === KNOWN);
  });

  await t.test("names resolve once a container is active, and container cycles leak no descriptors", async () => {
    const { pid } = await soleResolver(h1.resolverDir);
    const held = () =>
      readdirSync(`/proc/${pid}/fd`).filter((fd) => {
        try {
          return /^(socket|net):|netns/.test(readlinkSync(`/proc/${pid}/fd/${fd}`));
        } catch {
          return false;
        }
      }).length;
    const before = held();
    for (let cycle = 0; cycle < (isLong ? 1_000 : 5); cycle++) {
      const address = `10.0.1.${30 + (cycle % 200)}`;
      using ns = await container(h1, "e", address);
      assert.deepEqual([await resolveIn(a, "c-e"), await resolveIn(ns, "c-a")], [address, "10.0.1.10"]);
      assert.ok(held() > before);
      await h1.call("removeSandbox", id("e"));
    }
    await eventually("the descriptors are closed", () => held() <= before);
  });

  await t.test("the resolver exits after the last container", async () => {
    await eventually("h2 has no resolver", () => resolversIn(h2.resolverDir).length === 0);
  });

  await t.test("the resolver exits when a version without one has taken over its sandboxes", async () => {
    const old = await soleResolver(h1.resolverDir);
    await h1.kill();
    for (const name of readdirSync(join(lab.dir, "h1-state/sandboxes"))) {
      const path = join(lab.dir, "h1-state/sandboxes", name);
      const stored = JSON.parse(readFileSync(path, "utf8"));
      if (stored.resolver) writeFileSync(path, JSON.stringify({ ...stored, resolver: { udp: 1053, tcp: 1053 } }));
    }
    await eventually("it has exited", () => !isAlive(old));
    await restore();
    assert.equal(await resolveIn(a, "c-b"), "10.0.1.11");
  });
});

test("a broken successor leaves the old resolver serving until a working one starts", async () => {
  using stack = new DisposableStack();
  const dir = stack.adopt(mkdtempSync(join(tmpdir(), "dns-")), (path) => rmSync(path, { recursive: true }));
  const ns = stack.use(scratchNetNs());
  const sockets = stack.adopt(openSockets(ns), closeSockets);
  stack.use(openNft(ns)).run(nftTable(sockets.ports));
  const config = {
    id: "a",
    ports: sockets.ports,
    networks: [{ id: "n" }],
    ndots: 0,
    pin: dir,
    stateFile: join(dir, "none"),
    upstreams: [],
  } as const;
  const common = { aliases: [], address6: "", service: undefined, draining: false, owner: "", local: true };
  const daemons: ResolverProcesses[] = [];
  const daemon = async (address: string, command?: string[]) => {
    const desired: DesiredDns = {
      sandboxes: new Map([["a", { config, sockets, namespace: ns.fd }]]),
      networks: new Map([["n", { name: "n", participants: [{ ...common, endpointId: "e", name: "web", address }] }]]),
      servicePorts: [],
      stacks: new Map(),
      confirmed: [],
    };
    const processes = new ResolverProcesses({
      dir,
      clock: systemClock,
      log: nullLogger,
      desired: () => desired,
      lookups: async () => {},
      ...(command && { command }),
    });
    for (const inherited of await processes.adopt()) for (const one of inherited.sockets.values()) closeSockets(one);
    processes.resume();
    daemons.push(processes);
    return processes;
  };
  try {
    const first = await daemon("10.0.0.1");
    assert.equal(await resolveIn(ns, "web"), "10.0.0.1");
    await eventually("the query is counted", () => first.stats().queries === 1);
    const old = await soleResolver(dir);
    await first.close();

    const broken = await daemon("10.0.0.2", ["/bin/false"]);
    assert.match(await eventually("the failure is reported", () => broken.problem), /exit/);
    await eventually("the old resolver is updated", async () => (await resolveIn(ns, "web")) === "10.0.0.2");
    assert.deepEqual(resolversIn(dir), [old]);
    await broken.close();

    await daemon("10.0.0.3");
    await soleResolver(dir, old);
    assert.equal(await resolveIn(ns, "web"), "10.0.0.3");
  } finally {
    await Promise.all(daemons.map((one) => one.close()));
    await stopResolvers(dir);
  }
});
