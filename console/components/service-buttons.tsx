/** The actions on a service. Each asks for confirmation before it is applied. */
import { useState } from "preact/hooks";
import type { ServiceRow } from "../../src/engine/watch/types.ts";
import { apiRequest } from "../api.ts";
import { editsBetween } from "../edits.ts";
import { fields, specFrom } from "../form.ts";
import { navigate } from "../router.ts";
import { usePermission } from "../capabilities.ts";
import { reasonIn } from "../format.ts";
import { Change, Scale, type RequestedChange } from "./change.tsx";
import { Dialog, Failure } from "./common.tsx";

export function ServiceButtons({ service }: { readonly service: ServiceRow }) {
  const [reads, operates, owns] = [usePermission("logs"), usePermission("operate"), usePermission("own")];
  const [request, setRequest] = useState<RequestedChange>();
  const [spec, setSpec] = useState<unknown>();
  const { id, name, ports, wanted } = service;
  const base = { kind: "services", id } as const;
  const published = ports.filter((port) => port.published > 0).map((port) => port.published);
  return (
    <span class="buttons push">
      {operates && service.mode === "replicated" && <Scale name={name} id={id} wanted={wanted} change={setRequest} />}
      {reads && (
        <a class="button" href={`/logs?${new URLSearchParams({ service: name })}`}>
          Logs
        </a>
      )}
      {owns && (
        <button
          type="button"
          onClick={() => void apiRequest<{ Spec?: unknown }>(`/api/services/${id}`).then(({ Spec }) => setSpec(Spec))}
        >
          Edit …
        </button>
      )}
      {operates && (
        <>
          {service.canRollBack && (
            <button
              type="button"
              onClick={() =>
                setRequest({
                  ...{ ...base, act: "rollback", title: `Roll ${name} back to its previous version` },
                  command: `docker service rollback ${name}`,
                })
              }
            >
              Roll back …
            </button>
          )}
          <button
            type="button"
            onClick={() =>
              setRequest({
                ...{ ...base, act: "force", title: `Replace every task of ${name}` },
                command: `docker service update --force ${name}`,
              })
            }
          >
            Restart …
          </button>
        </>
      )}
      {owns && (
        <button
          type="button"
          class="danger"
          onClick={() =>
            setRequest({
              ...{ ...base, act: "remove", title: `Remove ${name}`, command: `docker service rm ${name}` },
              loses: [
                wanted === 0 ? "It has no tasks." : `Its ${wanted === 1 ? "task" : `${wanted} tasks`} will be stopped.`,
                ...(published.length > 0 ? [`Port ${published.join(", ")} will no longer be published.`] : []),
              ],
              ...(published.length > 0 && { confirm: name }),
              done: () => navigate("/services"),
            })
          }
        >
          Remove …
        </button>
      )}
      {spec !== undefined && (
        <Edit
          name={name}
          spec={spec}
          close={() => setSpec(undefined)}
          next={(after) => {
            setSpec(undefined);
            setRequest({
              ...{ ...base, act: "edit", title: `Change ${name}`, command: "" },
              edits: editsBetween(spec, after),
            });
          }}
        />
      )}
      {request && <Change key={request.title} wish={request} close={() => setRequest(undefined)} />}
    </span>
  );
}

/** Edits a service through a form or as JSON. Only changed fields are sent. */
function Edit({
  name,
  spec,
  close,
  next,
}: {
  readonly name: string;
  readonly spec: unknown;
  readonly close: () => void;
  readonly next: (after: unknown) => void;
}) {
  const [typed, setTyped] = useState<Readonly<Record<string, string>>>({});
  const [text, setText] = useState<string>();
  const [error, setError] = useState("");
  const result = () => (text === undefined ? specFrom(spec, typed) : (JSON.parse(text) as unknown));
  return (
    <Dialog label={`Edit ${name}`} className="edit" close={close}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          try {
            const after = result();
            if (editsBetween(spec, after).length === 0) setError("No changes to apply.");
            else next(after);
          } catch (reason) {
            setError(reasonIn(reason));
          }
        }}
      >
        <h2>Edit {name}</h2>
        {text === undefined ? (
          <div class="fields">
            {fields
              .filter((field) => field.name !== "replicas" || field.read(spec) !== "")
              .map((field) => {
                const value = typed[field.name] ?? field.read(spec);
                const set = (next: string) => setTyped({ ...typed, [field.name]: next });
                return (
                  <div key={field.name} class={field.tall ? "field tall" : "field"}>
                    <label for={`field-${field.name}`}>{field.label}</label>
                    {field.tall ? (
                      <textarea
                        id={`field-${field.name}`}
                        rows={Math.min(8, Math.max(2, value.split("\n").length))}
                        placeholder={field.hint}
                        value={value}
                        onInput={(event) => set(event.currentTarget.value)}
                      />
                    ) : (
                      <input
                        id={`field-${field.name}`}
                        placeholder={field.hint}
                        value={value}
                        onInput={(event) => set(event.currentTarget.value)}
                      />
                    )}
                  </div>
                );
              })}
          </div>
        ) : (
          <textarea
            class="all"
            aria-label="Specification"
            spellcheck={false}
            rows={22}
            value={text}
            onInput={(event) => setText(event.currentTarget.value)}
          />
        )}
        <Failure text={error} />
        <div class="buttons end">
          {text === undefined && (
            <button
              type="button"
              class="plain before"
              onClick={() => {
                try {
                  setText(JSON.stringify(specFrom(spec, typed), null, 2));
                  setError("");
                } catch (reason) {
                  setError(reasonIn(reason));
                }
              }}
            >
              Edit as JSON
            </button>
          )}
          <button type="button" onClick={close}>
            Cancel
          </button>
          <button type="submit" class="main">
            Preview changes
          </button>
        </div>
      </form>
    </Dialog>
  );
}
