/** Published ports for senders of datagrams, who know nothing of containers that come and go. */
import assert from "node:assert/strict";
import { createSocket } from "node:dgram";
import { after, before, test } from "node:test";
import { EngineHost } from "../support/engine.ts";
import { eventually } from "../support/lab.ts";

let host: EngineHost;

before(async () => {
  host = await EngineHost.make("dgram", "10.144.0.0/24");
  await host.docker("network", "create", "--subnet", "172.30.0.0/24", "voice");
});
after(async () => {
  await host?.[Symbol.asyncDispose]();
});

/** Sends from one port without a rest. */
function sender(port: number): Disposable {
  const socket = createSocket("udp4");
  const send = () => {
    socket.send("heard\n", port, host.address, () => {});
    next = setImmediate(send);
  };
  let next = setImmediate(send);
  return {
    [Symbol.dispose]() {
      clearImmediate(next);
      socket.close();
    },
  };
}

/** Nothing listens in it: its kernel counts what came. */
async function hears(name: string, address: string, ports: string): Promise<void> {
  const place = ["--network", "voice", "--ip", address, "-p", `${ports}:${ports}/udp`];
  await host.docker("run", "-d", "--name", name, ...place, "skein/box", "sleep", "1000");
  const toNoPort = () => host.docker("exec", name, "awk", "/^Udp: [0-9]/ { print $3 }", "/proc/net/snmp");
  await eventually(`${name} hears the sender`, async () => Number(await toNoPort()) > 0, 10_000);
}

test("a sender that never rests is heard by the next container, at whichever address", async () => {
  using _ = sender(5000);
  await hears("first", "172.30.0.10", "5000");
  await host.docker("rm", "-f", "first");
  await hears("second", "172.30.0.11", "5000");
  await host.docker("network", "disconnect", "voice", "second");
  await hears("third", "172.30.0.12", "5000");
  await host.docker("rm", "-f", "second", "third");
});

test("so are several, whose containers are removed at once", async () => {
  const numbers = [1, 2, 3, 4, 5, 6];
  using senders = new DisposableStack();
  for (const n of numbers) senders.use(sender(5000 + n));
  for (const first of [30, 40]) {
    await Promise.all(numbers.map((n) => hears(`many${n}`, `172.30.0.${first + n}`, `${5000 + n}`)));
    await host.docker("rm", "-f", ...numbers.map((n) => `many${n}`));
  }
});

test("a range of thousands of ports is published, also for who sent before", async () => {
  using _ = sender(12_500);
  await hears("calls", "172.30.0.20", "10000-12999");
  assert.match(await host.docker("port", "calls", "12999/udp"), /^0\.0\.0\.0:12999$/m);
  await host.docker("rm", "-f", "calls");
});
