/** Detach keys: the key sequence that leaves an attached terminal without stopping the process. */
import { invalid } from "../../../base/errors.ts";

const defaultKeys = Buffer.from([0x10, 0x11]);

/** "ctrl-p,ctrl-q" or "a,b" as bytes; "" is the default. */
export function parseDetachKeys(text: string): Buffer {
  if (text === "") return defaultKeys;
  const bytes: number[] = [];
  for (const key of text.split(",")) {
    if (/^ctrl-[a-z]$/.test(key)) bytes.push(key.charCodeAt(5) - 96);
    else if (/^ctrl-[@[\\\]^_]$/.test(key)) bytes.push(key.charCodeAt(5) - 64);
    else if (key.length === 1 && key.charCodeAt(0) < 128) bytes.push(key.charCodeAt(0));
    else throw invalid(`Invalid detach keys (${text}) provided`);
  }
  return Buffer.from(bytes);
}

/**
 * Scans input for the detach sequence. `push` returns the bytes to forward. A partial match is held back until the
 * sequence completes or fails.
 */
export class DetachScanner {
  readonly #keys: Buffer;
  #matched = 0;

  constructor(keys: Buffer) {
    this.#keys = keys;
  }

  push(input: Uint8Array): { pass: Buffer; detached: boolean } {
    const pass: number[] = [];
    for (const byte of input) {
      if (byte === this.#keys[this.#matched]) {
        if (++this.#matched === this.#keys.length) return { pass: Buffer.from(pass), detached: true };
        continue;
      }
      if (this.#matched > 0) pass.push(...this.#keys.subarray(0, this.#matched));
      this.#matched = byte === this.#keys[0] ? 1 : 0;
      if (this.#matched === 0) pass.push(byte);
      else if (this.#keys.length === 1) return { pass: Buffer.from(pass), detached: true };
    }
    return { pass: Buffer.from(pass), detached: false };
  }
}
