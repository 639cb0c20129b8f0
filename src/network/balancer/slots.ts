/**
 * The places of a service's tasks in the map that deals connections to them: 0 to one less than their number, without a gap. In their
 * own order, a task that comes or goes would move half of the others, in the table of each container that can call the service.
 * Here it moves about as many as the logarithm of their number, and the places are still a function of the tasks alone.
 */
import { crc32 } from "node:zlib";

/** Of a linear congruential generator that meets every number of 32 bits. */
const FACTOR = 1_664_525;
const INCREMENT = 1_013_904_223;

/**
 * Each address has its own row of wishes, and takes the first that exists and is free. The rows are those of the next power of two:
 * where the number of addresses passes one, all move.
 */
export function inSlots(addresses: readonly string[]): string[] {
  const { length } = addresses;
  const shift = Math.clz32(length);
  const slots = new Array<string>(length).fill("");
  for (const address of addresses) {
    let state = crc32(address);
    do state = (Math.imul(state, FACTOR) + INCREMENT) >>> 0;
    while (slots[state >>> shift] !== "");
    slots[state >>> shift] = address;
  }
  return slots;
}
