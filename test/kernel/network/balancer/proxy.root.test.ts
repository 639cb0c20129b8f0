/** The PROXY protocol in a namespace: the header, then a transparent connection. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type net from "node:net";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { scratchNetNs } from "../../../../src/kernel/netns.ts";
import { openRtnl } from "../../../../src/kernel/rtnl.ts";
import { tcpConnectIn } from "../../../../src/kernel/sockets/socket.ts";
import { tcpListenerIn } from "../../../support/listener.ts";
import { proxyHeader } from "../../../../src/network/userland-proxy/proxy-protocol.ts";
import { openProxy } from "../../../../src/network/datapath/proxy.ts";

const address = "10.0.0.5";

test("the header is that of the specification", () => {
  assert.equal(
    proxyHeader({ address: "192.0.2.7", port: 50000 }, { address: "10.0.0.5", port: 8080 }).toString("hex"),
    "0d0a0d0a000d0a515549540a2111000cc00002070a000005c3501f90",
  );
  assert.equal(
    proxyHeader({ address: "2001:db8::7%eth0", port: 50000 }, { address: "fd00::5", port: 8080 }).toString("hex"),
    "0d0a0d0a000d0a515549540a2121002420010db8000000000000000000000007fd000000000000000000000000000005c3501f90",
  );
});

test("header, data in both directions, half-close, reset; a client that the task refuses is reset", async () => {
  using ns = scratchNetNs();
  // The socket is opened before the address and the nftables tables exist.
  using proxy = openProxy({ ns, address, publishedPort: 8080, targetPort: 80, log: nullLogger });
  using rtnl = openRtnl(ns);
  const lo = rtnl.link("lo");
  assert.ok(lo);
  rtnl.setLink(lo.index, { up: true });
  rtnl.addAddr(lo.index, address, 32);
  rtnl.addAddr(lo.index, "192.0.2.7", 32);
  const connect = async () => {
    const socket = tcpConnectIn(ns, address, proxy.port, { allowHalfOpen: true });
    await once(socket, "connect");
    return socket;
  };

  const refused = await connect();
  const [error] = (await once(refused, "error")) as [NodeJS.ErrnoException];
  assert.equal(error.code, "ECONNRESET");

  const task = await tcpListenerIn(ns, address, 80);
  try {
    task.on("connection", (socket: net.Socket) => {
      const chunks: Buffer[] = [];
      socket.on("error", () => {});
      socket.on("data", (chunk: Buffer) =>
        String(chunk).endsWith("reset") ? socket.resetAndDestroy() : chunks.push(chunk),
      );
      socket.on("end", () => socket.end(Buffer.concat(chunks)));
    });
    const client = await connect();
    const { localAddress = "", localPort = 0 } = client;
    const size = 3 << 20;
    client.end(Buffer.alloc(size, 7));
    const got = Buffer.concat(await client.toArray());
    const header = proxyHeader({ address: localAddress, port: localPort }, { address, port: 8080 });
    assert.equal(got.length, header.length + size);
    assert.deepEqual(got.subarray(0, header.length), header);

    const withHeader = tcpConnectIn(ns, address, proxy.acceptProxyPort, { allowHalfOpen: true });
    await once(withHeader, "connect");
    withHeader.end("said already");
    assert.equal(Buffer.concat(await withHeader.toArray()).toString(), "said already");

    const broken = await connect();
    broken.write("reset");
    const [reset] = (await once(broken, "error")) as [NodeJS.ErrnoException];
    assert.equal(reset.code, "ECONNRESET");

    const open = await connect();
    proxy[Symbol.dispose]();
    const [cut] = (await once(open, "error")) as [NodeJS.ErrnoException];
    assert.equal(cut.code, "ECONNRESET", "an abort is a reset, not a regular close");
  } finally {
    task.close();
  }
});
