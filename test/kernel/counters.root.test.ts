import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { openNft } from "../../src/kernel/netfilter/nft.ts";
import { scratchNetNs } from "../../src/kernel/netns.ts";
import { ConnectionCounters } from "../../src/kernel/netns-counters.ts";
import { tcpConnectIn } from "../../src/kernel/sockets/socket.ts";
import { tcpListenerIn } from "../support/listener.ts";

test("the counters follow their own namespace, and only connections since the first rule are tracked", async (t) => {
  using ns = scratchNetNs();
  using other = scratchNetNs();
  using nft = openNft(ns);
  using counters = new ConnectionCounters(ns);
  using others = new ConnectionCounters(other);
  const server = await tcpListenerIn(ns, "127.0.0.1", 0);
  t.after(() => server.close());
  const connect = async () => {
    const client = tcpConnectIn(ns, "127.0.0.1", (server.address() as AddressInfo).port);
    const [[accepted]] = await Promise.all([once(server, "connection"), once(client, "connect")]);
    t.after(() => [client, accepted].map((socket) => socket.destroy()));
  };
  assert.equal(counters.established(), 0);
  await connect();
  nft.run("table ip t { chain c { type filter hook output priority 0; ct state new accept; }; }");
  assert.deepEqual([counters.established(), counters.tracked()], [2, 0]);
  await connect();
  assert.deepEqual([counters.established(), counters.tracked()], [4, 1]);
  assert.deepEqual([others.established(), others.tracked()], [0, 0]);
});
