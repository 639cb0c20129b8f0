/** The Overview page: a one-sentence status, followed by the problems and their causes. */
import type { Finding, ServiceRow, Summary } from "../../src/engine/watch/types.ts";
import { useTopic } from "../subscriptions.ts";
import { StandaloneContainers } from "../components/containers.tsx";
import { ReplicaBar } from "../components/common.tsx";
import { nodeAt, serviceAt } from "../router.ts";
import { byName, count } from "../format.ts";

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
  const degraded = services.total - services.well;
  if (services.total === 0) return "The swarm has no services yet.";
  if (degraded > 0) {
    if (services.total === 1) return "The service is degraded.";
    return `${degraded} of ${services.total} services ${degraded === 1 ? "is" : "are"} degraded.`;
  }
  const all = services.total === 1 ? "The service is running" : `All ${services.total} services are running`;
  return findings.some(({ level }) => level === "bad") ? `${all}, but there are errors.` : `${all}.`;
}

const placeOf = ({ kind, name }: Finding): { href: string; text: string } | undefined => {
  if (kind === "service") return { href: serviceAt(name), text: "View tasks" };
  if (kind === "node") return { href: nodeAt(name), text: "View node" };
  return undefined;
};

export function OverviewPage() {
  const { rows, ready } = useTopic("now");
  const services = [...useTopic("services").rows.values()].sort(byName);
  const nodes = [...useTopic("nodes").rows.values()].sort(byName);
  const all = [...rows.values()];
  const summary = all.find((row): row is Summary => row.id === "summary");
  const findings = all
    .filter((row): row is Finding => "level" in row)
    .sort((a, b) => (a.level === b.level ? byName(a, b) : a.level === "bad" ? -1 : 1));
  if (!ready || !summary) return <h1 class="unseen">Overview</h1>;
  return (
    <>
      <h1 class="sentence">{summaryOf(summary, findings)}</h1>
      <p class="under">{under(summary)}</p>
      {findings.length > 0 && (
        <>
          <h2>Needs attention</h2>
          <ul class="marks">
            {findings.map((mark) => (
              <MarkLine key={mark.id} mark={mark} />
            ))}
          </ul>
        </>
      )}
      {!summary.services && <StandaloneContainers host={summary.host} />}
      <div class="columns">
        {services.length > 0 && (
          <section>
            <h2>Services</h2>
            <ul class="lines">
              {services.slice(0, 24).map((service) => (
                <ServiceLine key={service.id} service={service} />
              ))}
            </ul>
            {services.length > 24 && <a href="/services">All {services.length}</a>}
          </section>
        )}
        {nodes.length > 0 && (
          <section>
            <h2>Nodes</h2>
            <ul class="lines">
              {nodes.slice(0, 24).map((node) => (
                <li key={node.id}>
                  <a href={nodeAt(node.name)}>{node.name}</a>
                  <span class={node.state === "ready" ? "soft" : "bad"}>
                    {node.state === "ready" ? count(node.tasks.running, "task") : node.state}
                    {node.role !== "worker" && `, ${node.role}`}
                  </span>
                </li>
              ))}
            </ul>
            {nodes.length > 24 && <a href="/nodes">All {nodes.length}</a>}
          </section>
        )}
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

function MarkLine({ mark }: { readonly mark: Finding }) {
  const place = placeOf(mark);
  return (
    <li class={mark.level === "bad" ? "is-bad" : ""}>
      <span>
        <b>{mark.name}</b> {mark.what}
        <span class="unseen">{mark.level === "bad" ? " (broken)" : " (warning)"}</span>
      </span>
      {place && (
        <a class="next" href={place.href}>
          {place.text}
          <span class="unseen"> of {mark.name}</span>
        </a>
      )}
      {mark.why && <span class="why">{mark.why}</span>}
    </li>
  );
}

function ServiceLine({ service }: { readonly service: ServiceRow }) {
  return (
    <li>
      <a href={serviceAt(service.name)}>{service.name}</a>
      <ReplicaBar service={service} />
    </li>
  );
}
