/** The Volumes page: the stateful slots, the old copies, and the volumes of all nodes. */
import { useState } from "preact/hooks";
import type { AcrossNodes, ListedVolume } from "../../src/console/types.ts";
import type { StatefulSlotList, StatefulSlotView } from "../../src/swarm/volumes/slot-views.ts";
import { useApi } from "../api.ts";
import { useIsManager } from "../capabilities.ts";
import { Ago, Failure, ServiceLinks, Table } from "../components/common.tsx";
import { OldCopies } from "../components/old-copies.tsx";
import { SlotTable } from "../components/stateful-slots.tsx";
import { copyRole, type VolumeUse, volumeUses } from "../copies.ts";
import { isUsed, Listing, NodeLinks, Removal, Users, usersText, useStored } from "../components/storage.tsx";
import { matches, parseFilter } from "../filter.ts";
import { byName, bytes, list } from "../format.ts";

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
          user:
            one.sealed?.movedTo !== undefined
              ? "tombstone"
              : usersText({ ...one, services: [...one.services, ...one.mountedBy] }),
        },
        terms,
      ),
    )
    .sort((a, b) => Number(isAnonymous(a)) - Number(isAnonymous(b)) || byName(a, b) || byName(a.node, b.node));
  const slots = useApi<StatefulSlotList>(useIsManager() ? "/api/slots?oldCopies" : "", stored.tick);
  const uses = volumeUses(slots.value?.slots ?? []);
  const stackOf = new Map(stored.items.map(({ name, stack }) => [name, stack]));
  const isShown = (name: string, node: { id: string; name: string } | undefined, user: string) =>
    (stored.nodes.size === 0 || stored.nodes.has("node", node?.id ?? "")) &&
    matches({ name, node: node?.name ?? "", stack: stackOf.get(name) ?? "", user }, terms);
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
                {!volume.sealed && (size !== undefined ? bytes(size) : measured > 0 && (sizes.value ? "unknown" : "…"))}
              </td>
              <td class="soft">{volume.driver}</td>
              <td class="soft tight">
                <Ago at={volume.created} />
              </td>
              <td class="actions">
                {!isUsed(volume) && !volume.sealed && (
                  <Removal
                    warning={removalWarning(volume, copyRole(node.id, uses.get(name)))}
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
  const { sealed, mountedBy } = volume;
  if (sealed?.movedTo !== undefined) return <span class="soft">tombstone: the data has moved to {sealed.movedTo}</span>;
  if (sealed) return <span class="warn">{sealed.reason}</span>;
  const role = copyRole(nodeId, uses);
  return (
    <>
      {!isUsed(volume) && mountedBy.length > 0 ? (
        <span class="soft">
          no container; in the spec of <ServiceLinks names={mountedBy} />
        </span>
      ) : (
        <Users users={volume} />
      )}
      {role && <span class={`why ${role.isCurrent ? "good" : "warn"}`}>{role.text}</span>}
    </>
  );
}

function removalWarning({ mountedBy }: ListedVolume, role: ReturnType<typeof copyRole>): string {
  if (role?.isCurrent) return `This is the ${role.text}.`;
  return mountedBy.length > 0 ? `It may hold the data of ${list(mountedBy)}.` : "";
}
