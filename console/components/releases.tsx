/** A stack's history, and the dialog that rolls it back. */
import { useEffect, useState } from "preact/hooks";
import { shellWord } from "../../src/base/quoting.ts";
import {
  holderText,
  type ReleaseList,
  type ReleaseSummary,
  type RollbackPlan,
  releaseResultText,
} from "../../src/base/stacks/types.ts";
import type { PlanView } from "../../src/diagnostics/inspect/types.ts";
import type { ServiceRow } from "../../src/diagnostics/rows/types.ts";
import { apiRequest, ONCE, useApi, useQuietApi } from "../api.ts";
import { usePermission } from "../capabilities.ts";
import { list, reasonIn } from "../format.ts";
import { type Candidate, choiceOf, type Decision, decisionOf, withCandidates } from "../rollback-choice.ts";
import { useStackChange } from "../stack-changes.ts";
import { Action } from "./action.tsx";
import { Ago, Failure, Table } from "./common.tsx";
import { isRiskyChange, ServiceChange } from "./deploy.tsx";

const REFRESH_MS = 3_000;
const tones: Record<ReleaseSummary["result"], string> = {
  ready: "ok",
  deploying: "warn",
  failed: "bad",
  interrupted: "bad",
};

export function Releases({ stack, services }: { readonly stack: string; readonly services: readonly ServiceRow[] }) {
  const { value, error, refresh } = useApi<ReleaseList>(
    `/api/stacks/${encodeURIComponent(stack)}/releases`,
    0,
    REFRESH_MS,
  );
  const mayRollBack = usePermission("admin");
  const { value: targets = [] } = useQuietApi<readonly number[]>(
    mayRollBack && value?.releases.length ? `/api/stacks/${encodeURIComponent(stack)}/rollback-targets` : "",
    [value?.releases, services.map(({ version }) => version)],
    ONCE,
  );
  const [target, setTarget] = useState<number>();
  const close = () => {
    setTarget(undefined);
    refresh();
  };
  return (
    <>
      <h2>Releases</h2>
      <Failure text={error} />
      {value?.holder && <p role="status">{holderText(value.holder, stack)}.</p>}
      {value?.releases.length === 0 && <p class="none">None yet. Only skein deploy and the console record releases.</p>}
      {value && value.releases.length > 0 && (
        <Table
          heads={["Release", "Time", "User", "Commit", "Changed", "Result"]}
          last="Actions"
          rows={value.releases}
          row={(release) => (
            <tr key={release.number}>
              <td>
                <span class="narrow">Release </span>
                {release.number}
              </td>
              <td>
                <Ago at={release.at} />
              </td>
              <td>{release.user}</td>
              <td class="mono">{release.commit}</td>
              <td>
                {release.changed.length > 0 && <span class="narrow soft">changed </span>}
                {release.changed.join(", ")}
              </td>
              <td>
                <span class={`status is-${tones[release.result]}`}>{releaseResultText(release)}</span>
              </td>
              <td>
                {targets.includes(release.number) && (
                  <button type="button" onClick={() => setTarget(release.number)}>
                    Roll back to {release.number} …
                  </button>
                )}
              </td>
            </tr>
          )}
        />
      )}
      {target !== undefined && (
        <Rollback stack={stack} release={target} names={services.map(({ name }) => name)} close={close} />
      )}
    </>
  );
}

interface RollbackProps {
  readonly stack: string;
  readonly release: number;
  /** The names of the stack's services. */
  readonly names: readonly string[];
  readonly close: () => void;
}

type Plan = RollbackPlan<PlanView>;

function Rollback({ stack, release, names, close }: RollbackProps) {
  const [decisions, setDecisions] = useState<ReadonlyMap<string, Decision>>(new Map());
  const [candidates, setCandidates] = useState<ReadonlyMap<string, Candidate>>(new Map());
  const [planned, setPlanned] = useState<{ readonly key: string; readonly plan?: Plan; readonly error?: string }>();
  const choice = choiceOf(release, candidates, decisions);
  const key = JSON.stringify(choice);
  const { plan, error } = planned?.key === key ? planned : {};
  const show = (found: Plan) => {
    setPlanned({ key, plan: found });
    setCandidates((known) => withCandidates(known, found));
  };
  const { apply, waiting } = useStackChange<Plan>(stack, "rollback", show);
  useEffect(() => {
    let isCurrent = true;
    apiRequest<Plan>(`/api/stacks/${encodeURIComponent(stack)}/rollback-plan`, choice).then(
      (found) => isCurrent && show(found),
      (reason) => isCurrent && setPlanned({ key, error: reasonIn(reason) }),
    );
    return () => {
      isCurrent = false;
    };
  }, [stack, key]);
  const { services = [], started = [], cancelled = [] } = plan ?? {};
  // A refused plan lists no services, and excluding one may be the way forward.
  const shown = [...new Set([...candidates.keys(), ...decisions.keys(), ...(error ? names : [])])].sort();
  const isDecided = shown.every((name) => decisionOf(candidates.get(name), decisions.get(name)));
  const words = [...choice.services, ...choice.excluded.flatMap((name) => ["--exclude", name])];
  return (
    <Action
      title={`Roll ${stack} back to release ${release}`}
      verb="Roll back"
      className="edit"
      run={() => apply({ ...choice, fingerprint: plan?.fingerprint })}
      close={close}
      hasEdits={false}
      danger={services.some(isRiskyChange) || choice.services.length > 0}
      disabled={services.length + started.length + cancelled.length === 0 || !isDecided}
      command={`skein rollback ${[stack, String(release), ...words].map(shellWord).join(" ")}`}
    >
      <div class="decisions">
        {shown.map((name) => (
          <DecisionField
            key={name}
            name={name}
            candidate={candidates.get(name)}
            value={decisionOf(candidates.get(name), decisions.get(name))}
            set={(decision) => setDecisions(new Map([...decisions, [name, decision]]))}
          />
        ))}
      </div>
      <Failure text={error} />
      {plan ? <RollbackEffects plan={plan} /> : !error && <p class="soft">Planning the rollback …</p>}
      {waiting && <p role="status">{waiting}</p>}
    </Action>
  );
}

interface DecisionProps {
  readonly name: string;
  readonly candidate: Candidate | undefined;
  readonly value: Decision | undefined;
  readonly set: (decision: Decision) => void;
}

function DecisionField({ name, candidate, value, set }: DecisionProps) {
  const option = (decision: Decision, label: string) => (
    <label>
      <input type="radio" name={name} checked={value === decision} onChange={() => set(decision)} /> {label}
    </label>
  );
  return (
    <fieldset>
      <legend>{name}</legend>
      {candidate?.canGoBack !== false && option("back", candidate?.isCancelled ? "Cancel its run" : "Take back")}
      {option("stay", "Leave as it is")}
      {candidate?.question && <p class={value ? "soft" : "bad"}>{candidate.question}</p>}
    </fieldset>
  );
}

function RollbackEffects({ plan }: { readonly plan: RollbackPlan<PlanView> }) {
  const { cancelled, contents, jobsSince, kept, missing, services, started, undecided } = plan;
  return (
    <div class="difference">
      {services.length + started.length + cancelled.length + undecided.length === 0 && (
        <p class="verdict">
          {kept.some(({ isLeftOut }) => isLeftOut) ? "No service is chosen." : "Nothing needs to change."}
        </p>
      )}
      {contents.length > 0 && <p>Earlier content: {list(contents.map(({ kind, name }) => `${kind} ${name}`))}.</p>}
      {services.map((service) => (
        <ServiceChange key={service.name} service={service} />
      ))}
      {started.length > 0 && <p>Left stopped by a deploy, and started again: {list(started)}.</p>}
      {cancelled.length > 0 && <p>Jobs whose pending runs are cancelled: {list(cancelled)}.</p>}
      {jobsSince.length > 0 && <p class="warn">Jobs that have run since, and are not undone: {list(jobsSince)}.</p>}
      {kept.map(({ name, reason }) => (
        <p key={name} class="soft">
          {name} stays: {reason}.
        </p>
      ))}
      {missing.length > 0 && <p class="soft">Removed since, and not created again: {list(missing)}.</p>}
      <p class="soft">
        Data and replica counts stay as they are, and services with data keep their volumes and constraints.
      </p>
    </div>
  );
}
