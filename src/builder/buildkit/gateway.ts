/**
 * Implements `moby.buildkit.v1.frontend.LLBBridge`. buildx requests its builds here while an enclosing `Control.Solve`
 * call waits for them.
 */
import type { LLBBridge } from "#proto/docker/buildkit/gateway_pb.js";
import { notFound, notImplemented } from "../../base/errors.ts";
import { GrpcError, status } from "../../base/grpc/grpc.ts";
import type { CallContext, Handlers } from "../../base/grpc/grpc-server.ts";
import { hexId } from "../../base/id.ts";
import type { Engine } from "../../engine/types.ts";
import type { BuiltImage } from "../types.ts";
import { definitionOf, resultIdOf } from "./definition.ts";
import type { Jobs, SolveJob } from "./job.ts";
import type { Solved, Solver } from "./solver.ts";
import { workerOf } from "./worker.ts";

/**
 * How long a result stays available after its build has ended. Older clients finish a build before they start the
 * builds that depend on it, which then find its layers in the cache.
 */
const OFFER_MS = 600_000;

/** The capability IDs that this gateway advertises. */
const gatewayCaps = [
  ...["solve.base", "return", "returnmap", "proto.refarray", "reference.output", "frontend.inputs"],
  ...["gateway.solve.metadata", "frontend.caps", "gateway.solve.evaluate", "gateway.evaluate"],
];
const builderCaps = [
  ...["source.image", "source.local", "source.git", "source.http", "exec.meta.base", "exec.meta.network"],
  ...["file.base", "constraints", "platform", "meta.description", "exporter.multiple", "exporter.image.attestations"],
];
const enabled = (ids: readonly string[]) => ids.map((id) => ({ id, enabled: true }));

export interface GatewayOptions {
  readonly engine: Engine;
  readonly jobs: Jobs;
  readonly solver: Solver;
}

export function gatewayService({ engine, jobs, solver }: GatewayOptions): Handlers<typeof LLBBridge> {
  const results = new WeakMap<SolveJob, Solved>();
  /** Results that other builds may use as a context, by random ID. */
  const offered = new Map<string, readonly BuiltImage[]>();
  const jobOf = async ({ metadata }: CallContext): Promise<SolveJob> => {
    const [id] = metadata.get("buildkit-controlapi-buildid");
    if (id === undefined) throw new GrpcError(status.INVALID_ARGUMENT, "no buildid found in context");
    return await jobs.get(String(id));
  };
  const refuse = (what: string) => () => {
    throw notImplemented(`${what} for frontends`);
  };
  return {
    async ping() {
      return {
        frontendApiCaps: enabled(gatewayCaps),
        llbCaps: enabled(builderCaps),
        workers: [await workerOf(engine)],
      };
    },
    async solve({ frontend, frontendOpt, frontendInputs, definition }, context) {
      const job = await jobOf(context);
      if (frontend === "") {
        if ((definition?.def.length ?? 0) > 0) throw notImplemented("definitions of BuildKit's low-level builder");
        return { result: { result: { case: "ref", value: {} } } };
      }
      const inputs = new Map<string, readonly BuiltImage[]>();
      for (const [name, given] of Object.entries(frontendInputs)) {
        const id = resultIdOf(given);
        if (id === undefined) throw notImplemented(`definitions of BuildKit's low-level builder (${name})`);
        const images = offered.get(id);
        if (!images) throw notFound(`the result of ${name} has expired`);
        inputs.set(name, images);
      }
      try {
        const solved = await solver.solve(job, {
          frontend,
          attributes: frontendOpt,
          inputs,
          retainUntil: job.ended.promise,
        });
        results.set(job, solved);
        const { built = [], subrequestResult } = solved;
        if (subrequestResult) {
          const metadata = Object.fromEntries(
            Object.entries(subrequestResult).map(([name, text]) => [name, Buffer.from(text)]),
          );
          return { result: { result: { case: "ref", value: {} }, metadata } };
        }
        const id = hexId();
        offered.set(id, built);
        void job.ended.promise.then(() => setTimeout(() => offered.delete(id), OFFER_MS).unref());
        const ref = { id: job.order.ref, def: definitionOf(id) };
        return { result: { result: { case: "ref", value: ref } } };
      } catch (error) {
        job.returned.reject(error);
        throw error;
      }
    },
    // Results are never lazy, so there is nothing to evaluate.
    evaluate: () => ({}),
    async return({ error }, context) {
      const job = await jobOf(context);
      if (error) job.returned.reject(new GrpcError(error.code, error.message));
      else job.returned.resolve(results.get(job)?.response ?? {});
      return {};
    },
    resolveImageConfig: refuse("image configurations"),
    resolveSourceMeta: refuse("image configurations"),
    readFile: refuse("files of results"),
    readDir: refuse("files of results"),
    statFile: refuse("files of results"),
    inputs: refuse("inputs"),
    newContainer: refuse("containers"),
    warn: refuse("warnings"),
  };
}
