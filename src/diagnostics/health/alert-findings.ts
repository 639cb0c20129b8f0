/** Reports the receivers of `skein alerts` whose last delivery failed. */
import { count } from "../../base/text.ts";
import { alertReceivers, storedAlertState } from "../../swarm/alert-records.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { finding, theSwarm } from "./findings.ts";
import type { Finding } from "./types.ts";

export function alertFindings(control: Pick<ControlApi, "internalSecrets">): Finding[] {
  const { deliveries } = storedAlertState(control).state;
  return alertReceivers(control).flatMap(({ id, format, url }) => {
    const { failures = 0, error = "" } = deliveries[id] ?? {};
    const sent = format === "heartbeat" ? "the heartbeat" : "an alert";
    const what = `failed to deliver ${sent} to ${new URL(url).host} in ${count(failures, "attempt")}: ${error}`;
    return failures > 0 ? finding("alert-undelivered", theSwarm, { what, id, key: `alerts/${id}` }) : [];
  });
}
