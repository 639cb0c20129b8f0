import assert from "node:assert/strict";
import { test } from "node:test";
import { inSearchOrder } from "../../../../src/network/dns/search-order.ts";
import { endpoint, network } from "../fixtures.ts";

type Options = { scope?: "swarm"; internal?: boolean; gatewayPriority?: number; ipv6?: string };

test("networks are searched by scope, gateway priority, internal, gateways and name, however they were connected", () => {
  const on = (
    name: string,
    driver: "overlay" | "bridge" | "macvlan",
    { scope, internal = false, ...more }: Options = {},
  ) => ({
    network: network({ id: name, name, driver, internal, scope: driver === "overlay" || scope ? "swarm" : "local" }),
    endpoint: endpoint({ networkId: name, ipv4: "10.0.0.2/24", ipv6: "", ...more }),
  });
  const expected = [
    on("z-preferred", "overlay", { internal: true, gatewayPriority: 1 }),
    on("z-lan", "macvlan", { scope: "swarm" }),
    on("Z", "overlay"),
    on("a", "overlay"),
    on("b-dual-stack", "overlay", { ipv6: "fd00::2/64" }),
    on("a-internal", "overlay", { internal: true }),
    on("a-avoided", "overlay", { gatewayPriority: -1 }),
    on("z-local-preferred", "bridge", { gatewayPriority: 5 }),
    on("z-local-dual-stack", "bridge", { ipv6: "fd01::2/64" }),
    on("b-local", "bridge"),
    on("a-local-internal", "bridge", { internal: true }),
  ];
  const networks = new Map(expected.map((one) => [one.network.spec.id, one.network]));
  const endpoints = expected.map((one) => one.endpoint);
  for (const connected of [endpoints, endpoints.toReversed()]) {
    assert.deepEqual(
      inSearchOrder(connected, networks).map(({ networkId }) => networkId),
      [...networks.keys()],
    );
  }
});
