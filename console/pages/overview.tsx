/** The first page: one sentence, then what wants attention and why. Empty is good. */
import type { Finding, ServiceRow, Summary } from "../../src/engine/watch/types.ts";
import { useTopic } from "../subscriptions.ts";
import { StandaloneContainers } from "../components/containers.tsx";
import { ReplicaBar } from "../components/common.tsx";
import { nodeAt, serviceAt } from "../router.ts";
import { byName, count } from "../format.ts";

/** How the whole is, in words. */
export function summaryOf(summary: Summary, marks: readonly Finding[]): string {
  const { services } = summary;
  if (!services) {
    if (summary.role === "worker") return "This node is a worker of its swarm.";
    if (summary.role === "manager") return "This manager knows no leader: nothing can be changed.";
    return summary.containers.running === 0
      ? "No container runs on this host."
      : `${count(summary.containers.running, "container runs", "containers run")} on this host.`;
  }
  const lacking = services.total - services.well;
  if (services.total === 0) return "The swarm has no services yet.";
  if (lacking > 0) {
    if (services.total === 1) return "The one service is not as wanted.";
    return `${lacking} of ${services.total} services ${lacking === 1 ? "is" : "are"} not as wanted.`;
  }
  const all = services.total === 1 ? "The one service runs" : `All ${services.total} services run`;
  return marks.some(({ level }) => level === "bad") ? `${all}, but something is broken.` : `${all} as wanted.`;
}

const placeOf = ({ kind, name }: Finding): { href: string; text: string } | undefined => {
  if (kind === "service") return { href: serviceAt(name), text: "See its tasks" };
  if (kind === "node") return { href: nodeAt(name), text: "See the node" };
  return undefined;
};

export function OverviewPage() {
  const { rows, ready } = useTopic("now");
  const services = [...useTopic("services").rows.values()].sort(byName);
  const nodes = [...useTopic("nodes").rows.values()].sort(byName);
  const all = [...rows.values()];
  const summary = all.find((row): row is Summary => row.id === "summary");
  const marks = all
    .filter((row): row is Finding => "level" in row)
    .sort((a, b) => (a.level === b.level ? byName(a, b) : a.level === "bad" ? -1 : 1));
  if (!ready || !summary) return <h1 class="unseen">Now</h1>;
  return (
    <>
      <h1 class="sentence">{summaryOf(summary, marks)}</h1>
      <p class="under">{under(summary)}</p>
      {marks.length > 0 && (
        <>
          <h2>Wants attention</h2>
          <ul class="marks">
            {marks.map((mark) => (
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
    return `${tasks.running} of ${count(tasks.wanted, "task")} run on ${count(nodes.ready, "node")}${nodes.ready < nodes.total ? ` of ${nodes.total}` : ""}.`;
  }
  if (role === "worker") return `Its managers know the whole: ${managers.join(", ")}.`;
  return "docker swarm init makes a swarm of it.";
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
