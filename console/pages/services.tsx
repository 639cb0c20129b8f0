/** All services: what runs of each, and where its ports are. */
import { useState } from "preact/hooks";
import type { ServiceRow } from "../../src/engine/watch/types.ts";
import { matches, parseFilter } from "../filter.ts";
import { useTopic } from "../subscriptions.ts";
import { memo } from "../memo.ts";
import { Change, Scale, type RequestedChange } from "../components/change.tsx";
import { EmptyState } from "../components/containers.tsx";
import { Filter, isDegraded, Port, Table, ReplicaBar } from "../components/common.tsx";
import { serviceAt, stackAt, useLocation } from "../router.ts";
import { usePermission, usePortHost } from "../capabilities.ts";
import { byName, count, number } from "../format.ts";

const columnsOf = (service: ServiceRow) => ({
  name: service.name,
  stack: service.stack,
  image: service.image,
  network: networksOf(service),
  port: service.ports.map(({ published }) => published).join(" "),
  mode: service.mode,
  state: isDegraded(service) ? "lacking" : "well",
  why: service.why,
});

export function ServicesPage() {
  const { rows, ready } = useTopic("services");
  const query = useLocation().query.get("q") ?? "";
  const terms = parseFilter(query, ["name", "stack", "image", "network", "port", "mode", "state", "why"]);
  const services = [...rows.values()].filter((service) => matches(columnsOf(service), terms)).sort(byName);
  const reach = usePortHost();
  const canChange = usePermission("operate");
  const [wish, setWish] = useState<RequestedChange>();
  return (
    <>
      <div class="head">
        <h1>Services</h1>
        <span class="soft">
          {ready &&
            (services.length === rows.size ? number(rows.size) : `${number(services.length)} of ${number(rows.size)}`)}
        </span>
        <span class="push">
          <Filter value={query} example="web state:lacking -image:redis" />
        </span>
      </div>
      {ready && services.length === 0 ? (
        rows.size === 0 ? (
          <EmptyState otherwise="No services. docker service create makes the first one." />
        ) : (
          <p class="none">No service fits the filter.</p>
        )
      ) : (
        <Table
          heads={["Name", "Tasks", "Ports", "Image", "Networks"]}
          rows={services}
          row={(service) => (
            <Line key={service.id} service={service} host={reach} {...(canChange && { change: setWish })} />
          )}
        />
      )}
      {wish && <Change wish={wish} close={() => setWish(undefined)} />}
    </>
  );
}

const networksOf = ({ networks }: ServiceRow): string => networks.map(({ name }) => name).join(", ");

interface LineOf {
  readonly service: ServiceRow;
  readonly host: string;
  readonly change?: (wish: RequestedChange) => void;
}

/** What is wrong, in a line below the name. */
function troubleOf({ failures, why }: ServiceRow): string {
  if (failures === 0) return why;
  return `${count(failures, "failure")} within the hour${why && `: ${why}`}`;
}

/** Without the registry and what else all images of a house have in common; the whole is in its title. */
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
      {(service.why || service.failures > 0) && (
        <span class={`why ${isDegraded(service) && service.failures > 0 ? "bad" : "warn"}`} title={service.why}>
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
