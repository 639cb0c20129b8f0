/** What one ban among many costs. The kernel gives every rule and set that is written a new handle, so those count the work. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import net from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { openNetNs } from "../../../src/kernel/netns.ts";
import { listeningSocketIn } from "../../../src/kernel/sockets/socket.ts";
import { eventually } from "../../support/wait.ts";
import { spec } from "../../unit/network/fixtures.ts";
import { testLab } from "./lab.ts";

const ID = "a".repeat(64);
const CLIENT = "10.98.0.254";
const addresses = (count: number) => Array.from({ length: count }, (_, n) => `198.18.${n >> 7}.${2 * (n & 127)}`);

const lists = {
  rules: {
    load: "iptables-nft-restore",
    text: (count: number) =>
      [
        "*filter\n:f2b -\n-A INPUT -p tcp --dport 8080 -j f2b\n-A INPUT -s 192.0.2.1 -p tcp --dport 8080 -j DROP",
        ...addresses(count).map((address) => `-A f2b -s ${address} -j REJECT`),
        "COMMIT\n",
      ].join("\n"),
    ban: `iptables-nft -I f2b -s ${CLIENT} -j REJECT`,
    unban: `iptables-nft -D f2b -s ${CLIENT} -j REJECT`,
  },
  "set elements": {
    load: "nft -f",
    text: (count: number) => `table inet bans {
      set banned { type ipv4_addr; flags interval; elements = { ${addresses(count)} }; }
      chain input { type filter hook input priority 0; tcp dport 8080 ip saddr @banned reject; }
    }`,
    ban: `nft add element inet bans banned { ${CLIENT} }`,
    unban: `nft delete element inet bans banned { ${CLIENT} }`,
  },
};

test("a ban", async (t) => {
  await using lab = await testLab(["h1"], "bans");
  const [host] = lab.hosts;
  assert.ok(host);
  const sh = async (command: string) => {
    const { code, out } = await host.run(command);
    assert.equal(code, 0, out);
    return out;
  };
  await host.call("restore", []);
  await host.call("create", spec({ id: "1".repeat(64), name: "site", driver: "bridge" }));
  const ports = [{ protocol: "tcp", containerPort: 80, hostIp: "", hostPort: 8080, hostPortEnd: 8080 }];
  const dns = { servers: [], search: [], options: [] };
  const request = { id: ID, mode: "private", hostname: "a", domainname: "", extraHosts: [], ports, dns };
  await host.call("createSandbox", request);
  await host.call("connect", ID, { networkId: "1".repeat(64), name: "a", aliases: [] });
  using ns = openNetNs(join(host.netnsDir, ID.slice(0, 12)));
  await using server = net.createServer((socket) => socket.on("error", () => {}).end("served"));
  server.listen({ fd: listeningSocketIn(ns, "0.0.0.0", 80).fd });
  const ask = `timeout 3 bash -c 'cat </dev/tcp/${host.address}/8080'`;
  const isServed = async () => (await lab.client(ask)).out === "served";
  const isBanned = async () => (await lab.client(ask)).out.includes("refused");
  const copy = () => sh("nft --handle --stateless --terse list table inet skein-input");

  // The daemon verifies tables of these two sizes in different ways.
  for (const count of [500, 5_000]) {
    for (const [name, { load, text, ban, unban }] of Object.entries(lists)) {
      await t.test(`among ${count} ${name} changes one element, and is no drift`, async (subtest) => {
        subtest.after(async () => {
          await sh("nft 'table inet bans {}; delete table inet bans' && iptables-nft -F INPUT");
          await eventually("the copy is gone", async () => !(await sh("nft list tables")).includes("skein-input"));
        });
        writeFileSync(join(lab.dir, "rules"), text(count));
        await sh(`${load} ${lab.dir}/rules && ${ban}`);
        await eventually("the client is banned", isBanned);
        const before = await copy();
        assert.ok(before.split("\n").length < 40, before);
        await host.call("drift");
        await sh(unban);
        await eventually("the client is served", isServed);
        await sh(ban);
        await eventually("the client is banned again", isBanned);
        await sh("nft add table inet other && nft delete table inet other");
        await host.call("runTimers", 600);
        await host.call("reconcile");
        assert.equal(await copy(), before);
        assert.deepEqual(await host.call("drift"), []);

        await sh(unban);
        await eventually("the client is served again", isServed);
        const set = /set (set-\w+)/.exec(before)?.[1];
        await sh(`nft flush set inet skein-input ${set}`);
        await eventually("the damaged copy is repaired", async () => {
          await host.call("reconcile");
          return (await sh(`nft list set inet skein-input ${set}`)).includes("198.18.0.2");
        });
      });
    }
  }
});
