/** The Volumes page: the stateful slots, the old copies, and the volumes of all nodes. */
import { useState } from "preact/hooks";
import type { AcrossNodes, ListedVolume } from "../../src/console-server/types.ts";
import type { StatefulSlotList, StatefulSlotView } from "../../src/swarm/volumes/slot-views.ts";
import { ONCE, useApi } from "../api.ts";
import { useIsManager } from "../capabilities.ts";
import { Ago, Failure, ServiceLinks, Table } from "../components/common.tsx";
import { OldCopies } from "../components/old-copies.tsx";
import { SlotTable } from "../components/stateful-slots.tsx";
import { copyRole, type VolumeUse, volumeUses } from "../copies.ts";
import {
  isUsed,
  Listing,
  NodeLinks,
  Removal,
  STORAGE_REFRESH_MS,
  Users,
  usersText,
  useStored,
} from "../components/storage.tsx";
import { matches, parseFilter } from "../filter.ts";
import { byName, bytes, clock, list } from "../format.ts";

export function VolumesPage() {
  const stored = useStored<ListedVolume>("volumes");
  const slots = useApi<StatefulSlotList>(useIsManager() ? "/api/slots?oldCopies" : "", stored.tick, STORAGE_REFRESH_MS);
  const [measured, setMeasured] = useState(0);
  // Measuring reads every directory, so it runs only on request, and again once a move or a restore has replaced data.
  const copies = slots.value?.slots.flatMap(({ volumes }) =>
    volumes.flatMap(({ oldCopies }) => oldCopies.map(({ id }) => id)),
  );
  const seals = stored.items.flatMap(({ node, name, sealed }) => (sealed ? `${node.id}/${name}` : []));
  const sizes = useApi<AcrossNodes<readonly ListedVolume[]>>(
    measured > 0 ? `/api/volumes?sizes&${stored.nodes}` : "",
    [measured, copies, seals],
    ONCE,
  );
  const sizeOf = new Map(
    (sizes.isCurrent ? sizes.value?.nodes : undefined)?.flatMap(({ id, value = [] }) =>
      value.map(({ name, size, sealed }) => [`${id}/${name}`, sealed ? undefined : size]),
    ),
  );
  const uses = volumeUses(slots.value?.slots ?? []);
  const terms = parseFilter(stored.filter, ["name", "node", "stack", "driver", "user"]);
  const volumes = stored.items
    .filter((one) =>
      matches(
        {
          name: isAnonymous(one) ? `${one.name} (anonymous)` : one.name,
          node: one.node.name,
          stack: one.stack,
          driver: one.driver,
          user: isTombstone(one)
            ? `tombstone: the data has moved to ${one.sealed?.movedTo}`
            : (one.sealed?.reason ??
              `${usersText({ ...one, services: [...one.services, ...one.neededBy] })} ${copyRole(one.node.id, uses.get(one.name))?.text ?? ""}`),
        },
        terms,
      ),
    )
    .sort((a, b) => Number(isAnonymous(a)) - Number(isAnonymous(b)) || byName(a, b) || byName(a.node, b.node));
  const listed = new Map(stored.items.map((volume) => [volume.name, volume]));
  // A volume on a node that is down is not listed.
  const driverOf = (name: string) => listed.get(name)?.driver ?? (uses.has(name) ? "local" : "");
  const isShown = (name: string, node: { id: string; name: string } | undefined, user: string) =>
    (stored.nodes.size === 0 || stored.nodes.has("node", node?.id ?? "")) &&
    matches(
      { name, node: node?.name ?? "", stack: listed.get(name)?.stack ?? "", driver: driverOf(name), user },
      terms,
    );
  const hasShownVolume = (slot: StatefulSlotView) =>
    slot.volumes.some(({ source, node }) => isShown(source, node, slot.name));
  const shownSlots = slots.value?.slots.filter(hasShownVolume) ?? [];
  const sections = (
    <>
      <Failure text={slots.error} />
      {shownSlots.length > 0 && (
        <section aria-label="Stateful slots">
          <h2>Stateful slots</h2>
          <SlotTable slots={shownSlots} />
        </section>
      )}
      <OldCopies uses={uses} isShown={isShown} tick={stored.tick} refresh={stored.refresh} />
      <h2>On the nodes</h2>
    </>
  );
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
      before={sections}
    >
      <Failure text={sizes.error} />
      {sizes.isCurrent && <p class="soft">Sizes were measured at {clock(sizes.at)}.</p>}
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
                <UsedBy volume={volume} nodeId={node.id} uses={uses.get(name)} />
              </td>
              <td class="tight">
                {!volume.sealed &&
                  (size !== undefined ? bytes(size) : measured > 0 && (sizes.isCurrent ? "unknown" : "…"))}
              </td>
              <td class="soft">{volume.driver}</td>
              <td class="soft tight">
                <Ago at={volume.created} />
              </td>
              <td class="actions">
                {(isTombstone(volume) || (!isUsed(volume) && !volume.sealed)) && (
                  <Removal
                    effect={isTombstone(volume) ? "This removes only the tombstone. An old copy stays." : undefined}
                    warning={removalWarning(volume, copyRole(node.id, uses.get(name)))}
                    type="volume"
                    name={name}
                    copies={[{ node, references: [name] }]}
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

const isTombstone = ({ sealed }: ListedVolume) => sealed?.movedTo !== undefined;
const isAnonymous = ({ name }: ListedVolume) => /^[0-9a-f]{64}$/.test(name);

/** Stopped containers still refer to a copy that their slot has left, so they do not show which one is current. */
function UsedBy({
  volume,
  nodeId,
  uses,
}: {
  readonly volume: ListedVolume;
  readonly nodeId: string;
  readonly uses: readonly VolumeUse[] | undefined;
}) {
  const { sealed, neededBy } = volume;
  if (sealed?.movedTo !== undefined) return <span class="soft">tombstone: the data has moved to {sealed.movedTo}</span>;
  if (sealed) return <span class="warn">{sealed.reason}</span>;
  const role = copyRole(nodeId, uses);
  return (
    <>
      {!isUsed(volume) && neededBy.length > 0 ? (
        <span class="soft">
          no container; needed to run or roll back <ServiceLinks names={neededBy} />
        </span>
      ) : (
        <Users users={volume} />
      )}
      {role && <span class={`why ${role.isCurrent ? "good" : "warn"}`}>{role.text}</span>}
    </>
  );
}

function removalWarning(volume: ListedVolume, role: ReturnType<typeof copyRole>): string {
  const { neededBy } = volume;
  if (isTombstone(volume)) return "A container that uses this name on this node then gets an empty volume.";
  if (role?.isCurrent) return `This is the ${role.text}.`;
  return neededBy.length > 0 ? `It may hold the data of ${list(neededBy)}.` : "";
}
