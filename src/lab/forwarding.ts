/**
 * This machine's IPv4 forwarding while labs are up. The first lab notes what it was, the last one gives it back; in
 * between, a lab that goes must not take it from the others.
 */
import { globSync, rmSync } from "node:fs";
import { readFileIfAny, writeFileAtomic } from "../base/storage/file.ts";
import { readSysctl, writeSysctl } from "../kernel/sysctl.ts";

export const FORWARDING_KEY = "net.ipv4.ip_forward";
const NOTE = "/run/skein/forwarding";

/** Switches forwarding on for a lab. */
export function holdForwarding(): void {
  if (readFileIfAny(NOTE) === undefined) writeFileAtomic(NOTE, readSysctl(FORWARDING_KEY).trim(), 0o644);
  writeSysctl(FORWARDING_KEY, "1");
}

const anyLab = (): boolean => globSync("/run/skein/*/lab.json").length > 0;

/** Gives it back when no lab is there. A lab forgets its state first: of two that go at once, the later one then sees none. */
export function releaseForwarding(): void {
  const before = readFileIfAny(NOTE);
  if (before === undefined || anyLab()) return;
  if (before === "0" || before === "1") writeSysctl(FORWARDING_KEY, before);
  rmSync(NOTE, { force: true });
  // One that came meanwhile may have switched it on just before it was switched off here.
  if (!anyLab()) return;
  writeFileAtomic(NOTE, before, 0o644);
  holdForwarding();
}
