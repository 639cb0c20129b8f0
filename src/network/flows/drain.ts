/** Reads and empties the flow sets of one namespace (`../plan/flow-sets.ts`). */
import type { FlowSample } from "../../base/policy/flows.ts";
import { fromBytes } from "../../kernel/sockets/inet.ts";
import { flowFamilies, flowSet, type FlowVerdict, flowVerdicts, lostCounter } from "../plan/flow-sets.ts";
import { TABLE_PREFIX } from "../plan/nft-table.ts";
import type { OpenNamespace } from "../reconcile/namespaces.ts";

/** A flow by its plain addresses. */
export interface AddressFlow extends Pick<FlowSample, "port" | "count"> {
  readonly source: string;
  readonly destination: string;
  readonly protocol: Exclude<FlowSample["protocol"], "dns">;
  readonly verdict: FlowVerdict;
}

const protocols = new Map<number, AddressFlow["protocol"]>([
  [1, "ping"],
  [6, "tcp"],
  [17, "udp"],
  [58, "ping"],
  [132, "sctp"],
]);

/** The fields of a key are padded to four bytes each. */
function decode(key: Buffer): Omit<AddressFlow, "verdict" | "count"> {
  const size = (key.length - 8) / 2;
  return {
    source: fromBytes(key.subarray(0, size)),
    destination: fromBytes(key.subarray(size, 2 * size)),
    protocol: protocols.get(key.readUInt8(2 * size)) ?? "other",
    port: key.readUInt16BE(2 * size + 4),
  };
}

/** A connection that arrives between reading an element and deleting it is not counted, but its flow was just seen. */
export function drain(open: Pick<OpenNamespace, "nft" | "aboutToChange" | "forget">): {
  flows: AddressFlow[];
  lost: number;
} {
  const { nft } = open;
  const flows: AddressFlow[] = [];
  let lost = 0;
  for (const table of nft.tables().filter(({ name }) => name.startsWith(TABLE_PREFIX))) {
    for (const verdict of flowVerdicts) {
      const overflow = nft.takeCounter(table, lostCounter(verdict));
      if (overflow === undefined) break;
      lost += overflow;
      for (const set of flowFamilies.map((family) => flowSet(verdict, family))) {
        const elements = nft.countedElements(table, set);
        if (elements.length === 0) continue;
        // A dump repeats elements if the set grows meanwhile.
        const distinct = [...new Map(elements.map((one) => [one.key.toString("latin1"), one])).values()];
        open.aboutToChange();
        nft.deleteElements(
          table,
          set,
          distinct.map(({ key }) => key),
        );
        open.forget();
        for (const { key, packets } of distinct) flows.push({ ...decode(key), verdict, count: Math.max(1, packets) });
      }
    }
  }
  return { flows, lost };
}
