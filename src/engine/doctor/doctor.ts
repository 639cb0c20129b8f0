/** The engine's entry to the doctor. The rest of this folder is loaded on first use. */
import type { EngineContext } from "../context.ts";
import type { Views } from "../inspect/types.ts";
import type { NodeFacts } from "./facts.ts";
import type { Doctor } from "./types.ts";

export function createDoctor(ctx: EngineContext, views: Pick<Views, "status">): Doctor {
  let running: Promise<NodeFacts> | undefined;
  /** Concurrent callers share one set of probes. */
  const facts = async (): Promise<NodeFacts> => {
    const receivedAt = ctx.clock.now();
    running ??= import("./node-facts.ts")
      .then(({ collectNodeFacts }) => collectNodeFacts(ctx, views))
      .finally(() => {
        running = undefined;
      });
    return { ...(await running), receivedAt };
  };
  return {
    facts,
    async report(signal) {
      const [{ collectFacts }, { reportOf }] = await Promise.all([import("./collect.ts"), import("./report.ts")]);
      return reportOf(await collectFacts(ctx, facts, signal));
    },
  };
}
