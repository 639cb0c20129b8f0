/** Assembles BuildKit's gRPC services on upgraded connections. Start reading here. */
import type { Duplex, Readable } from "node:stream";
import { toBinary } from "@bufbuild/protobuf";
import { Control, StatusResponseSchema } from "#proto/docker/buildkit/control_pb.js";
import { LLBBridge } from "#proto/docker/buildkit/gateway_pb.js";
import { Health, HealthCheckResponse_ServingStatus } from "#proto/docker/buildkit/health_pb.js";
import { addService, type Failure, Server, ServerCredentials } from "../../base/grpc/grpc-server.ts";
import type { Logger } from "../../base/log.ts";
import type { Engine } from "../../engine/types.ts";
import type { Builder } from "../types.ts";
import type { FrontendAttributes } from "./attributes.ts";
import { controlService } from "./control.ts";
import { gatewayService } from "./gateway.ts";
import { Jobs, SolveJob, type SolveOrder } from "./job.ts";
import { type SessionOptions, Sessions } from "./sessions.ts";
import { Solver } from "./solver.ts";

export interface BuildkitOptions {
  readonly engine: Engine;
  readonly builder: Builder;
  readonly log: Logger;
}

/** A build in a single HTTP request, as `docker build` sent it before it had a gRPC connection to BuildKit. */
export interface BuildkitBuild extends SolveOrder {
  readonly attributes: FrontendAttributes;
  readonly archive: Readable | undefined;
  readonly signal: AbortSignal;
}

/** An encoded `StatusResponse`, or the final image ID. */
export type BuildkitEvent = { readonly status: Uint8Array } | { readonly image: string };

export interface Buildkit extends Disposable {
  build(build: BuildkitBuild): AsyncIterable<BuildkitEvent>;
  /** Serves a connection on which the client calls the daemon. */
  serve(socket: Duplex): void;
  /** Registers a connection on which the daemon calls the client. Resolves when it closes. */
  session(socket: Duplex, options: SessionOptions): Promise<void>;
  /** Throws if a session with this ID is open. */
  checkSession(id: string): void;
  /** Resolves once the client serves this session. Rejects after a few seconds. */
  waitForSession(name: string): Promise<void>;
}

export function createBuildkit({ engine, builder, log }: BuildkitOptions): Buildkit {
  const sessions = new Sessions();
  const jobs = new Jobs();
  const solver = new Solver(engine, builder, sessions);
  const server = new Server({ "grpc.max_receive_message_length": 16 * 1024 * 1024 });
  const onFailure = ({ path, message }: Failure) => log.debug("BuildKit call failed", { path, error: message });
  addService(server, Control, controlService({ engine, cache: builder.cache, jobs, sessions, solver }), onFailure);
  addService(server, LLBBridge, gatewayService({ engine, jobs, solver }), onFailure);
  addService(server, Health, { check: () => ({ status: HealthCheckResponse_ServingStatus.SERVING }) }, onFailure);
  const connections = server.createConnectionInjector(ServerCredentials.createInsecure());
  return {
    async *build({ signal, attributes, archive, ...asked }) {
      const job = new SolveJob(asked, signal);
      const solved = solver.solve(job, { frontend: "dockerfile.v0", attributes, archive }).finally(() => job.end());
      solved.catch(() => {});
      for await (const line of job.status(signal)) yield { status: toBinary(StatusResponseSchema, line) };
      const { image } = await solved;
      if (image) yield { image };
    },
    serve: (socket) => connections.injectConnection(socket),
    session: (socket, options) => sessions.serve(socket, options),
    checkSession: (id) => sessions.check(id),
    waitForSession: async (name) => void (await sessions.get(name)),
    [Symbol.dispose]() {
      sessions[Symbol.dispose]();
      connections.destroy();
      server.forceShutdown();
    },
  };
}
