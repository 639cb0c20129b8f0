/**
 * The one list of current problems that `docker info`, `skein show`, `skein watch`, the metrics and the console show.
 */
import type { EngineContext } from "../../engine/context.ts";
import { httpsStatus } from "../../swarm/https/status.ts";
import { isLost } from "../../swarm/manager/common/tasks.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import type { ServiceState } from "../rows/rows.ts";
import { volumeRecordsOf } from "../rows/service-data.ts";
import { alertFindings } from "./alert-findings.ts";
import { blockedPathFindings, ownSubject } from "./blocked-paths.ts";
import { copyFindings } from "./copy-findings.ts";
import { distinctFindings, hostFindings } from "./findings.ts";
import { gossipDeadText } from "./host-problems.ts";
import { httpsFindings } from "./https-findings.ts";
import { serviceStates, storeFindings, swarmFindings } from "./swarm-findings.ts";
import type { Finding, HostProblem } from "./types.ts";

/** `own` is the result of `hostProblems`. A caller that already has the services' states can pass them to save work. */
export function currentFindings(
  ctx: EngineContext,
  own: readonly HostProblem[],
  services?: readonly ServiceState[],
  control = controlIfAny(ctx.swarm()?.node),
): Finding[] {
  // A node that is down has its own finding, so omit gossip's report that the node's address is dead.
  const down = new Set(
    control
      ?.nodes()
      .filter(isLost)
      .map(({ status }) => gossipDeadText(status?.addr ?? "")),
  );
  return distinctFindings([
    ...hostFindings(
      ownSubject(ctx),
      own.filter(({ text }) => !down.has(text)),
    ),
    ...blockedPathFindings(ctx),
    ...(control
      ? swarmFindings(control, services ?? serviceStates(control, volumeRecordsOf(control), ctx.clock.now()))
      : []),
    ...(control ? copyFindings(control.nodes(), control.pins()) : []),
    ...(control ? alertFindings(control) : []),
    ...(control ? httpsFindings(httpsStatus(control, ctx.clock.now())) : []),
    ...storeFindings(control?.warnings() ?? []),
  ]);
}
