/** Limits the memory and work that one input from a container, an image, a registry or a node can cause. */
import { invalid } from "./errors.ts";

/** An allowance that all parts of one job draw from, so that many small parts cannot add up to too much. */
export class InputBudget {
  #remaining: number;
  readonly #refusal: string;

  /** `refusal` is the error message for an input that exceeds the limit. */
  constructor(limit: number, refusal: string) {
    this.#remaining = limit;
    this.#refusal = refusal;
  }

  /**
   * Takes `amount` from the budget, before the allocation or the work. Throws on every call once the limit is exceeded.
   */
  spend(amount: number): void {
    if (!this.trySpend(amount)) throw invalid(this.#refusal);
  }

  /** Like `spend`, but returns false instead of throwing, for work that can be left out. */
  trySpend(amount: number): boolean {
    this.#remaining -= amount;
    return this.#remaining >= 0;
  }
}

/** Reads a stream into memory, and stops reading as soon as it exceeds `limit` bytes. */
export async function readLimited(source: AsyncIterable<Uint8Array>, limit: number, refusal: string): Promise<Buffer> {
  const budget = new InputBudget(limit, refusal);
  const parts: Uint8Array[] = [];
  for await (const part of source) {
    budget.spend(part.length);
    parts.push(part);
  }
  return Buffer.concat(parts);
}

/** High enough for the config of an image that exposes every TCP and UDP port, which has 131,070 such values. */
const MAX_JSON_VALUES = 200_000;

/**
 * Refuses a JSON document with more than `limit` values, without parsing it. Parsing and validating a tiny value takes
 * hundreds of times its size, so a limit on bytes is not enough. `maxDepth` limits the nesting.
 */
export function checkJsonValues(bytes: Uint8Array, limit = MAX_JSON_VALUES, maxDepth = limit): void {
  if (bytes.length <= Math.min(limit, maxDepth)) return;
  const budget = new InputBudget(limit, `the document is too large: more than ${limit} values`);
  let isInString = false;
  let previous = "";
  let depth = 0;
  for (let at = 0; at < bytes.length; at++) {
    const char = String.fromCharCode(bytes[at] ?? 0);
    if (isInString) {
      if (char === "\\") at++;
      isInString = char !== '"';
    } else if (char > " ") {
      const startsValue = previous === "," || previous === "[" || previous === "{";
      if (startsValue && char !== "]" && char !== "}") budget.spend(1);
      if (char === "]" || char === "}") depth--;
      else if ((char === "[" || char === "{") && ++depth > maxDepth)
        throw invalid(`the document is nested more than ${maxDepth} levels deep`);
      isInString = char === '"';
      previous = char;
    }
  }
}

/** Parses untrusted JSON from an image, a registry or a node, with a limit on the number of values. */
export function parseLimitedJson(bytes: Uint8Array): unknown {
  checkJsonValues(bytes);
  return JSON.parse(Buffer.from(bytes).toString("utf8"));
}
