/** `skein service`: service operations that the Docker CLI has no command for. */
import { Command, Option } from "commander";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { invalid } from "../base/errors.ts";
import { repin } from "./current-copy.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { serviceListCommand } from "./service-list.ts";
import { pinCommand } from "./service-pin.ts";
import { releaseNamedSlots, type SlotReleaseFlags } from "./service-release.ts";
import {
  cancelSlot,
  discardNestedOption,
  maxDowntimeOption,
  moveSlot,
  pinnedSlots,
  previewSlot,
  type SlotName,
  type VolumeMoveFlags,
  verifyOption,
} from "./volume-moves.ts";

/** Resolves SERVICE.SLOT, or the name of a service with one replica. After scaling down, its slot need not be 1. */
async function resolveSlot(target: EngineAddress, task: string): Promise<SlotName> {
  const [, service, slot] = /^([^.]+)(?:\.(\d{1,15})(?:\.[a-z0-9]+)?)?$/.exec(task) ?? [];
  if (service === undefined) throw invalid(`expected SERVICE.SLOT as docker service ps shows it, not '${task}'`);
  if (slot !== undefined) return { service, slot: Number(slot) };
  type ServiceJson = { ID: string; Spec: { Name: string; Mode: { Replicated?: { Replicas: number } } } };
  const { ID, Spec } = (await call(target, { path: `/services/${encodeURIComponent(service)}` })) as ServiceJson;
  const replicas = Spec.Mode.Replicated?.Replicas;
  if (replicas === undefined) throw invalid(`${Spec.Name} is not a replicated service, so it has no pinned slots`);
  const query = new URLSearchParams({ filters: JSON.stringify({ service: { [ID]: true } }) });
  const tasks = (await call(target, { path: `/tasks?${query}` })) as { Slot: number; DesiredState: string }[];
  const live = tasks.filter(({ DesiredState }) => ["ready", "running"].includes(DesiredState)).map(({ Slot }) => Slot);
  const pinned = async () => (await pinnedSlots(target)).filter((pin) => pin.serviceId === ID).map((pin) => pin.slot);
  const slots = [...new Set(live.length > 0 ? live : await pinned())].sort((a, b) => a - b);
  const [first = 1] = slots;
  if (replicas > 1 || slots.length > 1)
    throw invalid(
      `${Spec.Name} has ${Math.max(replicas, slots.length)} slots; name one, such as ${Spec.Name}.${first}`,
    );
  return { service: Spec.Name, slot: first };
}

const slotArgument = ["<task>", "SERVICE.SLOT, or only SERVICE if it has one replica"] as const;

type MoveCommandFlags = VolumeMoveFlags & EngineFlags & { dryRun?: boolean; cancel?: boolean };

export function serviceCommand(): Command {
  const command = new Command("service").description("manage services that are pinned to the nodes of their volumes");
  command.addCommand(serviceListCommand()).addCommand(pinCommand("pin")).addCommand(pinCommand("unpin"));
  command
    .command("move")
    .argument(...slotArgument)
    .argument("[node]")
    .description("move SERVICE.SLOT with its volumes to another node; without a node, to the least busy one that fits")
    .option(
      "--dry-run",
      "only show the sizes, the free space and what would restart; exits with 1 if it would be refused",
    )
    .addOption(new Option("--cancel", "cancel the slot's move unless it is committed").conflicts("dryRun"))
    .option(...maxDowntimeOption)
    .option(...verifyOption)
    .option(...discardNestedOption)
    .option("--json", "print the result as JSON, and the progress on standard error")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (task: string, node: string | undefined, flags: MoveCommandFlags) => {
      if (node === "") throw invalid("the node's name is empty");
      const target = engineOf(flags);
      const slot = await resolveSlot(target, task);
      if (flags.cancel) await cancelSlot(target, slot, flags);
      else if (flags.dryRun) await previewSlot(target, slot, node, flags);
      else await moveSlot(target, slot, node, flags);
    });
  command
    .command("repin")
    .argument(...slotArgument)
    .argument("<node>")
    .description(
      "pin SERVICE.SLOT to a node that already has its data, such as a host that has rejoined; copies nothing",
    )
    .option(
      "--force",
      "accept volumes that are not known to have the slot's data; on its own node, start it without its files",
    )
    .option(...hostOption)
    .option(...contextOption)
    .action(async (task: string, node: string, flags: EngineFlags & { force?: boolean }) => {
      const target = engineOf(flags);
      await repin(target, await resolveSlot(target, task), node, flags.force);
    });
  command
    .command("release")
    .argument("<task...>", slotArgument[1])
    .description("let each pinned SERVICE.SLOT start on another node, without the data in its volumes")
    .option("--hold", "keep it from starting until a restore job has filled its volumes")
    .option("-y, --yes", "do not ask for confirmation")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (tasks: string[], flags: EngineFlags & SlotReleaseFlags) => {
      const target = engineOf(flags);
      await releaseNamedSlots(
        target,
        await Promise.all([...new Set(tasks)].map((task) => resolveSlot(target, task))),
        flags,
      );
    });
  return command;
}
