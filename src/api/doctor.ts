/** The routes of `skein doctor`: the report, and the facts that a manager collects from each node for it. */
import { json } from "./http/reply.ts";
import { type ApiRoute, route, remoteRoute } from "./http/router.ts";
import type { Diagnostics } from "../diagnostics/diagnostics.ts";

export function doctorRoutes({ doctor }: Diagnostics): ApiRoute[] {
  return [
    // The report of `skein doctor`.
    route("GET", "/skein/v1/doctor", async ({ signal }) => json(await doctor.report(signal))),
    // What this node contributes to a manager's report.
    remoteRoute("GET", "/skein/v1/doctor/facts", async () => json(await doctor.facts())),
    // The report's findings about the published ports of `services`, a list of IDs with commas. `skein wait` prints them.
    route("GET", "/skein/v1/doctor/ports", async ({ query }) =>
      json({ findings: await doctor.refusedPorts(query.string("services").split(",")) }),
    ),
    // What this node contributes to those findings.
    remoteRoute("GET", "/skein/v1/doctor/listeners", async () => json(await doctor.listeners())),
  ];
}
