/** The Services page: the replicas, ports, images and networks of all services. */
import { useState } from "preact/hooks";
import type { ServiceRow } from "../../src/diagnostics/rows/types.ts";
import { Domains, hasDomains } from "../components/domains.tsx";
import { matches, parseFilter } from "../filter.ts";
import { useTopic } from "../subscriptions.ts";
import { memo } from "../memo.ts";
import { Opener } from "../components/action.tsx";
import { CreateService } from "../components/service-form.tsx";
import { Change, Scale, type RequestedChange } from "../components/change.tsx";
import { EmptyState } from "../components/containers.tsx";
import { Filter, Port, Table, ReplicaBar, serviceTrouble } from "../components/common.tsx";
import { serviceAt, stackAt, useLocation } from "../router.ts";
import { usePermission, usePortHost, useSwarmAdmin } from "../capabilities.ts";
import { byName, count, number } from "../format.ts";
import { isDegraded, isServiceDown } from "../../src/diagnostics/rows/degraded.ts";

const columnsOf = (service: ServiceRow) => ({
  name: service.name,
  stack: service.stack,
  image: service.image,
  network: networksOf(service),
  port: service.ports
    .map(({ published, protocol }) => `:${published}${protocol === "tcp" ? "" : `/${protocol}`}`)
    .join(" "),
  mode: service.mode === "replicated" ? "" : `${service.mode} ${service.job?.schedule ?? ""}`,
  run: service.job ? ((service.job.active ?? service.job.last)?.state ?? "never run") : "",
  data: service.data ? (service.data === "pinned" ? "pinned" : "stateful") : "",
  why: troubleOf(service),
});

const hiddenColumnsOf = (service: ServiceRow) => ({
  port: service.ports.map(({ published, protocol }) => `:${published}/${protocol}`).join(" "),
  published: service.ports.length > 0 ? "yes" : "no",
  mode: `${service.mode} ${service.job?.schedule ?? ""}`,
  // Saved filter URLs may use the older names.
  state: isDegraded(service) ? `degraded lacking${isServiceDown(service) ? " down" : ""}` : "healthy well",
  stateful: service.data ? "yes" : "no",
  pinned: service.data === "pinned" ? "yes" : "no",
});

export function ServicesPage() {
  const { rows, ready } = useTopic("services");
  const query = useLocation().query.get("q") ?? "";
  const terms = parseFilter(query, [
    "name",
    "stack",
    "image",
    "network",
    "port",
    "published",
    "mode",
    "run",
    "state",
    "why",
    "stateful",
    "pinned",
  ]);
  const services = [...rows.values()]
    .filter((service) => matches(columnsOf(service), terms, hiddenColumnsOf(service)))
    .sort(byName);
  const reach = usePortHost();
  const canChange = usePermission("operate");
  const creates = useSwarmAdmin();
  const [request, setRequest] = useState<RequestedChange>();
  return (
    <>
      <div class="head">
        <h1>Services</h1>
        <span class="soft">
          {ready &&
            (services.length === rows.size ? number(rows.size) : `${number(services.length)} of ${number(rows.size)}`)}
        </span>
        <span class="push">
          <Filter value={query} example="web state:degraded -image:redis" />
        </span>
        {creates && <Opener label="Create a service …" dialog={(close) => <CreateService close={close} />} />}
      </div>
      {ready && services.length === 0 ? (
        rows.size === 0 ? (
          <EmptyState otherwise="No services yet." />
        ) : (
          <p class="none">No service matches the filter.</p>
        )
      ) : (
        <Table
          heads={["Name", "Tasks", "Ports", "Image", "Networks"]}
          rows={services}
          row={(service) => (
            <Line key={service.id} service={service} host={reach} {...(canChange && { change: setRequest })} />
          )}
        />
      )}
      {[...rows.values()].some(hasDomains) && <Domains />}
      {request && <Change wish={request} close={() => setRequest(undefined)} />}
    </>
  );
}

const networksOf = ({ networks }: ServiceRow): string => networks.map(({ name }) => name).join(", ");

interface LineOf {
  readonly service: ServiceRow;
  readonly host: string;
  readonly change?: (request: RequestedChange) => void;
}

/** Describes a service's problem for the line below its name. */
function troubleOf(service: ServiceRow): string {
  const { failures } = service;
  const why = serviceTrouble(service);
  if (failures === 0) return why;
  return `${count(failures, "failure")} in the last hour${why && `: ${why}`}`;
}

/** Strips the registry and repository path. The full reference is in the tooltip. */
const shortImage = (image: string): string => image.slice(image.lastIndexOf("/") + 1);

const Line = memo(({ service, host, change }: LineOf) => (
  <tr>
    <td class="name">
      <a href={serviceAt(service.name)} data-row>
        {service.name}
      </a>
      {service.stack && (
        <a class="stack soft" href={stackAt(service.stack)}>
          <span class="unseen">stack </span>
          {service.stack}
        </a>
      )}
      {(serviceTrouble(service) || service.failures > 0) && (
        <span
          class={`why ${isDegraded(service) && service.failures > 0 ? "bad" : "warn"}`}
          title={serviceTrouble(service)}
        >
          {troubleOf(service)}
        </span>
      )}
    </td>
    <td class="tight">
      <ReplicaBar service={service} />
      {change && service.mode === "replicated" && (
        <Scale name={service.name} id={service.id} wanted={service.wanted} change={change} />
      )}
      {service.mode !== "replicated" && <span class="soft"> {service.mode}</span>}
      {service.data && <span class="soft"> {service.data === "pinned" ? "pinned" : "stateful"}</span>}
      {service.anonymousPaths && <span class="warn"> except {service.anonymousPaths.join(", ")}</span>}
      {service.job?.schedule && <span class="soft mono"> {service.job.schedule}</span>}
    </td>
    <td class="ports">
      {service.ports.map((port) => (
        <Port key={`${port.protocol}${port.published}`} port={port} host={host} />
      ))}
    </td>
    <td class="mono one" title={service.image}>
      {shortImage(service.image)}
    </td>
    <td class="soft one" title={networksOf(service)}>
      {networksOf(service)}
    </td>
  </tr>
));
