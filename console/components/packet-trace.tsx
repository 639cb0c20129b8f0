/** Runs `skein trace` between two tasks, and shows the engine's verdict on the probe and its reply. */
import { useLayoutEffect, useState } from "preact/hooks";
import type { Trace } from "../../src/diagnostics/trace/types.ts";
import type { ServiceRow, TaskRow } from "../../src/diagnostics/rows/types.ts";
import { apiRequest } from "../api.ts";
import { useTasks } from "../node-states.ts";
import { reasonIn } from "../format.ts";
import { Failure } from "./common.tsx";
import { WithCode } from "./with-code.tsx";

const outcomes = { ok: "No faults found.", broken: "The path is broken.", unknown: "The path could not be verified." };

const nameOf = (task: TaskRow) => `${task.serviceName}${task.slot > 0 ? `.${task.slot}` : ""} on ${task.nodeName}`;

export function PacketTrace({ services, first }: { readonly services: readonly ServiceRow[]; readonly first: string }) {
  const [from, setFrom] = useState<TaskRow>();
  const [to, setTo] = useState<TaskRow>();
  const [port, setPort] = useState("");
  const [found, setFound] = useState<{ readonly trace: Trace; readonly from: TaskRow; readonly to: TaskRow }>();
  const [error, setError] = useState("");
  const [busy, setBusy] = useState(false);
  if (services.length === 0) return null;
  const runTrace = async () => {
    if (!from || !to) return;
    setBusy(true);
    setError("");
    try {
      const query = new URLSearchParams({ from: from.id, to: to.id, port: port.trim() });
      setFound({ trace: await apiRequest<Trace>(`/api/trace?${query}`), from, to });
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
        <span class="field">
          <label for="way-port">Port</label>
          <input
            id="way-port"
            size={14}
            placeholder="5432 or 53/udp"
            value={port}
            onInput={(event) => setPort(event.currentTarget.value)}
          />
        </span>
        <button type="submit" class="main" disabled={!from || !to || busy}>
          Trace
        </button>
      </form>
      <Failure text={error} />
      {found && (
        <Steps title={`From ${nameOf(found.from)} to ${nameOf(found.to)}, and the reply`} trace={found.trace} />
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
  const tasks = useTasks(service ? `tasks:${service.id}` : "")
    .filter(({ state }) => state === "running")
    .sort((a, b) => a.slot - b.slot);
  const chosen = tasks.length === 1 ? tasks[0] : tasks.find((task) => task.id === id);
  useLayoutEffect(() => choose(chosen), [chosen]);
  return (
    <span class="choice">
      <span class="field">
        <label for={`way-${label}`}>{label}</label>
        <select
          id={`way-${label}`}
          value={service?.name ?? ""}
          onChange={(event) => setPicked(event.currentTarget.value)}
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
        value={chosen?.id ?? ""}
        disabled={!service}
        onChange={(event) => setId(event.currentTarget.value)}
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

function Steps({ title, trace }: { readonly title: string; readonly trace: Trace }) {
  const steps = [...trace.steps, ...(trace.ways[0]?.steps ?? [])];
  return (
    <section role="status">
      <h3>{title}</h3>
      <p class={trace.verdict.status === "broken" ? "bad" : "soft"}>
        <b>{outcomes[trace.verdict.status]}</b> <WithCode text={trace.verdict.sentence} />
      </p>
      <ol class="hops">
        {steps.map((step, index) => (
          <li key={index} class={step.ok ? "" : "is-bad"}>
            <b>{step.where}</b> <WithCode text={step.what} />
            {!step.ok && <span class="unseen"> (broken)</span>}
          </li>
        ))}
      </ol>
      {trace.notes.map((note) => (
        <p key={note} class="soft">
          Note: <WithCode text={note} />
        </p>
      ))}
    </section>
  );
}
