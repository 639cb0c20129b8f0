import assert from "node:assert/strict";
import { test } from "node:test";
import { givesProof, proofAt } from "../../../../src/base/net/address-proof.ts";
import { openTransport } from "../../../../src/gossip/transport.ts";
import { searchCandidates } from "../../../../src/swarm/node/manager-search.ts";

test("gossip's port proves only the address at which the connection arrived", async () => {
  await using transport = await openTransport("127.0.0.1", 0);
  transport.onStream(() => assert.fail("the request reached gossip"));
  const at = { host: "127.0.0.1", port: transport.port };
  assert.equal(await givesProof(at, proofAt("127.0.0.1")), true);
  assert.equal(await givesProof(at, proofAt("127.0.0.2")), false);
  await transport[Symbol.asyncDispose]();
  assert.equal(await givesProof(at, ""), false);
});

test("a search tries a few new addresses, for known managers at their own ports", () => {
  const known = [
    { nodeId: "m", addr: "10.0.0.1:4000" },
    { nodeId: "", addr: "10.0.0.2:2377" },
  ];
  const hosts = Array.from({ length: 200 }, (_, index) => `10.0.0.${index + 1}`);
  assert.deepEqual(
    searchCandidates(known, hosts, () => 0.999),
    [3, 4, 200, 199].map((last) => ({ nodeId: "m", addr: `10.0.0.${last}:4000` })),
  );
});
