/** The Nodes page: the state and resource usage of all nodes. */
import { useState } from "preact/hooks";
import type { UsageRow } from "../../src/diagnostics/watch/types.ts";
import type { NodeRow } from "../../src/diagnostics/rows/types.ts";
import { matches, parseFilter } from "../filter.ts";
import { useTopic } from "../subscriptions.ts";
import { useNodeNames } from "../node-states.ts";
import { memo } from "../memo.ts";
import { EmptyState } from "../components/containers.tsx";
import { Opener } from "../components/action.tsx";
import { Rebalance, RebalanceProgress } from "../components/moves.tsx";
import { JoinCommand } from "../components/node-actions.tsx";
import { usePermission, useSwarmAdmin } from "../capabilities.ts";
import { useUsage } from "../components/load.tsx";
import { Filter, Table } from "../components/common.tsx";
import { isHealthy, rolesOf, stateOf, Tiles } from "../components/tiles.tsx";
import { nodeAt, useLocation } from "../router.ts";
import { byName, bytes, number } from "../format.ts";
import { FreeDisk } from "../components/usage-graphs.tsx";

const columnsOf = (node: NodeRow) => ({
  name: node.name,
  address: node.address,
  role: rolesOf(node),
  state: stateOf(node),
  message: node.message,
  engine: `${node.skein ? "skein" : "docker"} ${node.engine}`,
});

const hiddenColumnsOf = (node: NodeRow) => ({
  availability: node.availability,
  label: Object.entries(node.labels)
    .map((pair) => pair.join("="))
    .join(" "),
});

/** With more nodes than this, a tile grid is shown above the table. */
const MANY = 60;

export function NodesPage() {
  const { rows, ready } = useTopic("nodes");
  const query = useLocation().query.get("q") ?? "";
  const terms = parseFilter(query, ["name", "address", "role", "state", "availability", "engine", "label"]);
  const nodes = [...rows.values()]
    .filter((node) => terms.length === 0 || matches(columnsOf(node), terms, hiddenColumnsOf(node)))
    .sort((a, b) => Number(isHealthy(a)) - Number(isHealthy(b)) || byName(a, b));
  const { label } = useNodeNames();
  const operates = usePermission("operate");
  const [rebalances, setRebalances] = useState(0);
  const adds = useSwarmAdmin();
  const usage = useUsage(
    "load",
    nodes.filter(({ skein, state }) => skein && state === "ready").map(({ id }) => id),
  );
  return (
    <>
      <div class="head">
        <h1>Nodes</h1>
        <span class="soft">
          {ready &&
            (nodes.length === rows.size ? number(rows.size) : `${number(nodes.length)} of ${number(rows.size)}`)}
        </span>
        <span class="push">
          <Filter value={query} example="role:manager -state:ready" />
        </span>
        {operates && rows.size > 1 && (
          <Opener
            label="Rebalance …"
            dialog={(close) => <Rebalance close={close} done={() => setRebalances(rebalances + 1)} />}
          />
        )}
        {adds && <Opener label="Add a node …" dialog={(close) => <JoinCommand close={close} />} />}
      </div>
      {ready && rows.size === 0 && <EmptyState otherwise="No nodes." />}
      {rows.size > 0 && nodes.length === 0 && <p class="none">No node matches the filter.</p>}
      {nodes.length > MANY && <Tiles nodes={nodes} />}
      {nodes.length > 0 && (
        <Table
          heads={["Name", "State", "Role", "Tasks", "In use", "Reserved", "Address", "Engine"]}
          rows={nodes}
          row={(node) => <Line key={node.id} node={node} label={label(node)} usage={usage.get(node.id)} />}
        />
      )}
      {rows.size > 1 && <RebalanceProgress runs={rebalances} />}
    </>
  );
}

/** Shows a node's state as a coloured label. */
export function NodeState({ node }: { readonly node: NodeRow }) {
  const isInactive = stateOf(node) === node.availability;
  return <span class={isHealthy(node) ? "good" : isInactive ? "warn" : "bad"}>{stateOf(node)}</span>;
}

interface LineProps {
  readonly node: NodeRow;
  readonly label: string;
  readonly usage: UsageRow | undefined;
}

const Line = memo(({ node, label, usage }: LineProps) => {
  const { cpus, memory } = node;
  const reserved = [
    ...(cpus.reserved > 0 ? [`${Math.round((100 * cpus.reserved) / Math.max(1, cpus.total))} % CPU`] : []),
    ...(memory.reserved > 0 ? [bytes(memory.reserved)] : []),
  ];
  return (
    <tr>
      <td class="name">
        <a href={nodeAt(node.id)} data-row>
          {label}
        </a>
        {node.message && <span class="why soft">{node.message}</span>}
      </td>
      <td class="tight">
        <NodeState node={node} />
      </td>
      <td class={node.role === "worker" ? "soft" : ""}>{node.role}</td>
      <td class="tight">
        {node.tasks.running}
        {node.tasks.wanted > node.tasks.running && <span class="warn"> of {node.tasks.wanted}</span>}
        <span class="narrow"> tasks</span>
      </td>
      <td class="tight">
        {usage && <InUse node={node} usage={usage} />}
        <FreeDisk disk={usage?.disk} />
      </td>
      <td class="soft tight">
        {reserved.length > 0 && <span class="narrow">reserved </span>}
        {reserved.join(", ")}
      </td>
      <td class="mono">{node.address}</td>
      <td class="soft tight">
        {node.skein ? "Skein" : "Docker"} {node.engine}
      </td>
    </tr>
  );
});

/** Usage above this fraction is shown as a warning. */
const FULL = 0.9;

export function InUse({ node, usage }: { readonly node: NodeRow; readonly usage: UsageRow }) {
  const cpu = Math.min(1, usage.cpu / Math.max(1, node.cpus.total));
  const isFull = usage.memory > FULL * usage.limit;
  return (
    <>
      <span class={cpu > FULL ? "warn" : ""}>{Math.round(100 * cpu)} % CPU</span>,{" "}
      <span class={isFull ? "warn" : ""}>
        {bytes(usage.memory)} of {bytes(usage.limit)}
      </span>
    </>
  );
}
