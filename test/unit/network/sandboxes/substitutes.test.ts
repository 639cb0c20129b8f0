import assert from "node:assert/strict";
import { test } from "node:test";
import type { Participant } from "../../../../src/network/discovery/records.ts";
import { hasSubstitute } from "../../../../src/network/sandboxes/substitutes.ts";
import type { ServiceBinding } from "../../../../src/network/types.ts";

const service: ServiceBinding = { id: "db", name: "db", vip: "10.0.1.2", aliases: [], ingressPorts: [] };
const task = (more: Partial<Participant> = {}): Participant => ({
  endpointId: "other",
  name: "db.2.x",
  aliases: ["db-2"],
  address: "10.0.1.4",
  address6: "",
  service,
  draining: false,
  hostAddress: "192.0.2.2",
  owner: "node",
  local: false,
  ...more,
});
const own = { id: "own", service };

test("a substitute is another serving task of the same service", () => {
  assert.equal(hasSubstitute(own, [task()], ""), true);
  const others = [
    { endpointId: "own" },
    { draining: true },
    { service: { ...service, id: "web" } },
    { service: undefined },
  ];
  assert.equal(hasSubstitute(own, others.map(task), ""), false);
});

test("a replica that clients address by its own hostname has no substitute among the other replicas", () => {
  assert.equal(hasSubstitute(own, [task()], "db-1"), false);
  assert.equal(hasSubstitute(own, [task({ aliases: ["db-1"] })], "db-1"), true);
});

test("a port with the policy local needs a substitute on this node", () => {
  const port = { name: "", protocol: "tcp", targetPort: 80, publishedPort: 80, local: true } as const;
  const local = { id: "own", service: { ...service, ingressPorts: [port] } };
  assert.equal(hasSubstitute(local, [task()], ""), false);
  assert.equal(hasSubstitute(local, [task({ local: true })], ""), true);
});
