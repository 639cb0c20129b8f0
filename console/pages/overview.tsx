/** The Overview page: the status, the problems and their remedies, the nodes' load, endpoints and recent changes. */

import { worstLevel } from "../../src/diagnostics/health/cause-order.ts";
import type { Finding } from "../../src/diagnostics/health/types.ts";
import { isDegraded } from "../../src/diagnostics/rows/degraded.ts";
import type { NodeRow, ServiceRow } from "../../src/diagnostics/rows/types.ts";
import type { Summary } from "../../src/diagnostics/watch/types.ts";
import type { StoredEvent } from "../../src/engine/event-types.ts";
import { useQuietApi } from "../api.ts";
import { usePortHost } from "../capabilities.ts";
import { Ago, Port, ReplicaBar } from "../components/common.tsx";
import { StandaloneContainers } from "../components/containers.tsx";
import { DoctorChecks, Findings, mergeFindings, useDoctor } from "../components/findings.tsx";
import { LargestUsers } from "../components/service-stats.tsx";
import { isHealthy } from "../components/tiles.tsx";
import { UsageGraphs, useUsageHistory } from "../components/usage-graphs.tsx";
import { changeOf } from "../../src/console-server/event-text.ts";
import { nameOf, recentChanges } from "../event-format.ts";
import { byName, count } from "../format.ts";
import { nodeAt, serviceAt } from "../router.ts";
import { useTopic } from "../subscriptions.ts";
import { addressOf, isBad } from "./events.tsx";
import { NodeState } from "./nodes.tsx";

/** The lengths of the lists. Each links to the page that has the rest. */
const MAX_NODES = 9;
const MAX_LINES = 10;

/** Summarizes the state of the swarm or host in one sentence. */
export function summaryOf(summary: Summary, findings: readonly Finding[]): string {
  const { services } = summary;
  if (!services) {
    if (summary.role === "worker") return "This node is a swarm worker.";
    if (summary.role === "manager") return "This manager has no leader, so the swarm cannot be changed.";
    return summary.containers.running === 0
      ? "No containers are running on this host."
      : `${count(summary.containers.running, "container is running", "containers are running")} on this host.`;
  }
  const { down, well, total } = services;
  const degraded = total - well - down;
  if (total === 0) return "The swarm has no services yet.";
  if (well < total) {
    const [affected, state] = down > 0 ? [down, "down"] : [degraded, "degraded"];
    if (total === 1) return `The service is ${state}.`;
    const others = down > 0 && degraded > 0 ? `, and ${degraded} degraded` : "";
    return `${affected} of ${total} services ${affected === 1 ? "is" : "are"} ${state}${others}.`;
  }
  const all = services.total === 1 ? "The service is healthy" : `All ${services.total} services are healthy`;
  return findings.some(({ level }) => level === "bad") ? `${all}, but there are errors.` : `${all}.`;
}

export function OverviewPage() {
  const { rows, ready } = useTopic("summary");
  const services = [...useTopic("services").rows.values()];
  const nodes = [...useTopic("nodes").rows.values()];
  const doctor = useDoctor();
  const all = [...rows.values()];
  const summary = all.find((row): row is Summary => row.id === "summary");
  const live = all.filter((row): row is Finding => "level" in row);
  const findings = mergeFindings(live, doctor.result?.report);
  if (!ready || !summary) return <h1 class="unseen">Overview</h1>;
  const stopped = services.filter(({ mode, wanted }) => mode === "replicated" && wanted === 0).length;
  const hasNoLeader = summary.role === "manager" && !summary.services;
  return (
    <>
      <div class={`banner is-${hasNoLeader ? "bad" : (worstLevel(findings) ?? "ok")}`}>
        <h1 class="sentence">{summaryOf(summary, findings)}</h1>
        <p class="under">
          {under(summary)}
          {stopped > 0 && ` ${count(stopped, "service is", "services are")} scaled to zero.`}
        </p>
      </div>
      {findings.length > 0 && (
        <>
          <h2>Needs attention</h2>
          <Findings findings={findings} linked />
        </>
      )}
      {!summary.services && <ThisHost />}
      {nodes.length > 0 && <Nodes nodes={nodes} />}
      {services.length > 0 && <LargestUsers />}
      {!summary.services && <StandaloneContainers host={summary.host} />}
      <div class="columns two">
        <div>
          {summary.services && <Endpoints services={services} />}
          <RecentChanges changedAt={Math.max(0, ...services.map(({ updatedAt }) => updatedAt))} />
          {services.length > 0 && <Services services={services} />}
        </div>
        <DoctorChecks doctor={doctor} summary={summary} findings={findings} />
      </div>
    </>
  );
}

function under({ tasks, nodes, managers, role }: Summary): string {
  if (tasks && nodes) {
    return `${tasks.running} of ${count(tasks.wanted, "task")} running on ${count(nodes.ready, "node")}${nodes.ready < nodes.total ? ` of ${nodes.total}` : ""}.`;
  }
  if (role === "worker") return `Connect to a manager to see the whole swarm: ${managers.join(", ")}.`;
  return "Run docker swarm init to create a swarm.";
}

function Heading({ title, href, more }: { readonly title: string; readonly href: string; readonly more: string }) {
  return (
    <div class="head tight-head">
      <h2>{title}</h2>
      <a class="push" href={href}>
        {more}
      </a>
    </div>
  );
}

function ThisHost() {
  return (
    <div class="card wide-graphs">
      <UsageGraphs history={useUsageHistory([])} node={undefined} />
    </div>
  );
}

function Nodes({ nodes }: { readonly nodes: readonly NodeRow[] }) {
  const shown = [...nodes]
    .sort((a, b) => Number(isHealthy(a)) - Number(isHealthy(b)) || byName(a, b))
    .slice(0, MAX_NODES);
  const history = useUsageHistory(shown.map(({ id }) => id));
  return (
    <section>
      <Heading title="Nodes" href="/nodes" more={allOf(nodes.length, "nodes")} />
      <ul class="node-cards">
        {shown.map((node) => (
          <li key={node.id} class="card">
            <div class="card-head">
              <a href={nodeAt(node.id)}>{node.name}</a>
              <span class="soft">
                {node.role}
                {node.state === "ready" && `, ${count(node.tasks.running, "task")}`}
              </span>
              <span class="push">
                <NodeState node={node} />
              </span>
            </div>
            {node.skein ? (
              <UsageGraphs history={history} node={node.id} />
            ) : (
              <p class="soft graphs-missing">Docker Engine does not report its usage.</p>
            )}
          </li>
        ))}
      </ul>
    </section>
  );
}

function Endpoints({ services }: { readonly services: readonly ServiceRow[] }) {
  const host = usePortHost();
  const endpoints = services
    .flatMap((service) => service.ports.map((port) => ({ service, port })))
    .sort((a, b) => a.port.published - b.port.published);
  return (
    <section>
      <Heading title="Published endpoints" href="/services?q=published:yes" more={allOf(endpoints.length, "ports")} />
      {endpoints.length === 0 && <p class="soft">No service publishes a port.</p>}
      <ul class="lines">
        {endpoints.slice(0, MAX_LINES).map(({ service, port }) => (
          <li key={`${service.id}/${port.protocol}/${port.published}/${port.target}`}>
            <span class="endpoint">
              {/* A port in host mode is served only by the nodes that run a task. */}
              <span class="port">
                <Port port={port} host={port.mode === "host" ? "" : host} />
              </span>
              <a href={serviceAt(service.name)}>{service.name}</a>
              <span class="soft">
                port {port.target}
                {port.mode === "host" && ", on its tasks' nodes"}
              </span>
            </span>
            <ReplicaBar service={service} />
          </li>
        ))}
      </ul>
    </section>
  );
}

function Services({ services }: { readonly services: readonly ServiceRow[] }) {
  const sorted = [...services].sort(
    (a, b) => Number(isDegraded(b)) - Number(isDegraded(a)) || b.wanted - a.wanted || byName(a, b),
  );
  return (
    <section>
      <Heading title="Services" href="/services" more={allOf(services.length, "services")} />
      <ul class="lines">
        {sorted.slice(0, MAX_LINES).map((service) => (
          <li key={service.id}>
            <a href={serviceAt(service.name)}>{service.name}</a>
            <ReplicaBar service={service} />
          </li>
        ))}
      </ul>
    </section>
  );
}

/** Task events are left out, because a single crash loop would fill the list. */
function RecentChanges({ changedAt }: { readonly changedAt: number }) {
  // Reload at most every two seconds while services change.
  const { value } = useQuietApi<readonly StoredEvent[]>("/api/events?exclude=task", Math.floor(changedAt / 2_000));
  return (
    <section>
      <Heading title="Recent changes" href="/events" more="All events" />
      {value?.length === 0 && <p class="soft">Nothing has changed in the last seven days.</p>}
      <ul class="lines recent">
        {recentChanges(value ?? [])
          .slice(0, MAX_LINES)
          .map((event) => {
            const address = addressOf(event);
            return (
              <li key={`${event.at}/${event.id}/${event.action}`}>
                <span>
                  <span class="soft">{event.type}</span>{" "}
                  {address ? <a href={address}>{nameOf(event)}</a> : nameOf(event)}{" "}
                  <span class={isBad(event) ? "bad" : "soft"}>{changeOf(event)}</span>
                  {event.attributes.by && ` by ${event.attributes.by}`}
                </span>
                <span class="soft tight">
                  <Ago at={event.at} />
                </span>
              </li>
            );
          })}
      </ul>
    </section>
  );
}

const allOf = (n: number, plural: string) => `All ${n > 1 ? count(n, plural, plural) : plural}`;
