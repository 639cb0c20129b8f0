/** Encryption of overlay networks as people see it: by which keys hosts send, and what was dropped for being in clear. Pure. */
import { isObject } from "../../base/collections/object.ts";
import type { XfrmState } from "../../kernel/types.ts";
import { type IpsecKey, sendingKey, sorted, spiOf, stateId } from "../plan/ipsec.ts";
import type { EncryptionInfo, HostKeys } from "./types.ts";

/** Keys are told by their numbers, which only grow. */
export function keysOf(
  own: string,
  host: string,
  keys: readonly IpsecKey[],
  states: ReadonlyMap<string, XfrmState>,
): HostKeys {
  const ring = sorted(keys);
  const stateOf = (src: string, dst: string, { lamportTime }: IpsecKey) =>
    states.get(stateId({ dst, spi: spiOf(src, dst, lamportTime) }));
  const sending = sendingKey(ring);
  const heard = ring.findLast((key) => (stateOf(host, own, key)?.packets ?? 0) > 0);
  return {
    sends: sending && stateOf(own, host, sending) ? String(sending.lamportTime) : "",
    receives: heard ? String(heard.lamportTime) : "",
  };
}

const within = (value: unknown, ...path: readonly string[]): unknown =>
  path.reduce<unknown>((at, name) => (isObject(at) ? at[name] : undefined), value);
const numberAt = (value: unknown, ...path: readonly string[]): number => Number(within(value, ...path) ?? 0);

/** Packets that a named counter of a table has seen; `table`: libnftables' listing. */
export const countedBy = (table: readonly unknown[], name: string): number =>
  numberAt(
    table.find((item) => within(item, "counter", "name") === name),
    "counter",
    "packets",
  );

/** The elements of a table's sets that count packets. */
export function sendersIn(table: readonly unknown[]): { host: string; packets: number }[] {
  const elements = table.flatMap((item) => {
    const found = within(item, "set", "elem");
    return Array.isArray(found) ? found.filter((one) => within(one, "elem", "counter") !== undefined) : [];
  });
  return elements.map((one) => ({
    host: String(within(one, "elem", "val")),
    packets: numberAt(one, "elem", "counter", "packets"),
  }));
}

/** `table`: that of `drop-plaintext.ts`; `policyDrops`: what the kernel's policies blocked. */
export const dropped = (
  table: readonly unknown[],
  policyDrops: number,
): Pick<EncryptionInfo, "blocked" | "refused"> => ({
  blocked: policyDrops + countedBy(table, "blocked"),
  refused: { total: countedBy(table, "refused"), from: sendersIn(table) },
});

/** A line of /proc/net/xfrm_stat. */
export const statOf = (text: string, name: string): number =>
  Number(new RegExp(`^${name}\\s+(\\d+)$`, "m").exec(text)?.[1] ?? 0);
