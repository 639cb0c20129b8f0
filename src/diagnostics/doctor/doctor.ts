/** The entry point of `skein doctor` in the daemon. The rest of this folder is loaded on first use. */
import type { EngineContext } from "../../engine/context.ts";
import type { HostProblem } from "../health/types.ts";
import type { NodeFacts } from "./facts.ts";

export function createDoctor(ctx: EngineContext, setupProblems: () => HostProblem[]) {
  let running: Promise<NodeFacts> | undefined;
  /** Collects this host's facts. Concurrent callers share one run of the probes. */
  const facts = async (): Promise<NodeFacts> => {
    const receivedAt = ctx.clock.now();
    running ??= import("./node-facts.ts")
      .then(({ collectNodeFacts }) => collectNodeFacts(ctx, setupProblems))
      .finally(() => {
        running = undefined;
      });
    return { ...(await running), receivedAt };
  };
  return {
    facts,
    listeners: async () => (await import("./listeners.ts")).listenersOf(ctx),
    refusedPorts: async (serviceIds: readonly string[]) =>
      (await import("./refused-ports.ts")).refusedPorts(ctx, serviceIds),
    async report(signal: AbortSignal) {
      const [{ collectFacts }, { reportOf }] = await Promise.all([import("./collect.ts"), import("./report.ts")]);
      return reportOf(await collectFacts(ctx, facts, signal));
    },
  };
}
