import "reflect-metadata";
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ClusterSchema, NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { IssuanceStatus_State as State } from "#proto/docker/swarmkit/types_pb.js";
import { GrpcError, status } from "../../../../../../src/base/grpc/grpc.ts";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { createRootCa } from "../../../../../../src/swarm/ca/certificates.ts";
import { RootRotator } from "../../../../../../src/swarm/manager/membership/ca/root-rotation.ts";
import { MemoryBackend } from "../../../../../../src/swarm/store/memory-backend.ts";
import { ObjectStore } from "../../../../../../src/swarm/store/store.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

test("a rotation renews no certificate while a manager's etcd restarts, and waits for no manager that is down", async (t) => {
  const clock = new VirtualClock(Date.now());
  const store = await ObjectStore.open(new MemoryBackend(), clock, nullLogger);
  const rootRotation = { caCert: Buffer.from((await createRootCa()).certPem) };
  const certificate = { status: { state: State.ISSUED } };
  await store.update((tx) => {
    tx.create("cluster", create(ClusterSchema, { id: "swarm", rootCa: { rootRotation } }));
    tx.create("node", create(NodeSchema, { id: "worker", certificate }));
    for (const id of ["working", "restarting", "down"])
      tx.create("node", create(NodeSchema, { id, certificate, managerStatus: { addr: id } }));
  });
  const failures = new Map([
    ["restarting", status.FAILED_PRECONDITION],
    ["down", status.UNAVAILABLE],
  ]);
  const probe = (addr: string) => ({
    async check() {
      const code = failures.get(addr);
      if (code !== undefined) throw new GrpcError(code, addr);
    },
    close() {},
  });
  const rotator = new RootRotator(store, "swarm", probe, clock, nullLogger);
  t.after(() => rotator.close());
  const states = () => store.view.all("node").map((node) => node.certificate?.status?.state);

  await clock.advanceAsync(20_000);
  assert.deepEqual(states(), Array(4).fill(State.ISSUED));
  failures.delete("restarting");
  await clock.advanceAsync(1_000);
  assert.deepEqual(states(), Array(4).fill(State.ROTATE));
});
