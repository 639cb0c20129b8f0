/** The managers write to services and nodes too, so a client's update may find its version outdated. */
import { messageOf } from "./errors.ts";
import { systemClock } from "./time/clock.ts";
import { retryOnError } from "./time/repeat.ts";

const MAX_ATTEMPTS = 5;

/** `update` must read the object again. */
export const retryOnVersionConflict = <T>(update: () => Promise<T>): Promise<T> =>
  retryOnError(update, {
    clock: systemClock,
    delayMs: 0,
    shouldRetry: (error, attempt) => attempt < MAX_ATTEMPTS && messageOf(error).includes("out of sequence"),
  });
