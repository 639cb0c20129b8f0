/** Lists the connected engine's containers. This is the main view on a worker and on a host outside a swarm. */
import type { ContainerRow, UsageRow } from "../../src/diagnostics/watch/types.ts";
import { usePermission } from "../capabilities.ts";
import { byName } from "../format.ts";
import { useTopic } from "../subscriptions.ts";
import { State, Table } from "./common.tsx";
import { Load } from "./load.tsx";
import { openTerminal } from "./terminals.tsx";

export function StandaloneContainers({ host }: { readonly host: string }) {
  const rows = [...useTopic("containers").rows.values()];
  const usage = useTopic("usage").rows;
  if (rows.length === 0) return null;
  return (
    <>
      <h2>Containers</h2>
      <ContainerTable containers={rows} node={{ id: "", name: host }} usage={usage} />
    </>
  );
}

export function ContainerTable({
  containers,
  node,
  usage,
}: {
  readonly containers: readonly ContainerRow[];
  /** `id` is "" for the connected engine. */
  readonly node: { readonly id: string; readonly name: string };
  readonly usage: ReadonlyMap<string, UsageRow>;
}) {
  const [reads, isAdmin] = [usePermission("logs"), usePermission("admin")];
  const rows = [...containers].sort(
    (a, b) => Number(b.state === "running") - Number(a.state === "running") || byName(a, b),
  );
  return (
    <Table
      heads={["Name", "State", "Usage", "Image", "Networks"]}
      last="Actions"
      rows={rows}
      row={({ exitCode, health, id, image, name, networks, since, state }) => (
        <tr key={id}>
          <td class="name">{name}</td>
          <td>
            <State
              text={`${health === "unhealthy" ? health : state}${state !== "running" && exitCode !== 0 ? ` (${exitCode})` : ""}`}
              tone={health === "unhealthy" || exitCode !== 0 ? "warn" : ""}
              at={since}
            />
          </td>
          <td>
            <Load row={usage.get(id)} />
          </td>
          <td class="mono">{image}</td>
          <td class="soft">{networks.join(", ")}</td>
          <td class="tight">
            {reads && (
              <a href={`/logs?${new URLSearchParams({ container: id, name, on: node.id, host: node.name })}`}>
                Logs<span class="unseen"> of {name}</span>
              </a>
            )}
            {isAdmin && state === "running" && (
              <button
                type="button"
                class="plain after"
                onClick={() => openTerminal({ title: `${name} on ${node.name}`, node: node.id, container: id })}
              >
                Terminal<span class="unseen"> in {name}</span>
              </button>
            )}
          </td>
        </tr>
      )}
    />
  );
}

/** Explains why a list of swarm objects is empty. `otherwise` is the message on a manager. */
export function EmptyState({ otherwise }: { readonly otherwise: string }) {
  const summary = useTopic("summary").rows.get("summary");
  const role = summary && "role" in summary ? summary.role : "none";
  const managers = summary && "managers" in summary ? summary.managers : [];
  return (
    <p class="none">
      {role === "worker"
        ? `This node is a worker: run the console on a manager (${managers.join(", ")}), or connect to one with --host.`
        : role === "none"
          ? "This host is not in a swarm. Create one with docker swarm init."
          : otherwise}
    </p>
  );
}
