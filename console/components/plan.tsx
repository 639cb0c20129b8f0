/** The managers' plan for a change, task by task. */
import { useState } from "preact/hooks";
import type { PlanView } from "../../src/diagnostics/inspect/types.ts";
import { count } from "../format.ts";
import { planSentence } from "../plan.ts";

const MAX_COLLAPSED_STEPS = 20;

export function Plan({ plan }: { readonly plan: PlanView }) {
  const [all, setAll] = useState(false);
  const steps = all ? plan.steps : plan.steps.slice(0, MAX_COLLAPSED_STEPS);
  const { managers } = plan;
  return (
    <>
      <p class={plan.down ? "verdict bad" : "verdict"} role="status">
        {planSentence(plan)}
      </p>
      <PinNotes plan={plan} />
      <Warnings warnings={plan.warnings} shown={plan.leftData} />
      {(plan.counts.moves ?? 0) - (plan.down?.moves ?? 0) > 1 && (
        <p class="soft">The nodes are a forecast: each task is scheduled when its turn comes.</p>
      )}
      {plan.fetchesFirst && (
        <p class="soft">Each task keeps running until the node of its replacement has the new image.</p>
      )}
      {managers && (
        <p class={managers.after.mayFail === 0 && managers.after.total > 1 ? "warn" : ""}>
          {count(managers.after.total, "manager")} instead of {managers.before.total}:{" "}
          {managers.after.mayFail === 0 ? "none may fail" : `${managers.after.mayFail} may fail`}, previously{" "}
          {managers.before.mayFail === 0 ? "none" : managers.before.mayFail}.
        </p>
      )}
      {steps.length > 0 && (
        <ul class="steps">
          {steps.map((step) => (
            <li key={`${step.service}${step.slot}${step.from}${step.what}`}>
              <b>{step.slot > 0 ? `${step.service}.${step.slot}` : step.service}</b>{" "}
              {step.staysDown ? "stops and stays down" : step.what}{" "}
              {step.why ? (
                <span class="why bad">{step.staysDown ? step.why : `unschedulable: ${step.why}`}</span>
              ) : (
                <span class="soft">{whereOf(step)}</span>
              )}
              {step.warning && <span class="why warn">{step.warning}</span>}
            </li>
          ))}
        </ul>
      )}
      {!all && plan.steps.length > MAX_COLLAPSED_STEPS && (
        <button type="button" class="plain" onClick={() => setAll(true)}>
          {plan.steps.length - MAX_COLLAPSED_STEPS} more
        </button>
      )}
    </>
  );
}

function whereOf({ from, to }: PlanView["steps"][number]): string {
  if (from === "") return to && `on ${to}`;
  if (to === "" || to === from) return `on ${from}`;
  return `from ${from} to ${to}`;
}

/** What a change means for a service's pin. */
export function PinNotes({ plan: { leftData = [], waiting = [], unpins } }: { readonly plan: PlanView }) {
  return (
    <>
      {waiting.slice(0, MAX_COLLAPSED_STEPS).map(({ task, reason }) => (
        <p key={task} class="warn">
          <b>{task}</b> keeps its present version: {reason}. It is updated when you move it afterwards, on its service's
          page or with <code>skein service move {task}</code>.
        </p>
      ))}
      {leftData.map((text) => (
        <p key={text} class="warn">
          Warning: {text}.
        </p>
      ))}
      {unpins && (
        <p class="warn">
          The service loses its pin, and can then start on another node without its data. To keep the pin, first run{" "}
          <code>skein service pin</code>.
        </p>
      )}
    </>
  );
}

interface WarningsProps {
  readonly warnings: readonly string[] | undefined;
  /** Those that the preview has in another place. */
  readonly shown: readonly string[] | undefined;
}

export function Warnings({ warnings, shown }: WarningsProps) {
  return (
    <>
      {[...new Set(warnings).difference(new Set(shown))].map((warning) => (
        <p key={warning} class="warn">
          Warning: {warning}
        </p>
      ))}
    </>
  );
}
