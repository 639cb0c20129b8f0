/** The containers of the engine that is asked: all there is to see on a worker, and on a host without a swarm. */
import type { ContainerRow, UsageRow } from "../../src/engine/watch/types.ts";
import { useTopic } from "../subscriptions.ts";
import { usePermission } from "../capabilities.ts";
import { Load } from "./load.tsx";
import { State, Table } from "./common.tsx";
import { openTerminal } from "./terminals.tsx";
import { byName } from "../format.ts";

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
  /** `id`: "" for the engine that is asked. */
  readonly node: { readonly id: string; readonly name: string };
  readonly usage: ReadonlyMap<string, UsageRow>;
}) {
  const [reads, owns] = [usePermission("logs"), usePermission("own")];
  const rows = [...containers].sort(
    (a, b) => Number(b.state === "running") - Number(a.state === "running") || byName(a, b),
  );
  return (
    <Table
      heads={["Name", "State", "Uses", "Image", "Networks"]}
      last="What can be done"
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
            {owns && state === "running" && (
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

/** Why a list of the swarm's things is empty. `otherwise`: for a manager, who would know. */
export function EmptyState({ otherwise }: { readonly otherwise: string }) {
  const summary = useTopic("now").rows.get("summary");
  const role = summary && "role" in summary ? summary.role : "none";
  const managers = summary && "managers" in summary ? summary.managers : [];
  return (
    <p class="none">
      {role === "worker"
        ? `This node is a worker: its managers know, ${managers.join(", ")}. Start the console there, or with --host.`
        : role === "none"
          ? "This host is in no swarm. docker swarm init makes one."
          : otherwise}
    </p>
  );
}
