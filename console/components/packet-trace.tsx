/** Traces a packet between two tasks in both directions. Each direction is traced on its source node. */
import { useState } from "preact/hooks";
import type { Views } from "../../src/engine/inspect/types.ts";
import type { ServiceRow, TaskRow } from "../../src/engine/watch/types.ts";
import { apiRequest } from "../api.ts";
import { useTopic } from "../subscriptions.ts";
import { reasonIn } from "../format.ts";
import { Failure } from "./common.tsx";

type Trace = Awaited<ReturnType<Views["trace"]>>;

interface Direction {
  readonly trace?: Trace;
  readonly error?: string;
}

interface Both {
  readonly there: Direction;
  readonly back: Direction;
}

/** Strips the task ID from container names. */
const short = (text: string) => text.replace(/\.[a-z0-9]{25}\b/g, "");

const nameOf = (task: TaskRow) => `${task.serviceName}${task.slot > 0 ? `.${task.slot}` : ""} on ${task.nodeName}`;

export function PacketTrace({ services, first }: { readonly services: readonly ServiceRow[]; readonly first: string }) {
  const [from, setFrom] = useState<TaskRow>();
  const [to, setTo] = useState<TaskRow>();
  const [found, setFound] = useState<Both>();
  const [error, setError] = useState("");
  const [busy, setBusy] = useState(false);
  if (services.length === 0) return null;
  const runTrace = async () => {
    if (!from || !to) return;
    setBusy(true);
    setError("");
    try {
      setFound(await apiRequest<Both>(`/api/way?${new URLSearchParams({ from: from.id, to: to.id })}`));
    } catch (reason) {
      setFound(undefined);
      setError(reasonIn(reason));
    }
    setBusy(false);
  };
  return (
    <section>
      <h2>Packet path between two tasks</h2>
      <form
        class="way"
        onSubmit={(event) => {
          event.preventDefault();
          void runTrace();
        }}
      >
        <Choice label="From" services={services} first={first} choose={setFrom} />
        <Choice label="To" services={services} first="" choose={setTo} />
        <button type="submit" class="main" disabled={!from || !to || busy}>
          Trace both directions
        </button>
      </form>
      <Failure text={error} />
      {found && from && to && (
        <div class="columns" role="status">
          <Steps title={`Forward: from ${nameOf(from)}`} direction={found.there} />
          <Steps title={`Return: from ${nameOf(to)}`} direction={found.back} />
        </div>
      )}
    </section>
  );
}

/** Selects a service and then one of its tasks, since a flat list could have 30,000 entries. */
function Choice({
  label,
  services,
  first,
  choose,
}: {
  readonly label: string;
  readonly services: readonly ServiceRow[];
  readonly first: string;
  readonly choose: (task: TaskRow | undefined) => void;
}) {
  const [picked, setPicked] = useState("");
  const [id, setId] = useState("");
  const service = services.find(({ name }) => name === (picked || first));
  const { rows } = useTopic(service ? `tasks:${service.id}` : "");
  const tasks = [...rows.values()].filter(({ state }) => state === "running").sort((a, b) => a.slot - b.slot);
  const pick = (next: string) => {
    setId(next);
    choose(rows.get(next));
  };
  return (
    <span class="choice">
      <span class="field">
        <label for={`way-${label}`}>{label}</label>
        <select
          id={`way-${label}`}
          value={service?.name ?? ""}
          onChange={(event) => {
            setPicked(event.currentTarget.value);
            pick("");
          }}
        >
          <option value="">a service …</option>
          {services.map(({ name }) => (
            <option key={name} value={name}>
              {name}
            </option>
          ))}
        </select>
      </span>
      <select
        aria-label={`${label}: task`}
        value={id}
        disabled={!service}
        onChange={(event) => pick(event.currentTarget.value)}
      >
        <option value="">{service && tasks.length === 0 ? "no running tasks" : "a task …"}</option>
        {tasks.slice(0, 500).map((task) => (
          <option key={task.id} value={task.id}>
            {nameOf(task)}
          </option>
        ))}
      </select>
    </span>
  );
}

function Steps({ title, direction: { error, trace } }: { readonly title: string; readonly direction: Direction }) {
  const steps = trace ? [...trace.steps, ...(trace.ways[0]?.steps ?? [])] : [];
  const isReachable = trace !== undefined && trace.ways.length > 0 && trace.ways.every(({ reaches }) => reaches);
  return (
    <section>
      <h3>{title}</h3>
      {error && <p class="bad">{error}</p>}
      {trace && (
        <p class={isReachable ? "soft" : "bad"}>
          {isReachable ? "No faults found." : "The destination is unreachable:"}
        </p>
      )}
      <ol class="hops">
        {steps.map((step, index) => (
          <li key={index} class={step.ok ? "" : "is-bad"}>
            <b>{short(step.where)}</b> {short(step.what)}
            {!step.ok && <span class="unseen"> (broken)</span>}
          </li>
        ))}
      </ol>
    </section>
  );
}
