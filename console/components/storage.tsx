/** What the Volumes and Images pages share: both list what each node stores. */
import type { ComponentChildren } from "preact";
import { useReducer } from "preact/hooks";
import { shellWord } from "../../src/base/quoting.ts";
import type { AcrossNodes, NodeResult, ResourceUsers } from "../../src/console-server/types.ts";
import { apiRequest, useApi } from "../api.ts";
import { usePermission } from "../capabilities.ts";
import { count, list, number } from "../format.ts";
import { useNodeStates } from "../node-states.ts";
import { nodeAt, useLocation } from "../router.ts";
import { Action, Opener } from "./action.tsx";
import { Command, Dialog, Failure, Filter, ServiceLinks } from "./common.tsx";

export const STORAGE_REFRESH_MS = 30_000;
const MAX_NAMED_NODES = 6;

type Holder = Omit<NodeResult<unknown>, "value">;

/** Lists the objects of all nodes, or of the one in the URL. */
export function useStored<T>(kind: "volumes" | "images") {
  const { query } = useLocation();
  const [changes, refresh] = useReducer<number, void>((n) => n + 1, 0);
  const tick = `${changes}/${useNodeStates()}`;
  const nodes = new URLSearchParams(query.getAll("node").map((node) => ["node", node]));
  const { value, error } = useApi<AcrossNodes<readonly T[]>>(`/api/${kind}?${nodes}`, tick, STORAGE_REFRESH_MS);
  const items = (value?.nodes ?? []).flatMap((node) => (node.value ?? []).map((item) => ({ ...item, node })));
  return { kind, value, error, items, tick, refresh, nodes, filter: query.get("q") ?? "" };
}

export const isUsed = ({ services, containers }: ResourceUsers) => services.length + containers.length > 0;
export const usersText = (users: ResourceUsers) =>
  isUsed(users) ? [...users.services, ...users.containers].join(" ") : "unused";

interface ListingProps {
  readonly title: string;
  readonly stored: ReturnType<typeof useStored>;
  /** The number of rows that match the filter. */
  readonly shown: number;
  readonly example: string;
  readonly button?: ComponentChildren;
  /** Sections above the list. */
  readonly before?: ComponentChildren;
  readonly children: ComponentChildren;
}

export function Listing({
  title,
  stored: { kind, value, error, items, nodes, filter },
  shown,
  example,
  button,
  before,
  children,
}: ListingProps) {
  const failed = value?.nodes.filter((node) => node.error) ?? [];
  const listed = value?.nodes.filter((node) => !node.error) ?? [];
  return (
    <>
      <div class="head">
        <h1>{title}</h1>
        <span class="soft">
          {value && `${number(shown)} on ${listed.length === 1 ? listed[0]?.name : count(listed.length, "node")}`}
        </span>
        {nodes.size > 0 && <a href={`/${kind}`}>All nodes</a>}
        <span class="push">
          <Filter value={filter} example={example} />
        </span>
        {button}
      </div>
      {before}
      <Failure text={error} />
      {failed.map(({ id, name, error: reason }) => (
        <p key={id} class="warn">
          The {kind} of <b>{name}</b> are not listed: {reason}.
        </p>
      ))}
      {!value && !error && <p class="none">Asking the nodes …</p>}
      {value && shown === 0 && <p class="none">{items.length > 0 ? "Nothing matches the filter." : `No ${kind}.`}</p>}
      {shown > 0 && children}
      {value && value.left > 0 && (
        <p class="soft">
          {count(value.left, "more node was", "more nodes were")} not queried. A node's page links to its {kind}.
        </p>
      )}
    </>
  );
}

export function NodeLinks({ nodes }: { readonly nodes: readonly Holder[] }) {
  return (
    <>
      {nodes.slice(0, MAX_NAMED_NODES).map(({ id, name }) =>
        id === "" ? (
          name
        ) : (
          <a key={id} class="other" href={nodeAt(id)}>
            {name}
          </a>
        ),
      )}
      {nodes.length > MAX_NAMED_NODES && <span class="soft">and {nodes.length - MAX_NAMED_NODES} more</span>}
    </>
  );
}

export function Users({ users }: { readonly users: ResourceUsers }) {
  if (!isUsed(users)) return <span class="soft">unused</span>;
  const { services, containers } = users;
  return (
    <>
      <span class="narrow soft">used by </span>
      <ServiceLinks names={services} />
      {containers.length > 0 && (
        <span class="why">
          <span class="soft">{containers.length === 1 ? "container" : "containers"}</span> {containers.join(", ")}
        </span>
      )}
    </>
  );
}

interface RemovalProps {
  readonly type: "volume" | "image";
  readonly name: string;
  /** Its nodes, each with the names by which that node removes it. */
  readonly copies: readonly { readonly node: Holder; readonly references: readonly string[] }[];
  readonly warning?: string;
  /** What the removal does, if it deletes no data. */
  readonly effect?: string | undefined;
  readonly done: () => void;
}

/** Nodes accept no removals from managers, so for other nodes the dialog gives the command. */
export function Removal({ type, name, copies, warning, effect, done }: RemovalProps) {
  if (!usePermission("admin")) return null;
  const { node: local, references = [] } = copies.find(({ node }) => node.local) ?? {};
  const commandFor = (names: readonly string[]) => `docker ${type} rm ${names.map(shellWord).join(" ")}`;
  const others = Map.groupBy(
    copies.filter(({ node }) => !node.local),
    (copy) => commandFor(copy.references),
  );
  const title = `Remove the ${type} ${name}`;
  const elsewhere = others.size > 0 && (
    <>
      <p>The console removes {type}s only on its own node.</p>
      {[...others].map(([command, group]) => (
        <div key={command}>
          <h3>On {list(group.map(({ node }) => node.name))}, run:</h3>
          <Command text={command} />
        </div>
      ))}
    </>
  );
  const caution = warning && <p class="warn">{warning}</p>;
  const run = async () => {
    for (const reference of references) await apiRequest(`/api/${type}s/${encodeURIComponent(reference)}/remove`, {});
    done();
  };
  const dialog = (close: () => void) =>
    local ? (
      <Action
        title={`${title} from ${local.name}`}
        verb="Remove"
        danger={true}
        run={run}
        close={close}
        {...(others.size === 0 && { command: commandFor(references) })}
        {...(type === "volume" && { confirm: name.length === 64 ? name.slice(0, 12) : name })}
      >
        <p>
          {effect ??
            (type === "volume"
              ? "Its data is deleted and cannot be recovered."
              : "It must be pulled or built again to be used.")}
        </p>
        {caution}
        {elsewhere}
      </Action>
    ) : (
      <Dialog label={title} className="change" close={close}>
        <h2>{title}</h2>
        {caution}
        {elsewhere}
        <div class="buttons end">
          <button type="button" onClick={close}>
            Close
          </button>
        </div>
      </Dialog>
    );
  return (
    <Opener
      label={
        <>
          Remove<span class="unseen"> {name}</span>
        </>
      }
      className="plain"
      dialog={dialog}
    />
  );
}
