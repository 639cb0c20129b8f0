/**
 * Replaces the process-wide sources of time and randomness for the duration of a run. IDs and jitter then follow from the
 * seed wherever the product draws them, also in code that is added later.
 */
import crypto from "node:crypto";
import { getEventListeners } from "node:events";
import { syncBuiltinESMExports } from "node:module";
import os from "node:os";
import { BulkScheduler } from "../../../src/base/bulk.ts";

/** Time slices never run out, so where the product yields does not depend on the speed of the machine. */
export function withoutTimeSlices(): Disposable {
  performance.now = () => 0;
  return { [Symbol.dispose]: () => void Reflect.deleteProperty(performance, "now") };
}

function removeListeners(signal: AbortSignal): void {
  for (const listener of getEventListeners(signal, "abort")) signal.removeEventListener("abort", listener as never);
}

export function replaceAmbient(random: () => number, now: () => number): Disposable {
  const undo = new DisposableStack();
  const replace = <T extends object>(object: T, key: keyof T, value: unknown) => {
    const original = object[key];
    Object.assign(object, { [key]: value });
    undo.defer(() => void Object.assign(object, { [key]: original }));
  };
  undo.defer(syncBuiltinESMExports);
  replace(crypto, "randomBytes", (size: number) => Buffer.alloc(size).map(() => random() * 256));
  replace(Math, "random", random);
  replace(Date, "now", now);
  undo.use(withoutTimeSlices());
  // Virtual time would advance while a stream waits for the next event-loop iteration.
  replace(BulkScheduler.prototype, "yielder", () => () => undefined);
  replace(os, "cpus", () => Array(4));
  replace(os, "totalmem", () => 8 * 2 ** 30);
  // Every cancellation creates an error, and its stack trace is most of the cost.
  replace(Error, "stackTraceLimit", 2);
  // Node.js keeps a combined signal while it has a listener, and a run ends without stopping its daemons.
  const any = AbortSignal.any;
  replace(AbortSignal, "any", (signals: AbortSignal[]) => undo.adopt(any(signals), removeListeners));
  syncBuiltinESMExports();
  return undo;
}
