/** The Volumes and Images pages, which list what each node stores. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { AcrossNodes, NodeImage, ListedVolume, NodeResult, ResourceUsers } from "../../src/console/types.ts";
import type { PinnedImageRow } from "../../src/diagnostics/rows/types.ts";
import { apiRequest, useApi, useRefresh } from "../api.ts";
import { usePermission } from "../capabilities.ts";
import { Action, Opener } from "../components/action.tsx";
import { Ago, Command, Dialog, Failure, Filter, ServiceLinks, Table } from "../components/common.tsx";
import { matches, parseFilter } from "../filter.ts";
import { byName, bytes, count, list, number } from "../format.ts";
import { nodeAt, useLocation } from "../router.ts";
import { useTopic } from "../subscriptions.ts";

const REFRESH_MS = 30_000;
const MAX_NAMED_NODES = 6;

type Holder = Omit<NodeResult<unknown>, "value">;

/** Lists the objects of all nodes, or of the one in the URL. */
function useStored<T>(kind: "volumes" | "images") {
  const { query } = useLocation();
  const [tick, refresh] = useRefresh(REFRESH_MS);
  const nodes = new URLSearchParams(query.getAll("node").map((node) => ["node", node]));
  const { value, error } = useApi<AcrossNodes<readonly T[]>>(`/api/${kind}?${nodes}`, tick);
  const items = (value?.nodes ?? []).flatMap((node) => (node.value ?? []).map((item) => ({ ...item, node })));
  return { kind, value, error, items, refresh, nodes, filter: query.get("q") ?? "" };
}

const isUsed = ({ services, containers }: ResourceUsers) => services.length + containers.length > 0;
const usersText = (users: ResourceUsers) =>
  isUsed(users) ? [...users.services, ...users.containers].join(" ") : "unused";

export function VolumesPage() {
  const stored = useStored<ListedVolume>("volumes");
  const [measured, setMeasured] = useState(0);
  // Measuring reads every directory, so it runs only on request.
  const sizes = useApi<AcrossNodes<readonly ListedVolume[]>>(
    measured > 0 ? `/api/volumes?sizes&${stored.nodes}` : "",
    measured,
  );
  const sizeOf = new Map(
    sizes.value?.nodes.flatMap(({ id, value = [] }) => value.map(({ name, size }) => [`${id}/${name}`, size])),
  );
  const terms = parseFilter(stored.filter, ["name", "node", "stack", "driver", "user"]);
  const volumes = stored.items
    .filter((one) =>
      matches(
        {
          name: one.name,
          node: one.node.name,
          stack: one.stack,
          driver: one.driver,
          user: usersText({ ...one, services: [...one.services, ...one.mountedBy] }),
        },
        terms,
      ),
    )
    .sort((a, b) => Number(isAnonymous(a)) - Number(isAnonymous(b)) || byName(a, b) || byName(a.node, b.node));
  const measure = (
    <button type="button" onClick={() => setMeasured(measured + 1)}>
      Measure sizes
    </button>
  );
  return (
    <Listing
      title="Volumes"
      stored={stored}
      shown={volumes.length}
      example="node:worker-1 user:unused"
      button={measure}
    >
      <Failure text={sizes.error} />
      <Table
        heads={["Name", "Node", "Used by", "Size", "Driver", "Age"]}
        last="Actions"
        rows={volumes}
        row={(volume) => {
          const { name, node } = volume;
          const size = sizeOf.get(`${node.id}/${name}`);
          return (
            <tr key={`${node.id}/${name}`}>
              <td class="name" title={name}>
                {isAnonymous(volume) ? `${name.slice(0, 12)} (anonymous)` : name}
              </td>
              <td>
                <NodeLinks nodes={[node]} />
              </td>
              <td>
                {!isUsed(volume) && volume.mountedBy.length > 0 ? (
                  <span class="soft">
                    no container; in the spec of <ServiceLinks names={volume.mountedBy} />
                  </span>
                ) : (
                  <Users users={volume} />
                )}
              </td>
              <td class="tight">
                {size !== undefined ? bytes(size) : measured > 0 && (sizes.value ? "unknown" : "…")}
              </td>
              <td class="soft">{volume.driver}</td>
              <td class="soft tight">
                <Ago at={volume.created} />
              </td>
              <td class="actions">
                {!isUsed(volume) && (
                  <Removal
                    warning={volume.mountedBy.length > 0 ? `It may hold the data of ${list(volume.mountedBy)}.` : ""}
                    type="volume"
                    name={name}
                    references={[name]}
                    nodes={[node]}
                    done={stored.refresh}
                  />
                )}
              </td>
            </tr>
          );
        }}
      />
    </Listing>
  );
}

const isAnonymous = ({ name }: ListedVolume) => /^[0-9a-f]{64}$/.test(name);

export function ImagesPage() {
  const stored = useStored<NodeImage>("images");
  const terms = parseFilter(stored.filter, ["name", "id", "node", "user"]);
  const services = [...useTopic("services").rows.values()];
  /** No registry has such an image, so a service or its rollback depends on the nodes' copies. */
  const warningFor = (id: string) => {
    const users = services.filter(({ pinnedImages = {} }) =>
      Object.values<readonly PinnedImageRow[]>(pinnedImages)
        .flat()
        .some((image) => image.id === id),
    );
    return users.length > 0
      ? `No registry has it, and ${list(users.map(({ name }) => name))} needs it to run or roll back.`
      : "";
  };
  const union = (lists: readonly (readonly string[])[]) => [...new Set(lists.flat())].sort();
  const all = [...Map.groupBy(stored.items, ({ id }) => id)].map(([id, copies]) => {
    const names = union(copies.map((copy) => copy.names));
    return {
      id,
      names,
      copies,
      name: names[0] ?? "untagged",
      short: id.replace("sha256:", "").slice(0, 12),
      services: union(copies.map((copy) => copy.services)),
      containers: union(copies.map((copy) => copy.containers)),
      nodes: copies.map(({ node }) => node).sort(byName),
    };
  });
  const byTag = Map.groupBy(
    all.flatMap(({ names }) => names),
    (name) => name,
  );
  const images = all
    .filter((one) =>
      matches(
        {
          name: one.names.join(" "),
          id: one.id,
          node: one.nodes.map(({ name }) => name).join(" "),
          user: usersText(one),
        },
        terms,
      ),
    )
    .sort(byName);
  return (
    <Listing title="Images" stored={stored} shown={images.length} example="nginx node:worker-1 user:unused">
      <Table
        heads={["Name", "ID", "Nodes", "Used by", "Size", "Age"]}
        last="Actions"
        rows={images}
        row={(image) => {
          const { id, name, names, nodes, copies, short } = image;
          const unused = copies.filter((copy) => !isUsed(copy));
          const own = unused.find(({ node }) => node.local) ?? unused[0];
          // The engine refuses to remove an image by its ID while it has several tags.
          const references = own && own.names.length > 1 ? own.names : [short];
          return (
            <tr key={id}>
              <td class="name">
                {name}
                {names.length > 1 && <span class="why soft">{names.slice(1).join(", ")}</span>}
                {names.some((one) => (byTag.get(one)?.length ?? 0) > 1) && (
                  <span class="why warn">On other nodes this name is a different image.</span>
                )}
              </td>
              <td class="mono soft">{short}</td>
              <td>
                <NodeLinks nodes={nodes} />
              </td>
              <td>
                <Users users={image} />
              </td>
              <td class="tight">{bytes(copies[0]?.size ?? 0)}</td>
              <td class="soft tight">
                <Ago at={copies[0]?.created ?? 0} />
              </td>
              <td class="actions">
                {!isUsed(image) && (
                  <Removal
                    type="image"
                    warning={warningFor(id)}
                    name={name}
                    references={references}
                    nodes={nodes}
                    done={stored.refresh}
                  />
                )}
              </td>
            </tr>
          );
        }}
      />
    </Listing>
  );
}

interface ListingProps {
  readonly title: string;
  readonly stored: ReturnType<typeof useStored>;
  /** The number of rows that match the filter. */
  readonly shown: number;
  readonly example: string;
  readonly button?: ComponentChildren;
  readonly children: ComponentChildren;
}

function Listing({
  title,
  stored: { kind, value, error, items, nodes, filter },
  shown,
  example,
  button,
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

function NodeLinks({ nodes }: { readonly nodes: readonly Holder[] }) {
  return (
    <>
      {nodes.slice(0, MAX_NAMED_NODES).map(({ id, name }) =>
        id === "" ? (
          name
        ) : (
          <a key={id} class="other" href={nodeAt(name)}>
            {name}
          </a>
        ),
      )}
      {nodes.length > MAX_NAMED_NODES && <span class="soft">and {nodes.length - MAX_NAMED_NODES} more</span>}
    </>
  );
}

function Users({ users }: { readonly users: ResourceUsers }) {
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
  /** The names by which the engine removes it. */
  readonly references: readonly string[];
  readonly nodes: readonly Holder[];
  readonly warning?: string;
  readonly done: () => void;
}

/** Nodes accept no removals from managers, so for other nodes the dialog gives the command. */
function Removal({ type, name, references, nodes, warning, done }: RemovalProps) {
  if (!usePermission("own")) return null;
  const local = nodes.find((node) => node.local);
  const others = list(nodes.filter((node) => !node.local).map((node) => node.name));
  const command = `docker ${type} rm ${references.join(" ")}`;
  const title = `Remove the ${type} ${name}`;
  const elsewhere = others && (
    <p>
      The console removes {type}s only on its own node. On {others}, run the command below.
    </p>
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
        command={command}
        {...(type === "volume" && { confirm: name.length === 64 ? name.slice(0, 12) : name })}
      >
        <p>
          {type === "volume"
            ? "Its data is deleted and cannot be recovered."
            : "It must be pulled or built again to be used."}
        </p>
        {caution}
        {elsewhere}
      </Action>
    ) : (
      <Dialog label={title} className="change" close={close}>
        <h2>{title}</h2>
        {caution}
        {elsewhere}
        <Command text={command} />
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
