/** The page of one service: a row per slot and per replacement, with the slot's task history collapsed. */

import type { ServiceView } from "../../src/diagnostics/inspect/types.ts";
import type { ServiceRow, TaskRow } from "../../src/diagnostics/rows/types.ts";
import type { UsageRow } from "../../src/diagnostics/watch/types.ts";
import { useApi } from "../api.ts";
import { usePermission, usePortHost } from "../capabilities.ts";
import { Ago, Filter, Port, Reason, ReplicaBar, State, serviceTrouble, Table } from "../components/common.tsx";
import { Configuration } from "../components/configuration.tsx";
import { Domains, hasDomains } from "../components/domains.tsx";
import { FlowGraph } from "../components/flow-graph.tsx";
import { JobFacts } from "../components/job.tsx";
import { Load, useUsage } from "../components/load.tsx";
import { Missing } from "../components/missing.tsx";
import { PolicyCheck } from "../components/policy-check.tsx";
import { ServiceButtons } from "../components/service-buttons.tsx";
import { ServiceData } from "../components/service-data.tsx";
import { StatsCharts } from "../components/service-stats.tsx";
import { openTerminal } from "../components/terminals.tsx";
import { matches, parseFilter } from "../filter.ts";
import { count } from "../format.ts";
import { useTasks } from "../node-states.ts";
import { networkAt, nodeAt, stackAt, useLocation } from "../router.ts";
import { hasFailed, type SlotRow, slotRows } from "../slots.ts";
import { useTopic } from "../subscriptions.ts";

/** Reports whether a task is running, has completed or was shut down on request. */
const isNormal = ({ state }: TaskRow) => ["running", "complete", "shutdown"].includes(state);

/** A task that waits is a warning; only one that has failed is an error. */
export function taskTone(task: TaskRow): string {
  if (task.state === "running") return "good";
  return isNormal(task) ? "" : hasFailed(task) ? "bad" : "warn";
}

const stateNote = ({ task, isReplacement }: SlotRow) =>
  (!task.current && task.state === "running" ? ", previous version" : "") + (isReplacement ? ", replacement" : "");

/** Why a task failed, or what it is waiting for. */
function reasonOf(task: TaskRow): string {
  // A message of one word, such as "prepared", only repeats the state.
  const message = !isNormal(task) && task.message.includes(" ") ? task.message : "";
  const isHeld = task.state === "ready" && task.desired === "ready";
  return task.error || message || (isHeld ? "waits for the restart delay, or for its predecessor to stop" : "");
}

export function TaskReason({ task }: { readonly task: TaskRow }) {
  const text = reasonOf(task);
  if (text === "") return null;
  return (
    <span class={`why ${taskTone(task) === "bad" ? "bad" : "warn"}`}>
      <Reason text={text} />
    </span>
  );
}

export function ServicePage({ name }: { readonly name: string }) {
  const { rows, ready } = useTopic("services");
  const service = [...rows.values()].find((one) => one.name === name || one.id === name);
  if (!service) return <Missing kind="Service" name={name} isKnown={ready} />;
  return <Known service={service} />;
}

function Known({ service }: { readonly service: ServiceRow }) {
  const tasks = useTasks(`tasks:${service.id}`);
  const query = useLocation().query.get("q") ?? "";
  const reach = usePortHost();
  const isAdmin = usePermission("admin");
  const nodes = useTopic("nodes").rows;
  const terms = parseFilter(query, ["node", "state", "slot", "error", "container", "address", "id"]);
  const slots = slotRows(tasks, service.mode);
  const shown = slots.filter((slot) => {
    const { task, key } = slot;
    return matches(
      {
        node: task.nodeName,
        state: task.state + stateNote(slot),
        slot: key,
        error: reasonOf(task),
        container: task.container,
        address: task.addresses.map(({ address }) => address).join(" "),
      },
      terms,
      { id: task.id },
    );
  });
  const running = shown.filter(({ task }) => task.state === "running" && nodes.get(task.node)?.skein);
  const usage = useUsage(
    "usage",
    running.map(({ task }) => task.node),
  );
  return (
    <>
      <div class="head">
        <h1>{service.name}</h1>
        <ReplicaBar service={service} />
        <span class="ports">
          {service.ports.map((port) => (
            <Port key={`${port.protocol}${port.published}`} port={port} host={reach} />
          ))}
        </span>
        <ServiceButtons service={service} />
      </div>
      {serviceTrouble(service) && (
        <p class={service.failures > 0 ? "bad" : "warn"}>
          <Reason text={serviceTrouble(service)} />
        </p>
      )}
      <dl class="facts">
        {service.job && <JobFacts job={service.job} />}
        <dt>Image</dt>
        <dd class="mono">{service.image}</dd>
        {service.verdict.serving.some(({ latest }) => !latest) && (
          <>
            <dt>Serving</dt>
            <dd>
              {service.verdict.serving
                .map(({ tasks, image, latest }) => `${tasks} × ${image} (${latest ? "latest" : "earlier"} version)`)
                .join(", ")}
            </dd>
          </>
        )}
        {service.stack && (
          <>
            <dt>Stack</dt>
            <dd>
              <a href={stackAt(service.stack)}>{service.stack}</a>
            </dd>
          </>
        )}
        <dt>Networks</dt>
        <dd>
          {service.networks.length === 0
            ? "none"
            : service.networks.map(({ id, name, vip }) => (
                <span key={id} class="address">
                  <a class="text" href={networkAt(name)}>
                    {name}
                  </a>{" "}
                  <span class="mono soft">{vip}</span>
                </span>
              ))}
        </dd>
        {service.failures > 0 && (
          <>
            <dt>Failures</dt>
            <dd>{service.failures} in the last hour</dd>
          </>
        )}
        {service.update.state && (
          <>
            <dt>Last update</dt>
            <dd class={service.update.state.endsWith("paused") ? "bad" : ""}>
              {service.update.message || service.update.state}
            </dd>
          </>
        )}
      </dl>
      {hasDomains(service) && <Domains serviceId={service.id} />}
      <div class="head">
        <h2>Tasks</h2>
        <span class="push">
          <Filter value={query} example="node:worker-1 state:failed" />
        </span>
      </div>
      <Table
        heads={[
          service.mode.startsWith("global") ? "Node" : "Slot",
          "State",
          "Node",
          "Usage",
          "Container",
          "Addresses",
          "History",
        ]}
        rows={shown}
        row={(slot) => (
          <SlotLine
            key={slot.isReplacement ? slot.task.id : slot.key}
            slot={slot}
            change={isAdmin}
            usage={usage.get(slot.task.container)}
          />
        )}
      />
      <StatsCharts key={service.id} stack={service.stack} service={service.name} />
      <ServiceData service={service} />
      <Configuration id={service.id} />
      <Balance service={service} />
      <FlowGraph service={service.name} />
      <PolicyCheck to={service.name} />
    </>
  );
}

function SlotLine({
  slot,
  change,
  usage,
}: {
  readonly slot: SlotRow;
  readonly change: boolean;
  readonly usage: UsageRow | undefined;
}) {
  const { key, task, past } = slot;
  const failures = past.filter(hasFailed);
  const last = failures[0];
  return (
    <tr>
      <td class="tight">{key === task.node ? task.nodeName : key}</td>
      <td>
        <State text={task.state} tone={taskTone(task)} at={task.since} />
        <span class="soft">{stateNote(slot)}</span>
        <TaskReason task={task} />
      </td>
      <td class="tight">{task.node && <a href={nodeAt(task.node)}>{task.nodeName}</a>}</td>
      <td>
        <Load row={usage} />
      </td>
      <td class="mono" title={task.container}>
        {task.container.slice(0, 12)}
        {change && task.state === "running" && (
          <button
            type="button"
            class="plain after"
            onClick={() =>
              openTerminal({
                title: `${task.serviceName}.${task.slot || task.nodeName}`,
                node: task.node,
                container: task.container,
              })
            }
          >
            Terminal<span class="unseen"> in task {task.slot || task.nodeName}</span>
          </button>
        )}
      </td>
      <td class="mono">
        {task.addresses.map(({ network, address }) => (
          <span key={network} title={network} class={network === "ingress" ? "address soft" : "address"}>
            {address}
          </span>
        ))}
      </td>
      <td>
        {past.length > 0 && (
          <details>
            <summary>{last ? count(failures.length, "recent failure") : `${past.length} earlier`}</summary>
            {past.map((one) => (
              <span key={one.id} class="why">
                <Ago at={one.since} /> {one.state} on {one.nodeName || "no node"}
                {one.exitCode !== 0 && ` (exit ${one.exitCode})`}
                {one.error && ": "}
                <Reason text={one.error} />
              </span>
            ))}
          </details>
        )}
      </td>
    </tr>
  );
}

/** Shows the load balancer backends on the connected node, and the tasks that receive no connections. */
function Balance({ service }: { readonly service: ServiceRow }) {
  const when = `${service.running}/${service.version}/${service.updatedAt}`;
  const { value, error } = useApi<ServiceView>(`/api/services/${service.id}/backends`, when);
  const backends =
    value?.networks.flatMap(({ network, backends }) => backends.map((one) => ({ ...one, network }))) ?? [];
  const unannounced = value?.tasks?.filter(({ announced }) => !announced) ?? [];
  if (backends.length === 0 && !error) return null;
  return (
    <details>
      <summary>
        <h2 class="inline">Backends</h2> of this node's load balancer
      </summary>
      {error && <p class="bad">{error}</p>}
      <table>
        <thead>
          <tr>
            <th>Task</th>
            <th>Network</th>
            <th>Address</th>
            <th>Host</th>
            <th>Share</th>
          </tr>
        </thead>
        <tbody>
          {backends.map((one) => (
            <tr key={one.endpointId}>
              <td class="mono">{one.task.split(".").slice(0, 2).join(".")}</td>
              <td>{one.network}</td>
              <td class="mono">{one.address}</td>
              <td>{one.hostname || one.host}</td>
              <td>{one.state === "serving" ? `${Math.round(one.share * 100)} %` : one.state}</td>
            </tr>
          ))}
          {unannounced.map((one) => (
            <tr key={one.id}>
              <td class="mono">{one.name.split(".").slice(0, 2).join(".")}</td>
              <td colSpan={4} class="warn">
                receives no connections: {one.message || one.state}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </details>
  );
}
