/** A job's schedule and runs, and the button that starts or stops one. */
import { useState } from "preact/hooks";
import type { JobRunView, JobView, ServiceRow } from "../../src/diagnostics/rows/types.ts";
import { apiRequest } from "../api.ts";
import { duration, reasonIn } from "../format.ts";
import { Command, Dialog, Failure, runTone } from "./common.tsx";

const timeText = (at: number) => new Date(at).toLocaleString(undefined, { timeZoneName: "short" });

function Run({ label, run }: { readonly label: string; readonly run: JobRunView }) {
  const { state, startedAt, endedAt } = run;
  return (
    <>
      <dt>{label}</dt>
      <dd>
        <span class={runTone(run)}>{state}</span>
        {endedAt !== undefined && ` after ${duration(1000 * Math.max(0, Math.round((endedAt - startedAt) / 1000)))}`}
        <span class="soft">, started {timeText(startedAt)}</span>
      </dd>
    </>
  );
}

/** Entries of the service's list of facts. */
export function JobFacts({ job }: { readonly job: JobView }) {
  const { schedule, suspended, active, last, nextRunAt } = job;
  return (
    <>
      <dt>Schedule</dt>
      <dd>
        {schedule ? <span class="mono">{schedule}</span> : "none; every update runs it"}
        {suspended && ", suspended by zero replicas"}
      </dd>
      {active && <Run label="Current run" run={active} />}
      {last && <Run label="Last run" run={last} />}
      {nextRunAt !== undefined && (
        <>
          <dt>Next run</dt>
          <dd>{timeText(nextRunAt)}</dd>
        </>
      )}
    </>
  );
}

const texts = {
  run: { verb: "Run", effect: "A run starts now, with the job's current spec." },
  stop: { verb: "Stop", effect: "The run's tasks are stopped and not retried. A schedule continues." },
};

export function JobButton({ service: { id, name, job } }: { readonly service: ServiceRow }) {
  // The dialog keeps its action if a run starts or ends meanwhile.
  const [action, setAction] = useState<keyof typeof texts>();
  const [error, setError] = useState("");
  const [busy, setBusy] = useState(false);
  const offered = job?.active ? "stop" : "run";
  const close = () => {
    setAction(undefined);
    setError("");
  };
  const apply = async () => {
    setBusy(true);
    await apiRequest(`/api/services/${id}/${action}`, {}).then(close, (reason) => setError(reasonIn(reason)));
    setBusy(false);
  };
  return (
    <>
      <button type="button" onClick={() => setAction(offered)}>
        {texts[offered].verb} …
      </button>
      {action && (
        <Dialog label={`${texts[action].verb} ${name}`} className="change" close={close}>
          <h2>
            {texts[action].verb} {name}
          </h2>
          <p>{texts[action].effect}</p>
          {action === "run" && job?.replacesVolumes && (
            <p class="warn">If it succeeds, it replaces the content of its volumes.</p>
          )}
          <Failure text={error} />
          <div class="buttons end">
            <button type="button" onClick={close}>
              Cancel
            </button>
            <button type="button" class="main" disabled={busy} onClick={() => void apply()}>
              {texts[action].verb}
            </button>
          </div>
          <Command text={`skein job ${action} ${name}`} />
        </Dialog>
      )}
    </>
  );
}
