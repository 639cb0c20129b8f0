/** The Images page: the images of all nodes. */
import type { NodeImage } from "../../src/console-server/types.ts";
import { Ago, ServiceLinks, Table } from "../components/common.tsx";
import { isUsed, Listing, NodeLinks, Removal, Users, usersText, useStored } from "../components/storage.tsx";
import { matches, parseFilter } from "../filter.ts";
import { byName, bytes, list } from "../format.ts";

function removalWarning(users: readonly string[], isPinned: boolean): string {
  if (users.length === 0) return "";
  const need = `${list(users)} ${users.length === 1 ? "needs" : "need"} it to run or roll back.`;
  return isPinned ? `No registry has it, and ${need}` : need;
}

export function ImagesPage() {
  const stored = useStored<NodeImage>("images");
  const terms = parseFilter(stored.filter, ["name", "id", "node", "user"]);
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
      neededBy: union(copies.map((copy) => copy.neededBy)),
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
                    warning={removalWarning(
                      image.neededBy,
                      copies.some(({ isPinned }) => isPinned),
                    )}
                    name={name}
                    // The engine refuses to remove an image by its ID while it has several tags, and each node has its own.
                    copies={copies.map(({ node, names: tags }) => ({
                      node,
                      references: tags.length > 1 ? tags : [short],
                    }))}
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
