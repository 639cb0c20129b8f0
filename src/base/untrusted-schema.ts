/** Validates untrusted messages from other nodes against Zod schemas, with bounded memory. */
import * as z from "zod";

/**
 * Returns undefined if the value does not match. Zod's `parse` describes every mismatch, which for a list of empty
 * objects takes two thousand times the memory of the message. `validate` stops at the first wrong type.
 */
export const parseIfMatching = <Output>(schema: z.ZodType<Output>, value: unknown): Output | undefined =>
  z.validate(schema, value) ? schema.parse(value) : undefined;

/** Like `parseIfMatching`, but a mismatch is an error. */
export function parseNodeResponse<Output>(schema: z.ZodType<Output>, response: unknown): Output {
  const parsed = parseIfMatching(schema, response);
  if (parsed === undefined) throw new Error("the node's response has an invalid format");
  return parsed;
}
