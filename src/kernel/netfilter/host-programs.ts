/** Runs the host's own nft and iptables programs to list the rules that were written with them. */
import { execFile } from "node:child_process";
import { basename } from "node:path";
import { findProgram } from "../../base/process/programs.ts";

export const firewallSpawning = { encoding: "utf8", timeout: 30_000, maxBuffer: 1 << 28 } as const;

export const findFirewallProgram = (name: string): string | undefined =>
  findProgram(name, `${process.env.PATH}:/usr/sbin:/sbin`);

/**
 * Runs a program and returns its output, or undefined if the program is missing. Throws if it fails, for example on a
 * table that it cannot print.
 */
export async function listWith(program: string | undefined, args: readonly string[]): Promise<string | undefined> {
  if (!program) return undefined;
  return await new Promise((resolve, reject) => {
    execFile(program, args, firewallSpawning, (error, stdout, stderr) => {
      if (!error) return resolve(stdout);
      const detail = error.signal ?? (stderr.trim().split("\n")[0] || `status ${error.code}`);
      reject(new Error(`${basename(program)} ended with ${detail}`));
    });
  });
}

/**
 * Lists another program's table, with or without the elements of its named sets. It runs the host's `nft`, because
 * libnftables would read all the elements into this process anyway, and load the host's iptables extensions.
 */
export const listForeignTable = (table: string, withElements = false): Promise<string | undefined> =>
  listWith(findFirewallProgram("nft"), ["--stateless", ...(withElements ? [] : ["--terse"]), `list table ${table}`]);

export const saveIpset = (name: string): Promise<string | undefined> =>
  listWith(findFirewallProgram("ipset"), ["save", name]);
