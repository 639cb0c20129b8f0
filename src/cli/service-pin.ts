/** `skein service pin` and `unpin`: make a service's replicas stay on the nodes of their volumes, or end that. */
import { Command } from "commander";
import { call } from "../base/engine-client.ts";
import { invalid } from "../base/errors.ts";
import type { ServicePinView } from "../diagnostics/inspect/types.ts";
import { storageName } from "../swarm/volumes/storage.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { print } from "./follow.ts";
import { writeStderr } from "./output.ts";

const descriptions = {
  pin: "keep each slot of SERVICE on its node, also for bind mounts and volumes with options; overrides its label, restarts nothing",
  unpin: "let SERVICE start on another node without its data, as suits a cache; overrides the default and its label",
};

function printState({ service, pinnedBy, pins, multipleWriters, warnings }: ServicePinView): void {
  if (pins.length === 0) print(`${service} is ${pinnedBy.length > 0 ? "pinned" : "not pinned"}`);
  for (const { slot, source, node } of pins) print(`${service}.${slot} is pinned to ${storageName(source)} on ${node}`);
  if (multipleWriters) print(`${service} allows multiple writers`);
  for (const warning of warnings) writeStderr(`warning: ${warning}\n`);
}

export function pinCommand(action: keyof typeof descriptions): Command {
  const command = new Command(action);
  if (action === "pin") {
    command.option("--multiple-writers", "declare that several tasks may safely write to its volumes at once");
  }
  return command
    .argument("<service>")
    .description(descriptions[action])
    .option("--json", "print the result as JSON")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (service: string, flags: EngineFlags & { json?: boolean; multipleWriters?: boolean }) => {
      if (!/^[^.]+$/.test(service))
        throw invalid(`expected the name of a service, not '${service}': ${action} applies to all of its slots`);
      const query = flags.multipleWriters ? "?multipleWriters=1" : "";
      const path = `/skein/v1/services/${encodeURIComponent(service)}/${action}${query}`;
      const view = (await call(engineOf(flags), { method: "POST", path })) as ServicePinView;
      if (flags.json) print(JSON.stringify(view, null, 2));
      else printState(view);
    });
}
