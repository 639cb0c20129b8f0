/** Against a server that anyone could run at a manager's address, over real TLS on loopback. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { type TestContext, test } from "node:test";
import { RaftMemberStatus_Reachability } from "#proto/docker/swarmkit/types_pb.js";
import { type CheckRemovalRequest, Nodes } from "#proto/skein/swarm/nodes_pb.js";
import { addService, Server, ServerCredentials } from "../../../../src/base/grpc/grpc-server.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { createCsr, createRootCa, MANAGER_OU, signCsr } from "../../../../src/swarm/ca/certificates.ts";
import { removalProof } from "../../../../src/swarm/ca/removal-proof.ts";
import { provesRemoval, RemovalWatch } from "../../../../src/swarm/node/removal-watch.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { eventually } from "../../../support/wait.ts";

const key = randomBytes(32);
const identity = { nodeId: "n1", removalKey: () => key };
const truthful = ({ nonce }: CheckRemovalRequest) => removalProof(key, "manager", nonce);

async function serve(t: TestContext, proofOf: (request: CheckRemovalRequest) => string): Promise<string> {
  const { csrPem, keyPem } = await createCsr();
  const certPem = await signCsr({ root: await createRootCa(), csrPem, cn: "m1", ou: MANAGER_OU, o: "other" });
  const server = new Server();
  t.after(() => server.forceShutdown());
  const unused = () => ({});
  addService(server, Nodes, {
    checkRemoval: (request) => ({ proof: proofOf(request) }),
    readmit: unused,
    probeJoin: unused,
    reportDuplicate: unused,
  });
  const pair = { private_key: Buffer.from(keyPem), cert_chain: Buffer.from(certPem) };
  const bound = Promise.withResolvers<number>();
  server.bindAsync("127.0.0.1:0", ServerCredentials.createSsl(null, [pair], false), (error, port) =>
    error ? bound.reject(error) : bound.resolve(port),
  );
  return `127.0.0.1:${await bound.promise}`;
}

test("a stranger cannot prove a removal, not even with an earlier proof", async (t) => {
  let respond = truthful;
  let earlier = "";
  const addr = await serve(t, (request) => {
    earlier ||= truthful(request);
    return respond(request);
  });
  const proves = () => provesRemoval(identity, addr, t.signal);
  assert.equal(await proves(), true);
  const forgeries: (typeof truthful)[] = [
    () => "",
    () => earlier,
    ({ proof }) => proof,
    ({ nonce }) => removalProof(randomBytes(32), "manager", nonce),
  ];
  for (respond of forgeries) assert.equal(await proves(), false);
});

test("a manager with a quorum only warns", async (t) => {
  const addr = await serve(t, truthful);
  const clock = new VirtualClock();
  const seen = { hasQuorum: true, checks: 0 };
  const managerStatus = { reachability: RaftMemberStatus_Reachability.UNREACHABLE };
  const watch = new RemovalWatch({
    agent: { connected: false, checkRemoval: () => void seen.checks++ },
    identity,
    manager: { serves: () => seen.hasQuorum, control: { nodes: () => [{ managerStatus }] } } as never,
    remotes: { peers: () => [{ nodeId: "m1", addr }] },
  });
  watch.run({ clock, log: nullLogger }, t.signal).catch(() => {});
  await clock.advanceAsync(15_000);
  assert.match(await eventually("it warns", () => watch.warning), /has removed this node .* keeps running/);
  assert.equal(seen.checks, 0);
  seen.hasQuorum = false;
  await clock.advanceAsync(15_000);
  await eventually("its agent checks", () => seen.checks === 1);
  assert.equal(watch.warning, undefined);
});
