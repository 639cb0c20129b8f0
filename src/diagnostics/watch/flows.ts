/** The watch topics `flows` and `flows:SERVICE`, which poll the flow log. On a manager they cover the whole swarm. */
import { messageOf } from "../../base/errors.ts";
import { flowId } from "../../base/policy/flows.ts";
import type { FlowLog } from "../flows/types.ts";
import type { RowSource } from "./row-source.ts";
import type { FlowRow } from "./types.ts";

export function flowsSource(log: FlowLog, service: string): RowSource {
  let rows = new Map<string, FlowRow>();
  const closed = new AbortController();
  return {
    ids: () => [...rows.keys()],
    row: (id) => rows.get(id),
    touched: () => [],
    sample: async () => {
      const { flows, lost, warnings } = await log
        .report({ service }, closed.signal)
        .catch((error) => ({ flows: [], lost: 0, warnings: [messageOf(error)] }));
      const all: FlowRow[] = [
        { id: "status", lost, warnings },
        ...flows.map((flow) => ({ id: flowId(flow), ...flow })),
      ];
      rows = new Map(all.map((row) => [row.id, row]));
    },
    close: async () => closed.abort(),
  };
}
