/** The Secrets and Configs pages. A secret's value can be entered, but never read. */
import { useState } from "preact/hooks";
import type { UsedContent } from "../../src/base/stacks/uses.ts";
import { apiRequest, ONCE, useApi } from "../api.ts";
import { useIsManager, useSwarmAdmin } from "../capabilities.ts";
import { Action, Opener, TextField } from "../components/action.tsx";
import { Ago, Dialog, Failure, Filter, ServiceLinks, Table } from "../components/common.tsx";
import { EmptyState } from "../components/containers.tsx";
import { matches, parseFilter } from "../filter.ts";
import { byName, bytes, list } from "../format.ts";
import { stackAt, useLocation } from "../router.ts";

type Type = "secret" | "config";

/** SwarmKit's limit for a secret. For a config it is the most that fits a request to the console. */
const maxBytes = { secret: 500 << 10, config: 750 << 10 } as const;

export function SecretsPage({ type }: { readonly type: Type }) {
  const [isManager, isAdmin] = [useIsManager(), useSwarmAdmin()];
  const { value, error, refresh } = useApi<readonly UsedContent[]>(isManager ? `/api/${type}s` : "");
  const query = useLocation().query.get("q") ?? "";
  const terms = parseFilter(query, ["name", "stack", "version", "service"]);
  const shown = (value ?? [])
    .filter((object) => {
      const { name, stack, services } = object;
      const service = [...services, ...otherUses(object)].join(" ") || "unused";
      return matches({ name, stack, version: versionText(object), service }, terms);
    })
    .sort((a, b) => byName(a, b) || b.created - a.created);
  return (
    <>
      <div class="head">
        <h1>{type === "secret" ? "Secrets" : "Configs"}</h1>
        <span class="soft">{value?.length}</span>
        <span class="push">
          <Filter value={query} example="stack:shop service:db" />
        </span>
        {isAdmin && (
          <Opener
            label={`Create a ${type} …`}
            dialog={(close) => <Creation type={type} close={close} refresh={refresh} />}
          />
        )}
      </div>
      <Failure text={error} />
      {(!isManager || value?.length === 0) && <EmptyState otherwise={isManager ? `No ${type}s yet.` : ""} />}
      {shown.length === 0 && Boolean(value?.length) && <p class="none">No {type} matches the filter.</p>}
      {shown.length > 0 && (
        <Table
          heads={["Name", "Version", "Used by", "Age"]}
          {...(isAdmin && { last: "Actions" })}
          rows={shown}
          row={(object) => (
            <Line
              key={object.id}
              version={versionText(object)}
              type={type}
              object={object}
              isAdmin={isAdmin}
              refresh={refresh}
            />
          )}
        />
      )}
    </>
  );
}

/** A stack's object keeps its name when its content changes, and the superseded one is renamed. */
const versionText = ({ stack, versionOf }: UsedContent): string =>
  versionOf ? `earlier version of ${versionOf}` : stack && "current";

/** What needs it besides the services that use it now. */
function otherUses({ rollbacks, releases, services, isDeployRecord }: UsedContent): string[] {
  const stacks = Map.groupBy(services.length > 0 ? [] : releases, ({ stack }) => stack);
  return [
    ...(rollbacks.length > 0 ? [`a rollback of ${list(rollbacks)}`] : []),
    ...[...stacks].map(([stack, own]) => {
      const numbers = own.map(({ number }) => number).sort((a, b) => a - b);
      return `${own.length === 1 ? "release" : "releases"} ${list(numbers.map(String))} of ${stack}`;
    }),
    ...(isDeployRecord ? ["skein deploy, as a project's record"] : []),
  ];
}

interface LineProps {
  readonly type: Type;
  readonly object: UsedContent;
  readonly version: string;
  readonly isAdmin: boolean;
  readonly refresh: () => void;
}

function Line({ type, object, version, isAdmin, refresh }: LineProps) {
  const { id, name, stack, created, services, isDeployRecord } = object;
  const others = otherUses(object);
  const named = (verb: string) => (
    <>
      {verb}
      <span class="unseen"> {name}</span>
    </>
  );
  return (
    <tr>
      <td class="name">
        {name}
        {stack && (
          <a class="stack soft" href={stackAt(stack)}>
            <span class="unseen">stack </span>
            {stack}
          </a>
        )}
      </td>
      <td class="soft">{version}</td>
      <td>
        {services.length > 0 && <span class="narrow soft">used by </span>}
        <ServiceLinks names={services} />
        {services.length + others.length === 0 && <span class="soft">unused</span>}
        {others.map((text) => (
          <span key={text} class="why soft">
            {services.length === 0 && <span class="narrow">needed by </span>}
            {text}
          </span>
        ))}
      </td>
      <td class="soft tight">
        <Ago at={created} />
      </td>
      {isAdmin && (
        <td class="actions">
          {type === "config" && (
            <Opener
              label={named("View")}
              className="plain"
              dialog={(close) => <Content id={id} name={name} close={close} />}
            />
          )}
          {services.length === 0 && (
            <Opener
              label={named("Remove")}
              className="plain"
              dialog={(close) => (
                <Action
                  title={`Remove the ${type} ${name}`}
                  verb="Remove"
                  danger={true}
                  {...(others.length > 0 && { confirm: name })}
                  close={close}
                  run={() => apiRequest(`/api/${type}s/${id}/remove`, {}).then(refresh)}
                  command={`docker ${type} rm ${name}`}
                >
                  <p>Its content cannot be recovered.</p>
                  {others.length > 0 && (
                    <p class="warn">
                      {isDeployRecord
                        ? "Without it, the next skein deploy of its project may not find that project's data."
                        : `It is needed by ${list(others)}. Without it, such a rollback fails.`}
                    </p>
                  )}
                </Action>
              )}
            />
          )}
        </td>
      )}
    </tr>
  );
}

function Creation({ type, close, refresh }: Pick<LineProps, "type" | "refresh"> & { readonly close: () => void }) {
  const [name, setName] = useState("");
  const [text, setText] = useState("");
  const [file, setFile] = useState<File>();
  const run = async () => {
    const content = file ?? new Blob([text]);
    if (content.size >= maxBytes[type]) throw new Error(`The content must be smaller than ${bytes(maxBytes[type])}.`);
    const data = btoa(
      Array.from(new Uint8Array(await content.arrayBuffer()), (byte) => String.fromCharCode(byte)).join(""),
    );
    await apiRequest(`/api/${type}s/create`, { name: name.trim(), data });
    refresh();
  };
  return (
    <Action title={`Create a ${type}`} verb="Create" run={run} close={close} className={`change new-${type}`}>
      <TextField label="Name" value={name} set={setName} required />
      {!file && <TextField label="Content" rows={type === "secret" ? 3 : 10} value={text} set={setText} required />}
      <label class="field">
        <span>Or upload a file</span>
        <input type="file" onChange={(event) => setFile(event.currentTarget.files?.[0])} />
      </label>
      {type === "secret" && (
        <p class="soft">The value cannot be shown again. Only the services that use it can read it.</p>
      )}
    </Action>
  );
}

function Content({ id, name, close }: { readonly id: string; readonly name: string; readonly close: () => void }) {
  const { value, error } = useApi<{ readonly data: string }>(`/api/configs/${id}/data`, 0, ONCE);
  const data = Uint8Array.from(atob(value?.data ?? ""), (character) => character.charCodeAt(0));
  return (
    <Dialog label={name} className="edit" close={close}>
      <h2>{name}</h2>
      <Failure text={error} />
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: a scrollable region must be focusable */}
      <pre tabIndex={0}>
        {data.includes(0) ? `${bytes(data.length)} of binary data` : new TextDecoder().decode(data)}
      </pre>
      <div class="buttons end">
        <button type="button" onClick={close}>
          Close
        </button>
      </div>
    </Dialog>
  );
}
