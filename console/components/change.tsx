/** The confirmation dialog for a change. It shows the engine's dry-run plan before the user applies it. */
import { useEffect, useLayoutEffect, useReducer, useRef, useState } from "preact/hooks";
import type { ApplyOutcome, CheckedPlan } from "../../src/console-server/types.ts";
import type { PlanView } from "../../src/diagnostics/inspect/types.ts";
import { apiRequest } from "../api.ts";
import type { FieldChange } from "../edits.ts";
import { showWarnings } from "../notices.tsx";
import { isHarmful, PLAN_CHANGED } from "../plan.ts";
import { reasonIn } from "../format.ts";
import { Command, Dialog, Failure } from "./common.tsx";
import { Differences, Edits, useSpecs } from "./differences.tsx";
import { DrainData } from "./drain-data.tsx";
import { Plan } from "./plan.tsx";

export interface RequestedChange {
  readonly kind: "services" | "nodes";
  readonly id: string;
  readonly title: string;
  readonly act: "edit" | "force" | "rollback" | "remove";
  readonly edits?: readonly FieldChange[];
  /** The equivalent CLI command; "" if there is no single command. */
  readonly command: string;
  /** Descriptions of what a removal destroys. */
  readonly loses?: readonly string[];
  /** Text that the user must type to confirm a removal. */
  readonly confirm?: string;
  /** Returns to the form from which the edits come. */
  readonly back?: (wasRefused: boolean) => void;
  /** The name of the node that this change drains. */
  readonly drains?: string;
  /** Called after the change was applied. */
  readonly done?: () => void;
}

export { Edits };

/** Shows the spec that a rollback restores, and reports when another update has replaced it. */
function RollbackTarget({ id, onOutdated }: { readonly id: string; readonly onOutdated: () => void }) {
  const { current, previous, error } = useSpecs(id);
  const target = JSON.stringify(previous);
  const first = useRef(target);
  first.current ??= target;
  useLayoutEffect(() => {
    if (target !== first.current) onOutdated();
  }, [target]);
  return previous === undefined ? (
    <Failure text={error} />
  ) : (
    <Differences before={current} after={previous} heads={["Now", "Returns to"]} />
  );
}

export function Change({ wish, close }: { readonly wish: RequestedChange; readonly close: () => void }) {
  const { act, back, command, confirm, done, drains, edits = [], id, kind, loses = [], title } = wish;
  const [plan, setPlan] = useState<CheckedPlan<PlanView>>();
  const [error, setError] = useState("");
  const [busy, setBusy] = useState(false);
  const [isOutdated, setOutdated] = useState(false);
  const [isReplanned, setReplanned] = useState(false);
  const [typed, setTyped] = useState("");
  const path = `/api/${kind}/${encodeURIComponent(id)}`;
  const [plans, replan] = useReducer<number, void>((n) => n + 1, 0);
  const isRisky = plan !== undefined && isHarmful(plan);
  const isRemoval = act === "remove";
  useEffect(() => {
    if (isRemoval) return;
    let current = true;
    apiRequest<CheckedPlan<PlanView>>(`${path}/plan`, { act, edits }).then(
      (value) => current && setPlan(value),
      (reason: Error) => current && setError(reason.message),
    );
    return () => {
      current = false;
    };
  }, [plans]);
  const button = useRef<HTMLButtonElement>(null);
  // Focus the button once the plan is shown, so that Enter applies it. Not for a removal or a harmful plan.
  useLayoutEffect(() => {
    if (plan && plans === 0 && !isRisky && !isReplanned) button.current?.focus({ preventScroll: true });
  }, [plan]);
  const apply = async () => {
    setBusy(true);
    setError("");
    try {
      const outcome = await apiRequest<ApplyOutcome<CheckedPlan<PlanView>> | null>(
        `${path}/${isRemoval ? "remove" : "apply"}`,
        isRemoval ? {} : { act, edits, effects: plan?.effects },
      );
      if (outcome?.preview) {
        setPlan(outcome.preview);
        setReplanned(true);
        throw new Error(PLAN_CHANGED);
      }
      showWarnings(title, outcome?.warnings, plan?.warnings);
      close();
      done?.();
    } catch (reason) {
      setError(reasonIn(reason));
    }
    setBusy(false);
  };
  const isReady = isRemoval ? !confirm || typed === confirm : plan !== undefined && !isOutdated;
  return (
    <Dialog label={title} className="change" hasEdits={back !== undefined} close={close}>
      <h2>{title}</h2>
      <Edits edits={edits} />
      {act === "rollback" && <RollbackTarget id={id} onOutdated={() => setOutdated(true)} />}
      {isOutdated && !busy && (
        <p class="bad">The service has changed since the preview. Close this dialog, and open it again.</p>
      )}
      {plan ? <Plan plan={plan} /> : !isRemoval && !error && <p class="soft">Planning the change …</p>}
      {drains && <DrainData node={{ id, name: drains }} effects={plan?.effects} replan={replan} />}
      <form
        onSubmit={(event) => {
          event.preventDefault();
          if (isReady && !busy) void apply();
        }}
      >
        {loses.map((text) => (
          <p key={text}>{text}</p>
        ))}
        {confirm && (
          <label class="field">
            <span>
              Type <b>{confirm}</b> to remove it
            </span>
            <input value={typed} onInput={(event) => setTyped(event.currentTarget.value)} />
          </label>
        )}
        <Failure text={error} />
        <div class="buttons end">
          {back && (
            <button type="button" class="plain before" onClick={() => back(error !== "")}>
              Back to the form
            </button>
          )}
          <button type="button" onClick={close}>
            Cancel
          </button>
          <button
            ref={button}
            type="submit"
            class={isRemoval || isRisky ? "danger" : "main"}
            disabled={!isReady || busy}
          >
            {isRemoval ? "Remove" : isRisky ? "Apply anyway" : "Apply"}
          </button>
        </div>
        {command && <Command text={command} />}
      </form>
    </Dialog>
  );
}

/** The control that changes a service's replica count. */
export function Scale({
  name,
  id,
  wanted,
  change,
}: {
  readonly name: string;
  readonly id: string;
  readonly wanted: number;
  readonly change: (wish: RequestedChange) => void;
}) {
  const [draft, setDraft] = useState<string>();
  const text = draft ?? String(wanted);
  const value = /^\s*\d+\s*$/.test(text) ? Number(text) : wanted;
  const set = (next: number) => setDraft(String(Math.max(0, next)));
  useEffect(() => setDraft(undefined), [wanted]);
  return (
    <form
      class="scale"
      onSubmit={(event) => {
        event.preventDefault();
        if (value === wanted) return;
        change({
          kind: "services",
          id,
          act: "edit",
          title: `Scale ${name} to ${value}`,
          edits: [{ path: ["Mode", "Replicated", "Replicas"], from: wanted, to: value }],
          command: `docker service scale ${name}=${value}`,
        });
      }}
    >
      <button type="button" aria-label={`One fewer replica of ${name}`} onClick={() => set(value - 1)}>
        −
      </button>
      <input
        inputMode="numeric"
        aria-label={`Replicas of ${name}`}
        value={text}
        required
        pattern=" *[0-9]{1,6} *"
        title="A whole number"
        onInput={(event) => setDraft(event.currentTarget.value)}
      />
      <button type="button" aria-label={`One more replica of ${name}`} onClick={() => set(value + 1)}>
        +
      </button>
      {text !== String(wanted) && (
        <button type="submit" class="main">
          Scale
        </button>
      )}
    </form>
  );
}
