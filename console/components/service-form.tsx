/** The dialogs that create and edit a service, through a form or as JSON. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { UsedContent } from "../../src/base/stacks/uses.ts";
import { apiRequest, useApi } from "../api.ts";
import { at, editsBetween, type FieldChange, mergedSpec } from "../edits.ts";
import { type Field, fields, specFrom, specFromJson } from "../form.ts";
import { byName, reasonIn } from "../format.ts";
import { showWarnings } from "../notices.tsx";
import { navigate, serviceAt } from "../router.ts";
import { useTopic } from "../subscriptions.ts";
import { Action, CheckField, TextField } from "./action.tsx";
import { Change } from "./change.tsx";
import { Failure } from "./common.tsx";

export function CreateService({ close }: { readonly close: () => void }) {
  const [name, setName] = useState("");
  const [isGlobal, setGlobal] = useState(false);
  const Mode = isGlobal ? { Global: {} } : { Replicated: { Replicas: 1 } };
  const create = async (spec: unknown) => {
    const { warnings } = await apiRequest<{ warnings: string[] }>("/api/services/create", { spec });
    showWarnings(`Created the service ${at(spec, "Name")}`, warnings);
    navigate(serviceAt(String(at(spec, "Name"))));
  };
  const [draft, setDraft] = useState<Draft>({ typed: {} });
  const spec = { Name: name.trim(), Mode, TaskTemplate: { ContainerSpec: {} } };
  return (
    <SpecForm
      title="Create a service"
      verb="Create"
      spec={spec}
      draft={draft}
      setDraft={setDraft}
      submit={create}
      close={close}
    >
      <TextField label="Name" value={name} set={setName} required />
      <CheckField label="Global: one task on every node" value={isGlobal} set={setGlobal} />
    </SpecForm>
  );
}

/** What the user has entered: the text of the changed fields, or the whole spec. */
interface Draft {
  readonly typed: Readonly<Record<string, string>>;
  readonly json?: string;
}

interface EditProps {
  readonly id: string;
  readonly name: string;
  readonly spec: unknown;
  readonly close: () => void;
}

/** The form and its preview. Only the changed fields are sent. */
export function EditService({ id, name, spec, close }: EditProps) {
  const [draft, setDraft] = useState<Draft>({ typed: {} });
  const [edits, setEdits] = useState<readonly FieldChange[]>();
  // A refusal may be a conflict. The next preview then applies the draft's changes to the other user's spec.
  const [wasRefused, setRefused] = useState(false);
  const submit = async (after: unknown) => {
    const current = wasRefused ? at(await apiRequest(`/api/services/${id}`), "Spec") : spec;
    const changes = editsBetween(current, mergedSpec(spec, after, current));
    if (changes.length === 0) throw new Error("No changes to apply.");
    setEdits(changes);
  };
  const back = (isRefused: boolean) => {
    setRefused(wasRefused || isRefused);
    setEdits(undefined);
  };
  return edits ? (
    <Change
      wish={{ kind: "services", id, act: "edit", title: `Change ${name}`, command: "", edits, back }}
      close={close}
    />
  ) : (
    <SpecForm
      title={`Edit ${name}`}
      verb="Preview changes"
      spec={spec}
      draft={draft}
      setDraft={setDraft}
      submit={submit}
      close={close}
      continues
    />
  );
}

interface SpecFormProps {
  readonly title: string;
  readonly verb: string;
  readonly spec: unknown;
  readonly draft: Draft;
  readonly setDraft: (change: (draft: Draft) => Draft) => void;
  readonly submit: (spec: unknown) => Promise<void>;
  readonly continues?: boolean;
  readonly close: () => void;
  /** Further fields, before the others. */
  readonly children?: ComponentChildren;
}

function SpecForm({ title, verb, spec, draft, setDraft, submit, continues = false, close, children }: SpecFormProps) {
  const { typed, json } = draft;
  const setJson = (text: string) => setDraft((known) => ({ ...known, json: text }));
  // The form has input already if the user has come back from its preview.
  const [hadInput] = useState(json !== undefined || Object.keys(typed).length > 0);
  const [error, setError] = useState("");
  const run = async () => {
    setError("");
    await submit(json === undefined ? specFrom(spec, typed) : specFromJson(spec, json));
  };
  const showJson = () => {
    try {
      setJson(JSON.stringify(specFrom(spec, typed), null, 2));
      setError("");
    } catch (reason) {
      setError(reasonIn(reason));
    }
  };
  const extra = json === undefined && (
    <button type="button" class="plain before" onClick={showJson}>
      Edit as JSON
    </button>
  );
  return (
    <Action
      title={title}
      verb={verb}
      run={run}
      close={close}
      extra={extra}
      continues={continues}
      hasEdits={hadInput || undefined}
      className="edit"
    >
      {json === undefined ? (
        <div class="fields">
          {children}
          {fields
            .filter((field) => field.name !== "replicas" || field.read(spec) !== "")
            .map((field) => {
              const { name, label, hint, tall } = field;
              const value = typed[name] ?? field.read(spec);
              const set = (next: string) => setDraft((known) => ({ typed: { ...known.typed, [name]: next } }));
              if (field.choices) return <Choices key={name} field={field} value={value} set={set} />;
              return (
                <TextField
                  key={name}
                  label={label}
                  hint={hint}
                  value={value}
                  set={set}
                  rows={tall ? 2 : 0}
                  required={name === "image"}
                />
              );
            })}
        </div>
      ) : (
        <textarea
          class="all"
          aria-label="Specification"
          spellcheck={false}
          rows={22}
          value={json}
          onInput={(event) => setJson(event.currentTarget.value)}
        />
      )}
      <Failure text={error} />
    </Action>
  );
}

/** A checkbox for each network, secret or config of the swarm. */
function Choices({
  field: { choices, label },
  value,
  set,
}: {
  readonly field: Field;
  readonly value: string;
  readonly set: (value: string) => void;
}) {
  const networks = [...useTopic("networks").rows.values()].filter(({ ingress }) => !ingress);
  const { value: objects = [], error } = useApi<readonly UsedContent[]>(
    choices === "networks" ? "" : `/api/${choices}`,
  );
  const options =
    choices === "networks"
      ? networks.map(({ id, name }) => ({ name, line: id }))
      : objects.map(({ id, name }) => ({ name, line: `${id} ${name}` }));
  if (options.length === 0) return <Failure text={error && `Failed to load the ${choices}: ${error}`} />;
  const chosen = value.split("\n").filter(Boolean);
  // Compare IDs, because a superseded version has been renamed since the spec was written.
  const isSame = (a: string, b: string) => a.split(" ")[0] === b.split(" ")[0];
  return (
    <fieldset class="choices">
      <legend>{label}</legend>
      <div>
        {options.sort(byName).map(({ name, line }) => (
          <CheckField
            key={line}
            label={name}
            value={chosen.some((one) => isSame(one, line))}
            set={(isOn) => set((isOn ? [...chosen, line] : chosen.filter((one) => !isSame(one, line))).join("\n"))}
          />
        ))}
      </div>
    </fieldset>
  );
}
