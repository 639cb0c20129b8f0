/** The API's documents for `skein service ls`. The console shares them, so this file imports nothing. */

export interface SlotVolumeView {
  /** A volume's name, the path of a bind mount, or where a pinned task has an anonymous volume. */
  readonly source: string;
  readonly kind: "local" | "bind" | "plugin" | "network" | "anonymous";
  /** The node that the volume is pinned to, or else where the slot last used it. Absent before the first start. */
  readonly node?: { readonly id: string; readonly name: string; readonly state: SlotNodeState };
  /**
   * `pending` means that the volume will be pinned once the slot has started. `held` means that the slot was released
   * from `node` and waits for a restore. `displaced` means that the data is known not to be on `node`.
   */
  readonly pin: "pinned" | "pending" | "held" | "displaced" | "none";
  /**
   * Present if the volume holds a database that the slot writes, or wrote. It is known from the `node`'s report, from the
   * `image`'s name until then, or from the `label` skein.placement.writers=single, which names no server.
   */
  readonly database?: { readonly server: string; readonly knownFrom: "node" | "image" | "label" };
  readonly dataId?: string;
  readonly generation?: number;
  /** The volumes on other nodes that have the same data ID. Old copies are listed separately. */
  readonly otherCopies: readonly { readonly node: string; readonly nodeId: string; readonly superseded: boolean }[];
  /** The copies that moves and restores have set aside, oldest first. */
  readonly oldCopies: readonly SlotOldCopy[];
}

export type SlotNodeState = "ready" | "paused" | "drained" | "unknown" | "down" | "left" | "removed";

export interface SlotOldCopy {
  readonly id: string;
  readonly node: string;
  readonly nodeId: string;
  readonly bytes: number;
}

export interface StatefulSlotView {
  /** The slot's name, such as "db.1". In global mode, the node's name replaces the number. */
  readonly name: string;
  readonly service: string;
  readonly serviceId: string;
  readonly slot: number;
  /** Absent for a pinned slot that was scaled away. `message` says why the task waits or has failed. */
  readonly task?: { readonly id: string; readonly state: string; readonly message: string };
  /** Empty if the service is not pinned. */
  readonly pinnedBy: readonly ("command" | "label" | "default")[];
  /** `skein deploy` has created the service. It sets the pin's label, which the file need not have. */
  readonly isFromCompose?: boolean;
  readonly volumes: readonly SlotVolumeView[];
}

export interface StatefulSlotList {
  /** Sorted by service and slot. */
  readonly slots: readonly StatefulSlotView[];
  /** The nodes whose old copies are missing from the list. */
  readonly unreachable: readonly { readonly node: string; readonly reason: string }[];
  /** The volumes that have a pin, also of removed services. */
  readonly pinnedVolumes?: readonly string[];
  /** The pins of removed services, as of a stack that is down. */
  readonly leftoverPins?: readonly { readonly source: string; readonly service: string; readonly nodeId: string }[];
}
