/** Starts the leader's HTTPS loops. Until HTTPS is enabled, they set no timer and send no request. */
import { usesEarlierPorts } from "../specs/earlier-ports.ts";
import { internalNameOf } from "../store/internal-secrets.ts";
import type { StoreChange } from "../store/store.ts";
import type { HttpsLeader } from "./context.ts";
import { ProxyDelivery } from "./delivery.ts";
import { CertificateIssuer } from "./issuer.ts";
import { httpsSettings, SETTINGS_RECORD } from "./records.ts";

export function startHttps(options: Omit<HttpsLeader, "signal">): { close(): void } {
  const { control, store } = options;
  const closing = new AbortController();
  const leader = { ...options, signal: closing.signal };
  const issuer = new CertificateIssuer(leader);
  const loops = [issuer.recordLoop, new ProxyDelivery(leader).loop, issuer.loop];
  let proxyId = httpsSettings(control)?.serviceId;
  const matters = (change: StoreChange): boolean => {
    if (change.kind === "secret" && internalNameOf(change.object) === SETTINGS_RECORD) {
      proxyId = httpsSettings(control)?.serviceId;
      return true;
    }
    if (!proxyId) return false;
    if (change.kind === "task") {
      const service = store.view.get("service", change.object.serviceId);
      return change.object.serviceId === proxyId || (service !== undefined && usesEarlierPorts(change.object, service));
    }
    if (change.kind === "node") return change.object.status?.state !== change.old?.status?.state;
    return change.kind === "service" || change.kind === "secret";
  };
  const mark = () => {
    for (const loop of loops) loop.mark();
  };
  const stopWatching = store.onCommit((changes) => {
    if (changes.filter(matters).length > 0) mark();
  });
  if (proxyId) mark();
  return {
    close() {
      stopWatching();
      closing.abort();
      for (const loop of loops) loop.close();
    },
  };
}
