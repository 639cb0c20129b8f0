/** `skein service release`: gives up the data of pinned slots, so that they can start on other nodes. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import type { ReleaseView } from "../diagnostics/inspect/types.ts";
import { storageName } from "../swarm/volumes/storage.ts";
import { confirmChange } from "./confirm.ts";
import { print } from "./follow.ts";
import type { SlotName } from "./volume-moves.ts";

export interface SlotReleaseFlags {
  readonly hold?: boolean;
  readonly yes?: boolean;
}

export async function requestRelease(
  target: EngineAddress,
  slots: readonly SlotName[],
  hold: boolean,
  dryRun: boolean,
) {
  const [only] = slots.length === 1 && !dryRun ? slots : [];
  // Managers of 0.7 have only the route for one slot.
  const request = only
    ? {
        path: `/skein/v1/services/${encodeURIComponent(only.service)}/release?slot=${only.slot}${hold ? "&hold=1" : ""}`,
      }
    : { path: "/skein/v1/slots/release", body: { slots, hold, dryRun } };
  return ((await call(target, { method: "POST", ...request })) as ReleaseView).released;
}

/** Scripts are not asked. */
export async function releaseNamedSlots(
  target: EngineAddress,
  slots: readonly SlotName[],
  { hold = false, yes = false }: SlotReleaseFlags,
): Promise<void> {
  const givenUp = process.stdin.isTTY && !yes ? await requestRelease(target, slots, hold, true) : [];
  for (const { service, slot, source, node } of givenUp)
    print(`${service}.${slot} gives up ${storageName(source)}${node && ` on ${node}`}`);
  if (givenUp.length > 0) await confirmChange(hold ? "Wait for a restore instead?" : "Start without this data?");
  for (const pin of await requestRelease(target, slots, hold, false)) {
    const state = pin.node === "" ? "was not restored" : `remains on ${pin.node}`;
    print(`released ${pin.service}.${pin.slot}; ${storageName(pin.source)} ${state}`);
  }
  for (const { service, slot } of hold ? slots : [])
    print(`${service}.${slot} starts when a restore job has filled its volumes`);
}
