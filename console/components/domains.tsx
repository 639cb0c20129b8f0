/** The domains of services, with the state of their certificates. */
import type { ServiceRow } from "../../src/diagnostics/rows/types.ts";
import type { DomainStatus } from "../../src/swarm/https/types.ts";
import { useQuietApi } from "../api.ts";
import { Table } from "./common.tsx";

const REFRESH_MS = 10_000;

const toneOf = ({ state, isOverdue, reason, labelProblem }: DomainStatus): string =>
  state === "failed" || state === "expired" || labelProblem
    ? "bad"
    : state === "valid" && !isOverdue && !reason
      ? "good"
      : "warn";

function Address({ domain, path }: DomainStatus) {
  const text = domain + (path ?? "");
  if (domain.startsWith("*")) return <span class="text">{text}</span>;
  return (
    <a class="text" href={`https://${domain}${path ?? "/"}`} target="_blank" rel="noreferrer">
      {text}
    </a>
  );
}

/** Only services with domains are on the proxy's network, so other pages need not ask. */
export const hasDomains = ({ networks }: ServiceRow): boolean => networks.some(({ name }) => name === "skein-https");

/** Lists the domains of one service, or of all. It shows nothing if there are none. */
export function Domains({ serviceId }: { readonly serviceId?: string }) {
  const { value = [] } = useQuietApi<DomainStatus[]>("/api/domains", 0, REFRESH_MS);
  const domains = value.filter((status) => serviceId === undefined || status.serviceId === serviceId);
  if (domains.length === 0) return null;
  return (
    <section aria-label="Domains">
      <h2>Domains</h2>
      <Table
        heads={["Domain", "Service", "Certificate", "Expires"]}
        rows={domains}
        row={(status) => (
          <tr key={`${status.domain} ${status.path} ${status.serviceId}`}>
            <td>
              <Address {...status} />
              {status.password && <span class="soft"> with a password</span>}
            </td>
            <td>{status.redirect ? `redirects to ${status.redirect}` : `${status.service}:${status.port}`}</td>
            <td>
              <span class={toneOf(status)}>{status.state.replaceAll("-", " ").replace("dns", "DNS")}</span>
              {status.labelProblem && <span class="why soft"> {status.labelProblem}</span>}
              {status.reason && <span class="why soft"> {status.reason}</span>}
            </td>
            <td>{status.certificate && new Date(status.certificate.notAfter).toLocaleDateString()}</td>
          </tr>
        )}
      />
    </section>
  );
}
