/**
 * The lock that lets one deploy of a stack run at a time. It is a lease that the client renews. It orders clients and
 * protects no data: the versions of the objects do that.
 */
import { conflict } from "../../base/errors.ts";
import type { LockRequest } from "../../base/stacks/types.ts";
import type { ControlApi } from "../types.ts";
import { decodeLock, LOCK_PREFIX, type LockRecord, lockRecordName, type ReleaseSource } from "./records.ts";

/** Assumes that the managers' clocks agree within 30 s. Otherwise a renewed lease can look expired. */
const LEASE_MS = 45_000;
/** Clients poll more often, to notice a takeover. */
const RENEWAL_MS = 10_000;

type LockStore = Pick<ControlApi, "internalSecrets" | "putInternalSecret" | "catchUp">;

/** Another manager may have written the time, or this one before its clock was set back. */
const ageOf = ({ renewedMs }: LockRecord, now: number): number => Math.abs(now - renewedMs);

function storedLock(control: ReleaseSource, stack: string) {
  const name = lockRecordName(stack);
  const stored = control.internalSecrets(name).find((secret) => secret.name === name);
  return { name, version: stored?.version ?? 0n, lock: stored && decodeLock(stored.data) };
}

export function liveLock(control: ReleaseSource, stack: string, now: number): LockRecord | undefined {
  const { lock } = storedLock(control, stack);
  return lock && ageOf(lock, now) < LEASE_MS ? lock : undefined;
}

/** Throws unless the lock is still that of `id`. An expired lease counts as long as no other client has taken it. */
export function requireLock(control: LockStore, stack: string, id: string): LockRecord {
  const { lock } = storedLock(control, stack);
  if (lock?.id === id) return lock;
  throw conflict(
    `${lock ? `a ${lock.action} by ${lock.user}` : "another deploy or a rollback"} has taken over ${stack}`,
  );
}

/** Takes or renews the lock. Returns its holder instead if the caller must wait. */
export async function takeLock(
  control: LockStore,
  stack: string,
  { id, user, action, isWaiting, step }: LockRequest,
  now: number,
): Promise<LockRecord | undefined> {
  if (step === "renew") requireLock(control, stack, id);
  const { name, version, lock } = storedLock(control, stack);
  const own = lock?.id === id ? lock : undefined;
  const other = own ? undefined : liveLock(control, stack, now);
  if (other && !(action === "rollback" && other.isWaiting)) return other;
  if (step === "probe" || (own?.isWaiting === isWaiting && ageOf(own, now) < RENEWAL_MS)) return undefined;
  const next: LockRecord = { id, user, action, isWaiting, sinceMs: own?.sinceMs ?? now, renewedMs: now };
  try {
    await control.putInternalSecret(name, Buffer.from(JSON.stringify(next)), version);
  } catch (error) {
    // Another client may have been faster, through another manager.
    await control.catchUp(AbortSignal.timeout(RENEWAL_MS));
    if (storedLock(control, stack).version === version) throw error;
    return await takeLock(control, stack, { id, user, action, isWaiting, step }, now);
  }
  return undefined;
}

/** Also removes the locks that killed clients have left on any stack. */
export async function dropLock(control: LockStore, id: string, now: number): Promise<void> {
  for (const { name, data, version } of control.internalSecrets(LOCK_PREFIX)) {
    const lock = decodeLock(data);
    if (lock.id === id || ageOf(lock, now) > 100 * LEASE_MS) await control.putInternalSecret(name, undefined, version);
  }
}
