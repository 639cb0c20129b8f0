/**
 * Manages this machine's `net.ipv4.ip_forward` across concurrent labs. The first lab saves the original value and the
 * last one restores it.
 */
import { globSync, rmSync } from "node:fs";
import { readFileIfAny, writeFileAtomic } from "../base/storage/file.ts";
import { readSysctl, writeSysctl } from "../kernel/sysctl.ts";

export const FORWARDING_KEY = "net.ipv4.ip_forward";
const SAVED_VALUE_FILE = "/run/skein/forwarding";

/** Enables forwarding and saves the original value, unless another lab already did. */
export function holdForwarding(): void {
  if (readFileIfAny(SAVED_VALUE_FILE) === undefined)
    writeFileAtomic(SAVED_VALUE_FILE, readSysctl(FORWARDING_KEY).trim(), 0o644);
  writeSysctl(FORWARDING_KEY, "1");
}

const anyLab = (): boolean => globSync("/run/skein/*/lab.json").length > 0;

/**
 * Restores the original value if no lab remains. A lab deletes its state before calling this, so when two labs stop
 * concurrently, the later one sees none.
 */
export function releaseForwarding(): void {
  const before = readFileIfAny(SAVED_VALUE_FILE);
  if (before === undefined || anyLab()) return;
  if (before === "0" || before === "1") writeSysctl(FORWARDING_KEY, before);
  rmSync(SAVED_VALUE_FILE, { force: true });
  // A lab that started concurrently may have enabled forwarding just before the restore above.
  if (!anyLab()) return;
  writeFileAtomic(SAVED_VALUE_FILE, before, 0o644);
  holdForwarding();
}
