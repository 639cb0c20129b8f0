// @isolated
/** Load that does not stop adds nothing to the daemon's collections once their limits are reached. */
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { LogBroker } from "#proto/docker/swarmkit/logbroker_pb.js";
import { addService, Server, ServerCredentials } from "../../../src/base/grpc/grpc-server.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { FlowStore } from "../../../src/diagnostics/flows/store.ts";
import { createRootCa } from "../../../src/swarm/ca/certificates.ts";
import { unverifiedConnection } from "../../../src/swarm/ca/transport.ts";
import { takeCensus } from "../../support/census.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";
import { eventually } from "../../support/wait.ts";

const ITEMS = 2_000;

/** Runs `load` twice. The second time must retain far fewer entries than it has items. */
async function assertBounded(load: (round: number) => Promise<void>): Promise<void> {
  await load(0);
  const before = await takeCensus();
  await load(1);
  const { entries, grown } = await takeCensus();
  assert.ok(entries - before.entries < ITEMS / 4, JSON.stringify(grown.slice(0, 5)));
}

test("a node does not retain the lines that it publishes for a followed log", async (t) => {
  const { certPem, keyPem } = await createRootCa();
  const server = new Server();
  t.after(() => server.forceShutdown());
  let received = 0;
  addService(server, LogBroker, {
    async *listenSubscriptions() {},
    async publishLogs(requests) {
      for await (const _ of requests) received++;
      return {};
    },
  });
  const pair = { cert_chain: Buffer.from(certPem), private_key: Buffer.from(keyPem) };
  const port = await new Promise<number>((resolve, reject) =>
    server.bindAsync("127.0.0.1:0", ServerCredentials.createSsl(null, [pair]), (error, bound) =>
      error ? reject(error) : resolve(bound),
    ),
  );
  const channel = unverifiedConnection(`127.0.0.1:${port}`);
  t.after(() => channel.close());
  const stream = channel.client(LogBroker).publishLogs();
  await assertBounded(async (round) => {
    for (let n = 0; n < ITEMS; n++) await stream.write({ messages: [{ data: Buffer.from("a line") }] });
    await eventually("all lines have arrived", () => received === (round + 1) * ITEMS);
  });
  stream.end();
  await stream.response;
});

test("port scans add nothing to the flow log's memory, even if it cannot keep up", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "skein-flows-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const store = new FlowStore(dir, new VirtualClock(), nullLogger);
  const party = { kind: "address", name: "192.0.2.1" } as const;
  const flow = { caller: party, callee: party, network: "", protocol: "udp", verdict: "refused", label: "" } as const;
  const scan = (round: number) => {
    const samples = Array.from({ length: ITEMS }, (_, n) => ({ ...flow, port: 1 + round * ITEMS + n, count: 1 }));
    return store.add({ samples, lost: 0, recorded: [] });
  };
  await assertBounded(scan);
  // Four batches may wait. The others are only counted.
  await Promise.all([2, 3, 4, 5, 6, 7].map(scan));
  const [today] = await Array.fromAsync(store.days());
  assert.equal(today?.lost, 2 * ITEMS);
});
