/** `skein service ls`: lists the slots (replicas) of stateful services, and the nodes that have their data. */
import { Command } from "commander";
import { call, type EngineAddress, engineRequest } from "../base/engine-client.ts";
import { invalid } from "../base/errors.ts";
import type { StatefulSlotList } from "../swarm/volumes/slot-views.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { slotsText } from "./show/slots.ts";
import { writeStderr, writeStdout } from "./output.ts";

const pathOf = (service: string) => `/skein/v1/slots?${new URLSearchParams({ service })}`;

/**
 * Requests the slots again, this time with their old copies, unless no slot has a local volume. Prints a warning for
 * each node that did not report its old copies.
 */
export async function withOldCopies(
  target: EngineAddress,
  service: string,
  slots: StatefulSlotList["slots"],
): Promise<StatefulSlotList> {
  if (!slots.some(({ volumes }) => volumes.some(({ kind }) => kind === "local"))) return { slots, unreachable: [] };
  const list = (await call(target, { path: `${pathOf(service)}&oldCopies=1`, timeoutMs: 0 })) as StatefulSlotList;
  for (const { node, reason } of list.unreachable)
    writeStderr(`skein: old copies on ${node} are not listed: ${reason}\n`);
  return list;
}

export function serviceListCommand(): Command {
  return new Command("ls")
    .argument("[service]")
    .description("list the stateful slots with their volumes, nodes, pins, databases and old copies")
    .option("--json", "print JSON")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (service: string | undefined, flags: EngineFlags & { json?: boolean }) => {
      if (service === "") throw invalid("the service's name is empty");
      const target = engineOf(flags, "read");
      const { slots } = (await engineRequest(target, pathOf(service ?? ""))) as StatefulSlotList;
      const list = await withOldCopies(target, service ?? "", slots);
      writeStdout(
        flags.json ? `${JSON.stringify(list, undefined, 2)}\n` : slotsText(list.slots) || "no stateful slots\n",
      );
    });
}
