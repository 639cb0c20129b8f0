/** The Stacks pages. A stack is identified by its label, regardless of the tool that deployed it. */

import { useRef } from "preact/hooks";
import type { UsedContent } from "../../src/base/stacks/uses.ts";
import type { ServiceRow } from "../../src/diagnostics/rows/types.ts";
import { useQuietApi } from "../api.ts";
import { Missing } from "../components/missing.tsx";
import { useTopic } from "../subscriptions.ts";
import { EmptyState } from "../components/containers.tsx";
import { Deploy } from "../components/deploy.tsx";
import { Port, Reason, ReplicaBar, serviceTrouble } from "../components/common.tsx";
import { Releases } from "../components/releases.tsx";
import { RemoveStack } from "../components/remove-stack.tsx";
import { StatsCharts } from "../components/service-stats.tsx";
import { networkAt, serviceAt, stackAt } from "../router.ts";
import { useIsManager, usePermission, usePortHost, useSwarmAdmin } from "../capabilities.ts";
import { byName, count } from "../format.ts";
import { countServices, isDegraded, isServiceDown, troubleCounts } from "../../src/diagnostics/rows/degraded.ts";

export function StacksPage() {
  const { rows, ready } = useTopic("services");
  const change = useSwarmAdmin();
  const stacks = Map.groupBy(
    [...rows.values()].filter(({ stack }) => stack !== ""),
    ({ stack }) => stack,
  );
  return (
    <>
      <div class="head">
        <h1>Stacks</h1>
        <span class="soft">{ready && stacks.size}</span>
        <span class="push">{change && <Deploy stack="" />}</span>
      </div>
      {ready && stacks.size === 0 && (
        <EmptyState otherwise="No stacks. Create one with docker stack deploy -c FILE NAME." />
      )}
      <ul class="lines">
        {[...stacks].sort().map(([name, services]) => {
          const troubles = troubleCounts(countServices(services)).join(", ");
          const isFailing = services.some(
            (service) => isServiceDown(service) || (isDegraded(service) && service.failures > 0),
          );
          const isIdle = services.every(({ running }) => running === 0);
          const tone = isFailing ? "bad" : troubles ? "warn" : isIdle ? "skipped" : "ok";
          return (
            <li key={name}>
              <a href={stackAt(name)} class={`status is-${tone}`} data-row>
                {name}
              </a>
              <span class="soft">
                {count(services.length, "service")}
                {troubles && <span class={tone}>, {troubles}</span>}
              </span>
            </li>
          );
        })}
      </ul>
    </>
  );
}

export function StackPage({ name }: { readonly name: string }) {
  const { rows, ready } = useTopic("services");
  const { rows: allNetworks, ready: hasNetworks } = useTopic("networks");
  const networks = [...allNetworks.values()].filter(({ stack }) => stack === name).sort(byName);
  const services = [...rows.values()].filter(({ stack }) => stack === name).sort(byName);
  const reach = usePortHost();
  const change = usePermission("admin");
  const readsLogs = usePermission("logs");
  const query = new URLSearchParams(services.map((service) => ["service", service.name]));
  // A stack without services and networks may have left secrets or configs.
  const isEmpty = ready && hasNetworks && services.length + networks.length === 0;
  const isManager = useIsManager();
  const useContents = (kind: string) =>
    useQuietApi<readonly UsedContent[]>(isEmpty && isManager ? `/api/${kind}` : "").value;
  const contents = [useContents("secrets"), useContents("configs")];
  const exists = services.length + networks.length > 0 || contents.flat().some((object) => object?.stack === name);
  const isMissing = isEmpty && !exists && (!isManager || contents.every(Boolean));
  const wasShown = useRef(false);
  wasShown.current ||= exists;
  if (isMissing || !wasShown.current) return <Missing kind="Stack" name={name} isKnown={isMissing} />;
  return (
    <>
      <div class="head">
        <h1>{name}</h1>
        <span class="soft">stack</span>
        {services.length > 0 && (
          <span class="buttons push">
            {readsLogs && (
              <a class="button" href={`/logs?${query}`}>
                Logs
              </a>
            )}
            <a class="button" href={`/networks?${new URLSearchParams({ q: `stack:${name}` })}`}>
              Map
            </a>
            {change && <Deploy stack={name} />}
          </span>
        )}
        {/* Outside the condition, so that its dialog can report a failure after the services are gone. */}
        {change && ready && <RemoveStack name={name} />}
      </div>
      {ready && services.length === 0 && <p class="none">This stack has no services.</p>}
      <ul class="lines">
        {services.map((service) => (
          <Line key={service.id} service={service} host={reach} />
        ))}
      </ul>
      {services.length > 0 && <StatsCharts key={`usage/${name}`} stack={name} />}
      {services.length > 0 && <Releases key={name} stack={name} services={services} />}
      {networks.length > 0 && (
        <>
          <h2>Networks</h2>
          <ul class="lines">
            {networks.map((network) => (
              <li key={network.id}>
                <a href={networkAt(network.name)}>{network.name}</a>{" "}
                <span class="mono soft">{network.subnets.join(" ")}</span>
              </li>
            ))}
          </ul>
        </>
      )}
    </>
  );
}

function Line({ service, host }: { readonly service: ServiceRow; readonly host: string }) {
  return (
    <li>
      <span>
        <a href={serviceAt(service.name)} data-row>
          {service.name}
        </a>{" "}
        <span class="mono soft">{service.image}</span>{" "}
        <span class="ports">
          {service.ports.map((port) => (
            <Port key={`${port.protocol}${port.published}`} port={port} host={host} />
          ))}
        </span>
        {serviceTrouble(service) && (
          <span class={`why ${service.failures > 0 ? "bad" : "warn"}`}>
            <Reason text={serviceTrouble(service)} />
          </span>
        )}
      </span>
      <ReplicaBar service={service} />
    </li>
  );
}
