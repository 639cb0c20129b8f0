/** The host's own firewall programs, which can print the rules that were written with them. */
import { execFile } from "node:child_process";
import { findProgram } from "../../base/process/programs.ts";

export const firewallSpawning = { encoding: "utf8", timeout: 30_000, maxBuffer: 1 << 28 } as const;

export const findFirewallProgram = (name: string): string | undefined =>
  findProgram(name, `${process.env.PATH}:/usr/sbin:/sbin`);

/** Undefined if the program is missing or exits with an error, as for a table that is gone or that it cannot print. */
export async function listWith(program: string | undefined, args: readonly string[]): Promise<string | undefined> {
  if (!program) return undefined;
  return await new Promise((resolve, reject) => {
    execFile(program, args, firewallSpawning, (error, stdout) => {
      if (error && typeof error.code !== "number") reject(error);
      else resolve(error ? undefined : stdout);
    });
  });
}

/**
 * Lists another program's table without the elements of its named sets. In this process, libnftables would still read
 * them all, and would load the host's iptables extensions.
 */
export const listForeignTable = (table: string): Promise<string | undefined> =>
  listWith(findFirewallProgram("nft"), ["--stateless", "--terse", `list table ${table}`]);
