/** The page of one node: its role, tasks, containers and engine status. */
import { useState } from "preact/hooks";
import { shellWord } from "../../src/base/quoting.ts";
import type { NodeDevices } from "../../src/console-server/types.ts";
import { inCauseOrder } from "../../src/diagnostics/health/cause-order.ts";
import type { Finding } from "../../src/diagnostics/health/types.ts";
import type { StatusView } from "../../src/diagnostics/inspect/types.ts";
import type { NodeRow, TaskRow } from "../../src/diagnostics/rows/types.ts";
import type { UsageRow } from "../../src/diagnostics/watch/types.ts";
import type { StatefulSlotList, StatefulSlotView } from "../../src/swarm/volumes/slot-views.ts";
import { useApi, useQuietApi } from "../api.ts";
import { usePermission } from "../capabilities.ts";
import { Opener } from "../components/action.tsx";
import { Change, type RequestedChange } from "../components/change.tsx";
import { State, Table } from "../components/common.tsx";
import { ContainerTable } from "../components/containers.tsx";
import { Findings } from "../components/findings.tsx";
import { Load, traffic, useUsage } from "../components/load.tsx";
import { Missing } from "../components/missing.tsx";
import { DrainProgress } from "../components/moves.tsx";
import { NodeLabels } from "../components/node-actions.tsx";
import { FreeDisk, UsageGraphs, useUsageHistory } from "../components/usage-graphs.tsx";
import { WithCode } from "../components/with-code.tsx";
import { bytes, count } from "../format.ts";
import { useNodeNames, useTasks } from "../node-states.ts";
import { pinnedDataWarnings, slotsPinnedTo } from "../pinned-data.ts";
import { navigate, nodeAt, serviceAt } from "../router.ts";
import { useTopic } from "../subscriptions.ts";
import { InUse, NodeState } from "./nodes.tsx";
import { TaskReason, taskTone } from "./service.tsx";

export function NodePage({ name }: { readonly name: string }) {
  const { rows, ready } = useTopic("nodes");
  const { label } = useNodeNames();
  const found = [...rows.values()].filter((node) => node.id === name || (!rows.has(name) && node.name === name));
  const [node] = found;
  if (!node) return <Missing kind="Node" name={name} isKnown={ready} />;
  if (found.length === 1) return <Known key={node.id} node={node} />;
  return (
    <>
      <h1>{name}</h1>
      <p class="none">{found.length} nodes have this name, as after a host has left and joined again.</p>
      <ul class="lines">
        {found.map((namesake) => (
          <li key={namesake.id}>
            <a href={nodeAt(namesake.id)} data-row>
              {label(namesake)}
            </a>
            <NodeState node={namesake} />
          </li>
        ))}
      </ul>
    </>
  );
}

function Known({ node }: { readonly node: NodeRow }) {
  const tasks = useTasks(`node:${node.id}`)
    .filter(({ desired }) => desired === "running" || desired === "ready" || desired === "complete")
    .sort((a, b) => (a.serviceName === b.serviceName ? a.slot - b.slot : a.serviceName < b.serviceName ? -1 : 1));
  const operates = usePermission("operate");
  const isAdmin = usePermission("admin");
  const usage = useUsage("usage", node.skein && node.state === "ready" ? [node.id] : []);
  const own = usage.get(node.id);
  const history = useUsageHistory([node.id]);
  const findings = inCauseOrder(
    [...useTopic("summary").rows.values()].filter(
      (row): row is Finding => "level" in row && (row.about === node.id || row.causedBy === `node/${node.id}`),
    ),
  );
  const slots = useQuietApi<StatefulSlotList>("/api/slots", node.state).value?.slots;
  const pinned = slots && slotsPinnedTo(node.id, slots);
  return (
    <>
      <div class="head">
        <h1>{node.name}</h1>
        <NodeState node={node} />
        {operates && <Buttons node={node} isAdmin={isAdmin} pinned={pinned} />}
      </div>
      <Findings findings={findings} linked={false} />
      <dl class="facts">
        <dt>ID</dt>
        <dd class="mono">{node.id}</dd>
        <dt>Role</dt>
        <dd>{node.role}</dd>
        <dt>Address</dt>
        <dd class="mono">{node.address}</dd>
        <dt>Engine</dt>
        <dd>
          {node.skein ? "Skein" : "Docker"} {node.engine}
        </dd>
        {own && (
          <>
            <dt>In use</dt>
            <dd>
              <InUse node={node} usage={own} />; containers {traffic(own)}
              <FreeDisk disk={own.disk} />
            </dd>
          </>
        )}
        <dt>Reserved</dt>
        <dd>
          {(node.cpus.reserved / 1e9).toFixed(1)} of {(node.cpus.total / 1e9).toFixed(0)} CPUs,{" "}
          {bytes(node.memory.reserved)} of {bytes(node.memory.total)}
        </dd>
        {Object.keys(node.labels).length > 0 && (
          <>
            <dt>Labels</dt>
            <dd>
              {Object.entries(node.labels)
                .map((pair) => pair.join("="))
                .join(", ")}
            </dd>
          </>
        )}
        <Devices node={node} />
        {pinned && pinned.length > 0 && (
          <>
            <dt>Pinned data</dt>
            <dd>
              {pinned.map(({ name, service, volumes }) => (
                <div key={name}>
                  <a class="text" href={serviceAt(service)}>
                    {name}
                  </a>
                  : <span class="mono">{volumes.map(({ source }) => source).join(", ")}</span>
                </div>
              ))}
            </dd>
          </>
        )}
        <dt>Storage</dt>
        <dd>
          <a class="text" href={`/volumes?node=${node.id}`}>
            Volumes, old copies
          </a>{" "}
          and{" "}
          <a class="text" href={`/images?node=${node.id}`}>
            images
          </a>{" "}
          of this node
        </dd>
      </dl>
      {node.state === "ready" && <NodeStatus node={node} />}
      {node.availability === "drain" && <DrainProgress node={node.id} />}
      {node.skein && (
        <div class="card wide-graphs">
          <UsageGraphs history={history} node={node.id} />
        </div>
      )}
      <h2>Tasks</h2>
      {tasks.length === 0 ? (
        <p class="none">No tasks are assigned to this node.</p>
      ) : (
        <Table
          heads={["Task", "State", "Usage", "Image", "Addresses"]}
          rows={tasks}
          row={(task) => <Line key={task.id} task={task} usage={usage.get(task.container)} />}
        />
      )}
      <Containers node={node} usage={usage} />
    </>
  );
}

function Devices({ node }: { readonly node: NodeRow }) {
  const { shared = [], reservable = [] } = useQuietApi<NodeDevices>(`/api/devices/${node.id}`, node.state).value ?? {};
  const facts = Object.entries({ "Shared devices": shared, "Generic resources": reservable });
  return (
    <>
      {facts
        .filter(([, names]) => names.length > 0)
        .map(([title, names]) => (
          <>
            <dt>{title}</dt>
            <dd class="mono">{names.join(", ")}</dd>
          </>
        ))}
    </>
  );
}

function Line({ task, usage }: { readonly task: TaskRow; readonly usage: UsageRow | undefined }) {
  return (
    <tr>
      <td class="name">
        <a href={serviceAt(task.serviceName)} data-row>
          {task.serviceName}
          {task.slot > 0 && `.${task.slot}`}
        </a>
      </td>
      <td>
        <State text={task.state} tone={taskTone(task)} at={task.since} />
        <TaskReason task={task} />
      </td>
      <td>
        <Load row={usage} />
      </td>
      <td class="mono">{task.image}</td>
      <td class="mono">{task.addresses.map(({ address }) => address).join(" ")}</td>
    </tr>
  );
}

/** Shows the status that only the node itself knows: its warnings and its network drift. */
function NodeStatus({ node }: { readonly node: NodeRow }) {
  const { value, error } = useApi<StatusView>(node.skein ? `/api/nodes/${node.id}/status` : "");
  if (!node.skein) {
    return <p class="soft">This node runs Docker Engine, which does not report its internal state.</p>;
  }
  if (error) return <p class="warn">{error}</p>;
  if (!value) return null;
  const { differences, repairs } = value.kernel;
  return (
    <>
      {value.warnings.map((text) => (
        <p key={text} class="warn">
          <WithCode text={text} />
        </p>
      ))}
      <p class="soft">
        {differences.length === 0
          ? "Its networks are in sync"
          : `${count(differences.length, "network namespace is", "network namespaces are")} out of sync`}
        {repairs.total > 0 && `; ${count(repairs.total, "difference was", "differences were")} repaired`}. Linux{" "}
        {value.host.kernel}, {value.host.containers.running} of {count(value.host.containers.total, "container")}{" "}
        running.
      </p>
    </>
  );
}

/** Lists the node's standalone containers, which the managers do not know about. */
function Containers({ node, usage }: { readonly node: NodeRow; readonly usage: ReadonlyMap<string, UsageRow> }) {
  const { rows } = useTopic(node.skein && node.state === "ready" ? `containers@${node.id}` : "");
  const own = [...rows.values()].filter(({ task }) => task === "");
  if (own.length === 0) return null;
  return (
    <>
      <h2>Standalone containers</h2>
      <ContainerTable containers={own} node={node} usage={usage} />
    </>
  );
}

function Buttons({
  node,
  isAdmin,
  pinned,
}: {
  readonly node: NodeRow;
  readonly isAdmin: boolean;
  readonly pinned: readonly StatefulSlotView[] | undefined;
}) {
  const [request, setRequest] = useState<RequestedChange>();
  const { availability, id, name, role } = node;
  const reference = shellWord(useNodeNames().reference(node));
  const base = { kind: "nodes", id, act: "edit" } as const;
  const available = (to: "active" | "drain" | "pause", title: string) =>
    setRequest({
      ...base,
      title: `${title} ${name}`,
      edits: [{ path: ["Availability"], from: availability, to }],
      command: `docker node update --availability ${to} ${reference}`,
      ...(to === "drain" && { drains: name }),
    });
  const setRole = (to: "manager" | "worker") =>
    setRequest({
      ...base,
      title: to === "manager" ? `Promote ${name} to manager` : `Demote ${name} to worker`,
      edits: [{ path: ["Role"], from: to === "manager" ? "worker" : "manager", to }],
      command: `docker node ${to === "manager" ? "promote" : "demote"} ${reference}`,
    });
  return (
    <span class="buttons push">
      {availability !== "active" && (
        <button type="button" onClick={() => available("active", "Activate")}>
          Activate …
        </button>
      )}
      {availability !== "drain" && (
        <button type="button" onClick={() => available("drain", "Drain")}>
          Drain …
        </button>
      )}
      {availability === "active" && (
        <button type="button" onClick={() => available("pause", "Pause")}>
          Pause …
        </button>
      )}
      {isAdmin && <Opener label="Labels …" dialog={(close) => <NodeLabels node={node} close={close} />} />}
      {isAdmin && (
        <button type="button" onClick={() => setRole(role === "worker" ? "manager" : "worker")}>
          {role === "worker" ? "Promote …" : "Demote …"}
        </button>
      )}
      {isAdmin && node.state !== "ready" && role === "worker" && (
        <button
          type="button"
          onClick={() =>
            setRequest({
              kind: "nodes",
              id,
              act: "remove",
              title: `Remove ${name} from the swarm`,
              command: `docker node rm ${reference}`,
              loses: [...pinnedDataWarnings(pinned, reference), "The node must join again to return to the swarm."],
              done: () => navigate("/nodes"),
            })
          }
        >
          Remove …
        </button>
      )}
      {request && <Change wish={request} close={() => setRequest(undefined)} />}
    </span>
  );
}
