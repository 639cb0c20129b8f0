/** Ends a stack's history. */
import { stackOf } from "../specs/start-order.ts";
import { internalSecrets, putInternalSecret } from "../store/internal-secrets.ts";
import type { Transaction } from "../store/transaction.ts";
import { liveLock } from "./lock.ts";
import { releaseRecordName, storedReleases } from "./records.ts";

/** Removes a stack's releases with its last service, unless a deploy is replacing all of its services. */
export function removeReleasesOfEmptyStack(tx: Transaction, stack: string, now: number): void {
  if (stack === "" || tx.all("service").some(({ spec }) => stackOf(spec) === stack)) return;
  const source = { internalSecrets: (prefix: string) => internalSecrets(tx, prefix) };
  const latest = storedReleases(source, stack).at(-1);
  if (latest && !latest.result && !latest.services && latest.lock === liveLock(source, stack, now)?.id) return;
  for (const { name } of internalSecrets(tx, releaseRecordName(stack, ""))) putInternalSecret(tx, name, undefined);
}
