/**
 * The host's iptables programs. iptables-nft stores its rules in nftables, but only its own programs can print all of
 * them. iptables-legacy has separate tables in the kernel, and a packet must pass both.
 */
import { execFileSync, spawnSync } from "node:child_process";
import { hash } from "node:crypto";
import { realpathSync } from "node:fs";
import { readFileIfAny } from "../../base/storage/file.ts";
import { KernelError } from "../error.ts";
import * as libc from "../libc.ts";
import { findFirewallProgram as find, firewallSpawning as spawning, listWith } from "./host-programs.ts";

export type PolicyFamily = "ip" | "ip6";
export const policyFamilies = ["ip", "ip6"] as const;

const LOCK_TIMEOUT_S = 3;

/** The filter table of iptables-nft in the format of `iptables-save`; undefined if the program is missing. */
export async function saveNftFilter(family: PolicyFamily): Promise<string | undefined> {
  const program = find(`${family}tables-nft-save`) ?? (isLegacyDefault() ? undefined : find(`${family}tables-save`));
  return await listWith(program, ["-t", "filter"]);
}

/** Whether the command `iptables` is iptables-legacy. Each variant is one program, to which its commands are links. */
export function isLegacyDefault(): boolean {
  const program = find("iptables");
  try {
    return program !== undefined && /xtables(-legacy)?-multi$/.test(realpathSync.native(program));
  } catch {
    // A package upgrade is replacing the link.
    return false;
  }
}

const legacyProgram = (family: PolicyFamily, suffix: string) =>
  find(`${family}tables-legacy${suffix}`) ?? (isLegacyDefault() ? find(`${family}tables${suffix}`) : undefined);

/** Applies iptables commands to the legacy filter table in one transaction. */
export function changeLegacyFilter(family: PolicyFamily, commands: readonly string[]): void {
  const program = legacyProgram(family, "-restore") ?? `${family}tables-legacy-restore`;
  const input = ["*filter", ...commands, "COMMIT", ""].join("\n");
  execFileSync(program, ["--noflush", "--wait", String(LOCK_TIMEOUT_S)], { ...spawning, input, stdio: "pipe" });
}

const saved = new Map<PolicyFamily, { readonly digest: string; readonly text: string }>();

/**
 * The filter table of iptables-legacy in the format of `iptables-save`; undefined if the host does not use it. The
 * program runs only if the table has changed.
 */
export function saveLegacyFilter(family: PolicyFamily): string | undefined {
  const digest = legacyDigest(family);
  const known = saved.get(family);
  if (digest === known?.digest) return known.text;
  // Listing a table creates it, after which iptables-nft prints a warning with every listing.
  const program = digest !== "" || isLegacyDefault() ? legacyProgram(family, "-save") : undefined;
  if (!program) return undefined;
  const { status, stdout: text } = spawnSync(program, ["-t", "filter"], spawning);
  if (status !== 0) return undefined;
  saved.set(family, { digest, text });
  return text;
}

const SO_GET_INFO = 64;
const SO_GET_ENTRIES = 65;
/** The layouts of struct ipt_getinfo and struct ipt_get_entries. */
const INFO_BYTES = 84;
const INFO_SIZE_AT = 80;
const ENTRIES_SIZE_AT = 32;
const ENTRIES_AT = 40;
const COUNTER_BYTES = 16;
/** The socket options' level, and offsets in struct ipt_entry and struct ip6t_entry. */
const layouts = {
  ip: { domain: libc.AF_INET, level: 0, nextAt: 90, countersAt: 96 },
  ip6: { domain: libc.AF_INET6, level: 41, nextAt: 142, countersAt: 152 },
};

/**
 * Returns a hash of the legacy filter table without its counters, or "" if the table does not exist. The hash detects
 * changed rules, for which the kernel sends no notifications.
 */
export function legacyDigest(family: PolicyFamily): string {
  const { domain, level, nextAt, countersAt } = layouts[family];
  let fd: number | undefined;
  try {
    if (!readFileIfAny(`/proc/thread-self/net/${family}_tables_names`)?.includes("filter")) return "";
    fd = libc.socket(domain, libc.SOCK_DGRAM, 0);
    const request = Buffer.alloc(ENTRIES_AT);
    request.write("filter");
    const size = libc.getsockoptBytes(fd, level, SO_GET_INFO, INFO_BYTES, request).readUInt32LE(INFO_SIZE_AT);
    request.writeUInt32LE(size, ENTRIES_SIZE_AT);
    const table = libc.getsockoptBytes(fd, level, SO_GET_ENTRIES, ENTRIES_AT + size, request);
    for (let at = ENTRIES_AT; at < table.length; at += table.readUInt16LE(at + nextAt)) {
      table.fill(0, at + countersAt, at + countersAt + COUNTER_BYTES);
    }
    return hash("sha256", table);
  } catch (error) {
    // EAGAIN means that the table was replaced between the two requests. Other errors mean that this process cannot use
    // the table.
    return error instanceof KernelError && error.code === "EAGAIN" ? legacyDigest(family) : "";
  } finally {
    if (fd !== undefined) libc.close(fd);
  }
}
