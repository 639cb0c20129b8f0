import assert from "node:assert/strict";
import { test } from "node:test";
import { portBindings, portList, portMap } from "../../../../../src/engine/containers/network/ports.ts";
import { containerConfig, hostConfig } from "../../../../../src/engine/request-schemas.ts";

const config = (fields: object) => containerConfig(fields, "");

test("port bindings and port lists", () => {
  const host = hostConfig({ PortBindings: { "80/tcp": [{ HostPort: "8000-8010" }, { HostIp: "127.0.0.1" }] } }, "");
  assert.deepEqual(portBindings(config({}), host), [
    { protocol: "tcp", containerPort: 80, hostIp: "", hostPort: 8000, hostPortEnd: 8010 },
    { protocol: "tcp", containerPort: 80, hostIp: "127.0.0.1", hostPort: 0, hostPortEnd: 0 },
  ]);
  const all = hostConfig({ PublishAllPorts: true }, "");
  assert.deepEqual(portBindings(config({ ExposedPorts: { "53/udp": {} } }), all)[0]?.protocol, "udp");
  assert.throws(() => portBindings(config({}), hostConfig({ PortBindings: { "99999/tcp": [] } }, "")), /invalid port/);
  const published = [{ protocol: "tcp" as const, containerPort: 80, hostIp: "", hostPort: 8080 }];
  assert.deepEqual(portMap(["80/tcp", "443/tcp"], published), {
    "80/tcp": [
      { HostIp: "0.0.0.0", HostPort: "8080" },
      { HostIp: "::", HostPort: "8080" },
    ],
    "443/tcp": null,
  });
  assert.equal(portList(["443/tcp"], published).length, 3);
});
