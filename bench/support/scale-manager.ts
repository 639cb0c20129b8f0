/** A real manager for `bench/scale.ts`, with etcd and its port, on a host that runs no tasks. */
import { create } from "@bufbuild/protobuf";
import {
  ClusterSpecSchema,
  NetworkSpecSchema,
  NodeSpec_Availability,
  ServiceSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { createHttpServer } from "../../src/api/http/server.ts";
import { Router } from "../../src/api/http/router.ts";
import { watchRoutes } from "../../src/api/watch.ts";
import { Emitter } from "../../src/base/async.ts";
import { systemClock } from "../../src/base/time/clock.ts";
import { createLogger, nullLogger } from "../../src/base/log.ts";
import type { EngineContext } from "../../src/engine/context.ts";
import type { Engine } from "../../src/engine/types.ts";
import { WatchHub } from "../../src/diagnostics/watch/watch.ts";
import { createSwarmNode } from "../../src/swarm/node/node.ts";
import type { StoreObject } from "../../src/swarm/types.ts";
import { answer, pidsOf, usage, usageOf } from "./process.ts";
import { IdleHost } from "./scale-host.ts";
import type { Diagnostics } from "../../src/diagnostics/diagnostics.ts";

const [stateDir = "", addr = ""] = process.argv.slice(2);
const node = createSwarmNode({
  stateDir,
  executor: new IdleHost(`manager-${addr.split(":")[1]}`),
  log: createLogger(
    (line) => process.stderr.write(`${addr} ${line}\n`),
    process.env.SKEIN_BENCH_LOG === "debug" ? "debug" : "warn",
  ),
});

const counts = { ready: 0, running: 0, tasks: 0, changes: 0 };
function follow(): void {
  const control = node.control();
  const is = (of: StoreObject | undefined, state: number) =>
    of && "status" in of && of.status?.state === state ? 1 : 0;
  const tasks = control.tasks();
  counts.tasks = tasks.length;
  counts.running = tasks.filter(({ status }) => status?.state === TaskState.RUNNING).length;
  counts.ready = control.nodes().filter(({ status }) => status?.state === NodeStatus_State.READY).length;
  control.onChange(({ action, kind, object, old }) => {
    counts.changes++;
    const gone = action === "remove";
    const moved = (state: number) => (gone ? 0 : is(object, state)) - is(old, state);
    if (kind === "node") counts.ready += moved(NodeStatus_State.READY);
    if (kind !== "task") return;
    counts.tasks += action === "create" ? 1 : gone ? -1 : 0;
    counts.running += moved(TaskState.RUNNING);
  });
}

const availability = NodeSpec_Availability.DRAIN;
answer(
  {
    /** With `patient`, no node is marked as down just because this machine is busy. */
    init: async (how?: "patient") => {
      await node.init({
        listenAddr: addr,
        advertiseAddr: addr,
        dataPathAddr: "",
        dataPathPort: 0,
        availability,
        forceNewCluster: false,
        autoLock: false,
        defaultAddressPool: ["10.0.0.0/8"],
        subnetSize: 16,
        spec: create(ClusterSpecSchema, how && { dispatcher: { heartbeatPeriod: { seconds: 60n } } }),
      });
      follow();
      const tokens = node.control().cluster().rootCa?.joinTokens;
      return { worker: tokens?.worker, manager: tokens?.manager };
    },
    join: async ({ remote, token }: { remote: string; token: string }) => {
      const addresses = { listenAddr: addr, advertiseAddr: addr, dataPathAddr: "" };
      await node.join({ ...addresses, remoteAddrs: [remote], joinToken: token, availability });
      for (;;) {
        try {
          return follow();
        } catch {
          await new Promise((resolve) => setTimeout(resolve, 50));
        }
      }
    },
    network: async (name: string) => {
      const ipam = { configs: [{ subnet: "10.64.0.0/14" }] };
      const spec = { annotations: { name }, driverConfig: { name: "overlay" }, ipam };
      return (await node.control().createNetwork(create(NetworkSpecSchema, spec))).id;
    },
    /** Creates many services together, numbered from `first`. */
    createAll: async ({ first, count, replicas }: { first: number; count: number; replicas: number }) => {
      await Promise.all(
        Array.from({ length: count }, async (_, at) => {
          const n = first + at;
          const spec = create(ServiceSpecSchema, {
            annotations: { name: `service-${n}`, labels: { "com.docker.stack.namespace": `stack-${n % 40}` } },
            mode: { case: "replicated", value: { replicas: BigInt(replicas) } },
            task: { runtime: { case: "container", value: { image: "shop/api:1.2" } } },
          });
          await node.control().createService(spec);
        }),
      );
    },
    create: async ({ name, replicas, network }: { name: string; replicas: number; network: string }) => {
      const spec = create(ServiceSpecSchema, {
        annotations: { name },
        mode: { case: "replicated", value: { replicas: BigInt(replicas) } },
        task: {
          runtime: { case: "container", value: { image: "alpine" } },
          networks: network ? [{ target: network }] : [],
        },
        ...(network ? { endpoint: {} } : {}),
      });
      return (await node.control().createService(spec)).id;
    },
    /** Serves the watch API that a console uses, on this socket. */
    serve: (path: string) => {
      const host = { hostname: addr, events: { stream: new Emitter() }, registry: { all: () => [] } };
      // There is no engine here. The swarm's watch topics need only this part of its context.
      const context = { clock: systemClock, log: nullLogger, swarm: () => ({ node }), ...host };
      const watch = new WatchHub(context as unknown as EngineContext);
      const router = new Router().add(watchRoutes({} as Engine, { watch } as Diagnostics));
      const server = createHttpServer({ router, log: nullLogger });
      return new Promise<void>((resolve) => server.listen(path, resolve));
    },
    counts: () => ({ ...counts, leads: node.control().isLeader() }),
    usage: () => {
      const [etcd = 0] = pidsOf("etcd", stateDir);
      return { own: usage(), etcd: { pid: etcd, ...usageOf(etcd) } };
    },
  },
  () => Promise.resolve(node[Symbol.asyncDispose]()),
);
