/** The Images page: the images of all nodes. */
import type { NodeImage } from "../../src/console-server/types.ts";
import type { PinnedImageRow } from "../../src/diagnostics/rows/types.ts";
import { Ago, ServiceLinks, Table } from "../components/common.tsx";
import { isUsed, Listing, NodeLinks, Removal, Users, usersText, useStored } from "../components/storage.tsx";
import { matches, parseFilter } from "../filter.ts";
import { byName, bytes, list } from "../format.ts";
import { useTopic } from "../subscriptions.ts";

export function ImagesPage() {
  const stored = useStored<NodeImage>("images");
  const terms = parseFilter(stored.filter, ["name", "id", "node", "user"]);
  const services = [...useTopic("services").rows.values()];
  /** No registry has such an image, so a service or its rollback depends on the nodes' copies. */
  const pinnedBy = (id: string) =>
    services
      .filter(({ pinnedImages = {} }) =>
        Object.values<readonly PinnedImageRow[]>(pinnedImages)
          .flat()
          .some((image) => image.id === id),
      )
      .map(({ name }) => name);
  const warningFor = (id: string) => {
    const users = pinnedBy(id);
    return users.length > 0 ? `No registry has it, and ${list(users)} needs it to run or roll back.` : "";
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
      neededBy: union([pinnedBy(id), ...copies.map((copy) => copy.namedBy)]),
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
          user: usersText({ ...one, services: [...one.services, ...one.neededBy] }),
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
                {!isUsed(image) && image.neededBy.length > 0 ? (
                  <span class="soft">
                    no container; needed to run or roll back <ServiceLinks names={image.neededBy} />
                  </span>
                ) : (
                  <Users users={image} />
                )}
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
