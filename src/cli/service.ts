/** `skein service`: service operations that the Docker CLI has no command for. */
import { Command, Option } from "commander";
import { call } from "../base/engine-client.ts";
import { invalid } from "../base/errors.ts";
import type { ReleaseView } from "../diagnostics/inspect/types.ts";
import { storageName } from "../swarm/storage.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { print } from "./follow.ts";
import {
  cancelSlot,
  maxDowntimeOption,
  moveSlot,
  previewSlot,
  type SlotName,
  type VolumeMoveFlags,
  verifyOption,
} from "./volume-moves.ts";

function slotNameOf(task: string): SlotName {
  const [, service, slot] = /^([^.]+)\.(\d{1,15})(?:\.[a-z0-9]+)?$/.exec(task) ?? [];
  if (service === undefined) throw invalid(`expected SERVICE.SLOT as docker service ps shows it, not '${task}'`);
  return { service, slot: Number(slot) };
}

type MoveCommandFlags = VolumeMoveFlags & EngineFlags & { dryRun?: boolean; cancel?: boolean };

export function serviceCommand(): Command {
  const command = new Command("service").description("manage services that are pinned to the nodes of their volumes");
  command
    .command("move <task> [node]")
    .description("move SERVICE.SLOT with its volumes to another node; without a node, to the least busy one that fits")
    .option(
      "--dry-run",
      "only show the sizes, the free space and what would restart; exits with 1 if it would be refused",
    )
    .addOption(new Option("--cancel", "cancel the slot's move unless it is committed").conflicts("dryRun"))
    .option(...maxDowntimeOption)
    .option(...verifyOption)
    .option(...hostOption)
    .option(...contextOption)
    .action(async (task: string, node: string | undefined, flags: MoveCommandFlags) => {
      const [target, slot] = [engineOf(flags), slotNameOf(task)];
      if (node === "") throw invalid("the node's name is empty");
      if (flags.cancel) await cancelSlot(target, slot);
      else if (flags.dryRun) await previewSlot(target, slot, node, flags);
      else await moveSlot(target, slot, node, flags);
    });
  command
    .command("release <task>")
    .description("let SERVICE.SLOT start on another node, without the data in its volumes (label skein.placement.stay)")
    .option("--hold", "keep it from starting until a job with skein.volume.access=replace has restored its volumes")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (task: string, options: EngineFlags & { hold?: boolean }) => {
      const { service, slot } = slotNameOf(task);
      const path = `/skein/v1/services/${encodeURIComponent(service)}/release?slot=${slot}${options.hold ? "&hold=1" : ""}`;
      const target = engineOf(options);
      // An older manager would ignore `hold`. It lacks this route too.
      if (options.hold) await call(target, { path: "/skein/v1/pins" });
      const { released } = (await call(target, { method: "POST", path })) as ReleaseView;
      for (const pin of released) {
        print(`released ${pin.service}.${pin.slot}; ${storageName(pin.source)} remains on ${pin.node}`);
      }
      if (options.hold)
        print(`${service}.${slot} starts when a job with skein.volume.access=replace has restored its volumes`);
    });
  return command;
}
