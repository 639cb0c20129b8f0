/** Reads the counters in which the kernel accounts for discarded packets, by the names that `nstat` prints. */
import { readFileIfAny } from "../base/storage/file.ts";
import type { NetNs } from "./types.ts";

export type DropCounters = Record<string, number>;

const isDrop =
  /(?:Errors?|Errs|Discards?|Drops?|Fails|NoRoutes|NoPorts|Overflows|TruncatedPkts|ReversePathFilter|MD5\w+|Xfrm(?:In|Out)\w+)$/;
/** The columns of /proc/net/dev. Received frames of unknown protocols count as dropped, so that column is left out. */
const deviceColumns = { 2: "RX errors", 10: "TX errors", 11: "TX dropped" };

export function readDropCounters(ns: NetNs): DropCounters {
  const read = (name: string) => ns.run(() => readFileIfAny(`/proc/thread-self/net/${name}`) ?? "");
  const counters: DropCounters = {};
  const add = (name: string, value: string | undefined) => {
    if (Number(value) > 0) counters[name] = Number(value);
  };
  for (const [, group, names = "", values = ""] of (read("snmp") + read("netstat")).matchAll(
    /^(\w+): (.*)\n\1: (.*)$/gm,
  )) {
    const numbers = values.split(" ");
    for (const [at, name] of names.split(" ").entries()) if (isDrop.test(name)) add(group + name, numbers[at]);
  }
  for (const [, name = "", value] of (read("snmp6") + read("xfrm_stat")).matchAll(/^(\w+)\s+(\d+)$/gm))
    if (isDrop.test(name)) add(name, value);
  for (const [, device, values = ""] of read("dev").matchAll(/^\s*(\S+):\s*([\d ]+)$/gm)) {
    const numbers = values.split(/ +/);
    for (const [at, name] of Object.entries(deviceColumns)) add(`${name} of ${device}`, numbers[Number(at)]);
  }
  return counters;
}

/** Returns the counters that have increased, each with its increase. */
export const risenCounters = (before: DropCounters, after: DropCounters): DropCounters =>
  Object.fromEntries(
    Object.entries(after).flatMap(([name, value]) =>
      value > (before[name] ?? 0) ? [[name, value - (before[name] ?? 0)]] : [],
    ),
  );
