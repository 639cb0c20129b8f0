/** Reports features that the host's kernel, libraries or file system lack. The daemon also logs them at its start. */
import { join } from "node:path";
import { memoize } from "../../base/collections/memo.ts";
import { hostDistribution, moduleSource } from "../../base/distribution.ts";
import type { EngineContext } from "../../engine/context.ts";
import type { MissingCapability } from "../../network/types.ts";
import { whyNoLayersIn } from "../../runtime/layer-storage.ts";
import { problem } from "./findings.ts";
import type { HostProblem } from "./types.ts";

/** Why the data root cannot hold image layers. The result is cached, because a network file system may hang later. */
const whyNoLayers = memoize(({ root }: EngineContext["paths"]) => ({ why: whyNoLayersIn(join(root, "containerd")) }));

export function platformProblems({ network, paths }: EngineContext): HostProblem[] {
  const noLayers = whyNoLayers(paths).why;
  return [
    ...network
      .missingCapabilities()
      .map((missing): HostProblem => ({ ...problemOf(missing), ...(!missing.isNeeded && { level: "info" }) })),
    ...(noLayers ? [problem("data-root-unsupported", { what: noLayers })] : []),
  ];
}

function problemOf(missing: MissingCapability): HostProblem {
  const what = missing.text;
  if (missing.cause === "module")
    return problem("kernel-module", { what, module: missing.module, source: moduleSource(hostDistribution()) });
  return problem(missing.cause === "library" ? "nftables-outdated" : "kernel-outdated", { what });
}
