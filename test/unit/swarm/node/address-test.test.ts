import assert from "node:assert/strict";
import { test } from "node:test";
import { givesProof, proofAt } from "../../../../src/base/net/address-proof.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { GOSSIP_PORT } from "../../../../src/base/net/tcp-probe.ts";
import { withReachableAddress } from "../../../../src/swarm/node/address-test.ts";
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

test("a first join marks a node that no manager reaches, but not one that only answered too late", async () => {
  const host = "127.91.0.2";
  /** The manager's results in turn. A late one fails although its connection arrives. */
  const join = async (admitsNat: boolean, ...results: ("reached" | "blocked" | "late")[]) => {
    const dialBack = async ({ proof }: { proof?: string }) => {
      const result = proof ? results.shift() : undefined;
      if (result === "late") await givesProof({ host, port: GOSSIP_PORT }, "");
      return { seen: "192.0.2.1", reachesHost: result === "reached", reachesSeen: false, privateHosts: [] };
    };
    const identity = { connect: () => ({ client: () => ({ dialBack }), close() {} }) };
    const remotes = [{ addr: "192.0.2.9:2377" }];
    const stored = { advertiseAddr: `${host}:2377`, listenAddr: "0.0.0.0:2377", unreached: true, remotes };
    const options = { hostAddresses: { all: () => [host] }, log: nullLogger };
    const { state, problem } = await withReachableAddress(
      { identity, state: stored, admitsNat } as never,
      options as never,
    );
    return [state.unreached && "unreached", state.behindNat && "behind NAT", problem && "warned"]
      .filter(Boolean)
      .join();
  };
  assert.equal(await join(false, "reached"), "");
  assert.equal(await join(false, "blocked"), "unreached,warned");
  assert.equal(await join(true, "blocked"), "behind NAT");
  assert.equal(await join(true, "late", "reached"), "");
  assert.equal(await join(true, "late", "late", "late"), "unreached");
});
