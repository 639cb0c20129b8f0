/** A stack's history, and the dialog that rolls it back. */
import { useEffect, useState } from "preact/hooks";
import { shellWord } from "../../src/base/quoting.ts";
import {
  holderText,
  type ReleaseList,
  type ReleaseSummary,
  type RollbackPlan,
  releaseResultText,
  undecidedText,
} from "../../src/base/stacks/types.ts";
import type { PlanView } from "../../src/diagnostics/inspect/types.ts";
import { apiRequest, useApi } from "../api.ts";
import { usePermission } from "../capabilities.ts";
import { list, reasonIn } from "../format.ts";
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

export function Releases({ stack }: { readonly stack: string }) {
  const { value, error, refresh } = useApi<ReleaseList>(
    `/api/stacks/${encodeURIComponent(stack)}/releases`,
    0,
    REFRESH_MS,
  );
  const mayRollBack = usePermission("admin");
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
              <td>{release.number}</td>
              <td>
                <Ago at={release.at} />
              </td>
              <td>{release.user}</td>
              <td class="mono">{release.commit}</td>
              <td>{release.changed.join(", ")}</td>
              <td>
                <span class={`status is-${tones[release.result]}`}>{releaseResultText(release)}</span>
              </td>
              <td>
                {mayRollBack && release.isRestorable && release !== value.releases[0] && (
                  <button type="button" onClick={() => setTarget(release.number)}>
                    Roll back to {release.number} …
                  </button>
                )}
              </td>
            </tr>
          )}
        />
      )}
      {target !== undefined && <Rollback stack={stack} release={target} close={close} />}
    </>
  );
}

interface RollbackProps {
  readonly stack: string;
  readonly release: number;
  readonly close: () => void;
}

function Rollback({ stack, release, close }: RollbackProps) {
  const [choice, setChoice] = useState({ release, services: [] as string[], excluded: [] as string[] });
  const [plan, setPlan] = useState<RollbackPlan<PlanView>>();
  const [error, setError] = useState("");
  const { apply, waiting } = useStackChange<RollbackPlan<PlanView>>(stack, "rollback", setPlan);
  useEffect(() => {
    let isCurrent = true;
    setPlan(undefined);
    apiRequest<RollbackPlan<PlanView>>(`/api/stacks/${encodeURIComponent(stack)}/rollback-plan`, choice).then(
      (found) => isCurrent && setPlan(found),
      (reason) => isCurrent && setError(reasonIn(reason)),
    );
    return () => {
      isCurrent = false;
    };
  }, [stack, choice]);
  const { services = [], started = [], cancelled = [], undecided = [] } = plan ?? {};
  const changed = [...services.map(({ name }) => name), ...started];
  const restorable = undecided.flatMap(({ name, obstacle }) => (obstacle ? [] : name));
  const decide = (taken: readonly string[]) =>
    setChoice({
      release,
      services: taken.length > 0 ? [...new Set([...changed, ...taken])] : choice.services,
      excluded: [...choice.excluded, ...undecided.flatMap(({ name }) => (taken.includes(name) ? [] : name))],
    });
  const words = [...choice.services, ...choice.excluded.flatMap((name) => ["--exclude", name])];
  return (
    <Action
      title={`Roll ${stack} back to release ${release}`}
      verb="Roll back"
      className="edit"
      run={() => apply({ ...choice, fingerprint: plan?.fingerprint })}
      close={close}
      danger={services.some(isRiskyChange) || choice.services.length > 0}
      disabled={changed.length + cancelled.length === 0 || undecided.length > 0}
      command={`skein rollback ${[stack, String(release), ...words].map(shellWord).join(" ")}`}
    >
      <Failure text={error} />
      {undecided.map((service) => (
        <p key={service.name} class="bad">
          {undecidedText(service)}
        </p>
      ))}
      {undecided.length > 0 && (
        <div class="buttons">
          <button type="button" onClick={() => decide([])}>
            Leave as it is
          </button>
          {restorable.length > 0 && (
            <button type="button" onClick={() => decide(restorable)}>
              Take back too
            </button>
          )}
          {undecided.length > 1 &&
            undecided.map(({ name }) => (
              <button
                key={name}
                type="button"
                onClick={() => setChoice({ ...choice, excluded: [...choice.excluded, name] })}
              >
                Leave only {name}
              </button>
            ))}
        </div>
      )}
      {plan && <RollbackEffects plan={plan} />}
      {waiting && <p role="status">{waiting}</p>}
    </Action>
  );
}

function RollbackEffects({ plan }: { readonly plan: RollbackPlan<PlanView> }) {
  const { cancelled, contents, jobsSince, kept, missing, services, started, undecided } = plan;
  return (
    <div class="difference">
      {services.length + started.length + cancelled.length + undecided.length === 0 && (
        <p class="verdict">Nothing needs to change.</p>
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
