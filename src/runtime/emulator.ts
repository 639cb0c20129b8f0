/** Detects whether binfmt_misc has an emulator for another architecture. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { formatPlatform, hostPlatform, type Platform } from "../base/platform.ts";

const REGISTERED = "/proc/sys/fs/binfmt_misc";

/** The two bytes of ELF's e_machine field, as they appear in binfmt_misc magic numbers. */
const machines: Readonly<Record<string, string>> = {
  "386": "0300",
  amd64: "3e00",
  arm: "2800",
  arm64: "b700",
  loong64: "0201",
  mips64le: "0800",
  ppc64le: "1500",
  riscv64: "f300",
  s390x: "0016",
};
/** Additional architectures that a CPU runs natively. */
const related: Readonly<Record<string, string>> = { amd64: "386", arm64: "arm" };

/** Returns why this host cannot run programs for a platform, or undefined if it can. */
export function missingEmulator(platform: Platform, registered: readonly string[] = readRegistered()) {
  const host = hostPlatform();
  const { architecture } = platform;
  if (architecture === host.architecture || related[host.architecture] === architecture) return undefined;
  const machine = machines[architecture];
  if (machine !== undefined && registered.some((entry) => emulates(entry, machine))) return undefined;
  return (
    `this host (${formatPlatform(host)}) cannot run programs for ${formatPlatform(platform)}: ` +
    "no emulator is registered; on Debian, install qemu-user-static"
  );
}

/**
 * An entry lists "enabled", the interpreter, flags, offset and magic number. Bytes 18 and 19 of the magic number are
 * the machine.
 */
const emulates = (entry: string, machine: string): boolean =>
  /^enabled$/m.test(entry) && /^magic ([0-9a-f]+)$/m.exec(entry)?.[1]?.slice(36, 40) === machine;

function readRegistered(): string[] {
  try {
    const names = readdirSync(REGISTERED).filter((name) => name !== "register" && name !== "status");
    return names.map((name) => readFileSync(join(REGISTERED, name), "utf8"));
  } catch {
    // binfmt_misc is not mounted, or an entry was just removed.
    return [];
  }
}
