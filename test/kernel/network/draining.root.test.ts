/** What draining sees of real sockets. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { Socket } from "node:net";
import { test } from "node:test";
import { abortTcp, hasUdpServer, servingTcpSockets } from "../../../src/kernel/sockets/sockdiag.ts";
import { tcpConnectIn, udpSocketIn } from "../../../src/kernel/sockets/socket.ts";
import { tcpListenerIn } from "../../support/listener.ts";
import { busyConnections } from "../../../src/network/sandboxes/connections.ts";
import { eventually } from "../../support/wait.ts";
import { Lab } from "./balancer/topology.ts";

function pair(lab: Lab) {
  const [overlay, caller, task] = [lab.namespace(), lab.namespace(), lab.namespace()];
  lab.bridge(overlay, "br0");
  lab.plug(caller, "eth0", ["10.0.1.3/24"], overlay, "br0");
  lab.plug(task, "eth0", ["10.0.1.4/24"], overlay, "br0");
  return { caller, task };
}

/** Runs an exchange on a new connection, and gives what draining makes of it after a minute of silence. */
async function busyAfter(exchange: (client: Socket, server: Socket) => Promise<unknown>): Promise<number> {
  await using lab = new Lab();
  const { caller, task } = pair(lab);
  await using listener = await tcpListenerIn(task, "0.0.0.0", 80);
  const client = tcpConnectIn(caller, "10.0.1.4", 80, { allowHalfOpen: true });
  client.write("request");
  const [server] = (await once(listener, "connection")) as [Socket];
  try {
    await once(server, "data");
    await exchange(client, server);
    await eventually("the delayed acknowledgement has arrived", () =>
      servingTcpSockets(task).every(
        ({ state, sendQueue }) => state === "listen" || state === "closing" || sendQueue === 0,
      ),
    );
    const sockets = servingTcpSockets(task);
    assert.ok(sockets.some(({ state }) => state !== "listen"));
    return busyConnections(
      sockets.map((one) => ({
        ...one,
        sentMsAgo: one.sentMsAgo + 60_000,
        receivedMsAgo: one.receivedMsAgo + 60_000,
        ackedMsAgo: one.ackedMsAgo + 60_000,
      })),
    );
  } finally {
    for (const socket of [client, server]) socket.on("error", () => {}).destroy();
  }
}

const send = (from: Socket, to: Socket) => {
  from.write("data");
  return once(to, "data");
};

test("a request that follows the handshake or the previous response immediately is busy; a completed one is not", async () => {
  assert.equal(await busyAfter(async () => {}), 1);
  assert.equal(await busyAfter((client, server) => send(server, client).then(() => send(client, server))), 1);
  assert.equal(await busyAfter((client, server) => send(server, client)), 0);
});

test("a half-closed connection is busy, whichever side closed it", async () => {
  const unread = async (client: Socket, server: Socket) => {
    await send(server, client);
    client.pause();
    server.end(Buffer.alloc(300_000));
  };
  assert.equal(await busyAfter(unread), 1);
  assert.equal(await busyAfter((client, server) => once(server.end("response") && client.resume(), "end")), 1);
  assert.equal(
    await busyAfter((client, server) => send(server, client).then(() => once(client.end() && server, "end"))),
    1,
  );
});

test("a client that has received a complete response is not aborted when the task is gone", async () => {
  await using lab = new Lab();
  const { caller, task } = pair(lab);
  await using listener = await tcpListenerIn(task, "0.0.0.0", 80);
  const client = tcpConnectIn(caller, "10.0.1.4", 80, { allowHalfOpen: true });
  const [server] = (await once(listener, "connection")) as [Socket];
  try {
    server.end("response");
    await once(client.resume(), "end");
    assert.equal(
      abortTcp(caller, [{ src: "10.0.1.3", srcPort: client.localPort ?? 0, dst: "10.0.1.4", dstPort: 80 }]),
      0,
    );
  } finally {
    for (const socket of [client, server]) socket.on("error", () => {}).destroy();
  }
});

test("a UDP server counts unless it is bound to loopback, as the embedded resolver is", async () => {
  await using lab = new Lab();
  const { task } = pair(lab);
  await using _resolver = await udpSocketIn(task, "127.0.0.11", 0);
  assert.equal(hasUdpServer(task), false);
  for (const address of ["0.0.0.0", "10.0.1.4", "::"]) {
    await using _server = await udpSocketIn(task, address, 53);
    assert.equal(hasUdpServer(task), true, address);
  }
});
