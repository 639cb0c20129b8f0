/** Every gRPC method of the swarm's protocols, called over TLS on a manager's real port as every kind of caller. */
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { test } from "node:test";
import { create, type DescService, toBinary } from "@bufbuild/protobuf";
import { ClusterSchema, NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { GrpcError, methodPath, status } from "../../src/base/grpc/grpc.ts";
import { nullLogger } from "../../src/base/log.ts";
import { systemClock } from "../../src/base/time/clock.ts";
import { createRootCa, MANAGER_OU, WORKER_OU } from "../../src/swarm/ca/certificates.ts";
import { routedServices, withCallerChecks } from "../../src/swarm/manager/serving/server/callers.ts";
import { openPort } from "../../src/swarm/manager/host/grpc-services.ts";
import { ObjectTables } from "../../src/swarm/store/memory.ts";
import { forge, grpcTo, RawHttp2, tlsTo } from "./support/hostile.ts";

const certificates = {
  anonymous: undefined,
  manager: { ou: MANAGER_OU, o: "swarm" },
  worker: { ou: WORKER_OU, o: "swarm" },
  demoted: { ou: MANAGER_OU, o: "swarm" },
  removedManager: { ou: MANAGER_OU, o: "swarm" },
  removedWorker: { ou: WORKER_OU, o: "swarm" },
  otherSwarm: { ou: MANAGER_OU, o: "other" },
  unknownRole: { ou: "other", o: "swarm" },
};
const anyone = Object.keys(certificates);
const nodes = ["manager", "worker", "demoted"];

/** By method or by service. Everything else is for managers only. */
const expectedCallers: Record<string, string[]> = {
  "CA/GetRootCACertificate": anyone,
  NodeCA: anyone,
  "Nodes/Readmit": anyone,
  "Nodes/ProbeJoin": anyone,
  "Nodes/CheckRemoval": anyone,
  "Nodes/ReportDuplicate": nodes,
  "Managers/Withdraw": nodes,
  Dispatcher: nodes,
  LogBroker: nodes,
  ResourceAllocator: nodes,
  "Hosts/Listen": nodes,
  "Hosts/Answer": nodes,
  "Directory/DialBack": nodes,
  "SplitBrain/Compare": ["manager", "demoted", "removedManager"],
};

/** They are read from the protocol's files, so that a new service is tried without being listed here. */
async function declaredServices(): Promise<DescService[]> {
  const files = ["docker/swarmkit", "skein/swarm"].flatMap((folder) =>
    readdirSync(new URL(`../../proto/${folder}`, import.meta.url)).map(
      (name) => `#proto/${folder}/${name.replace(".proto", "_pb.js")}`,
    ),
  );
  const modules = await Promise.all(files.map((file) => import(file)));
  return modules.flatMap((module) => Object.values<DescService>(module)).filter(({ kind }) => kind === "service");
}

/** The leader's handlers check nothing here, so only the port can refuse a call. */
async function openPorts(cleanup: AsyncDisposableStack) {
  const root = await createRootCa();
  const credentials = { ...(await forge(root, { cn: "manager", ...certificates.manager })), rootPem: root.certPem };
  const view = new ObjectTables();
  view.put(
    "cluster",
    create(ClusterSchema, { id: "swarm", blacklistedCertificates: { removedManager: {}, removedWorker: {} } }),
  );
  for (const id of nodes) {
    const role = id === "manager" ? NodeRole.MANAGER : NodeRole.WORKER;
    view.put("node", create(NodeSchema, { id, role, spec: { desiredRole: role } }));
  }
  const reached = () => {
    throw new GrpcError(status.OUT_OF_RANGE, "the handler ran");
  };
  const service = new Proxy({}, { get: () => reached });
  const leaderServices = { handlers: new Proxy({}, { get: () => service }) };
  const { signal } = cleanup.adopt(new AbortController(), (closing) => closing.abort());
  const open = async (role: object) => {
    const { server } = await openPort({
      listenAddr: "127.0.0.1:0",
      addr: () => "127.0.0.1:1",
      nodeId: "manager",
      clusterId: "swarm",
      credentials,
      splits: service,
      dataKeys: { add: reached, list: [] },
      view: () => view,
      removed: () => false,
      closing: signal,
      clock: systemClock,
      log: nullLogger,
      ...role,
    } as never);
    cleanup.defer(() => server.close());
    return server.address;
  };
  const leader = await open({ leaderServices: () => leaderServices });
  const channel = cleanup.adopt(grpcTo(leader, root.certPem, credentials), (opened) => opened.close());
  const follower = await open({
    leaderServices: () => undefined,
    link: { reachable: async () => ({ channel, gone: signal }) },
  });
  return { root, addresses: { leader, follower } };
}

test("every method admits only its callers, on the leader and through a follower", async () => {
  await using cleanup = new AsyncDisposableStack();
  const { root, addresses } = await openPorts(cleanup);
  const methods = (await declaredServices()).flatMap((service) => service.methods);
  assert.ok(methods.length >= 30);
  for (const [caller, subject] of Object.entries(certificates)) {
    const pair = subject && (await forge(root, { cn: caller, ...subject }));
    for (const [manager, address] of Object.entries(addresses)) {
      const client = cleanup.adopt(new RawHttp2(await tlsTo(address, pair)), (opened) => opened.close());
      for (const method of methods) {
        const name = `${method.parent.name}/${method.name}`;
        const request = create(method.input, name === "Managers/Write" ? { method: "removeNode" } : {});
        const response = await client.call("", toBinary(method.input, request), { ":path": methodPath(method) });
        const isAllowed = (expectedCallers[name] ?? expectedCallers[method.parent.name] ?? ["manager"]).includes(
          caller,
        );
        const expected: number[] = isAllowed ? [status.OK, status.OUT_OF_RANGE] : [status.PERMISSION_DENIED];
        assert.ok(
          expected.includes(response.status),
          `${name} as ${caller} on the ${manager}: ${JSON.stringify(response)}`,
        );
      }
    }
  }
});

test("a method without callers is not served", () => {
  const service = { ...routedServices.logs, callers: {} };
  assert.throws(
    () => withCallerChecks(service, { subscribeLogs() {} }, {} as never, "swarm"),
    /needs both its callers/,
  );
});
