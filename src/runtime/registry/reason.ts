/** The reason that a registry or token server gives for an error response. */
import * as z from "zod";
import { bodyOf, type Response } from "./http.ts";
import { parseLimitedJson } from "../../base/budget.ts";

const errorBody = z.object({
  errors: z.array(z.object({ code: z.string().nullish(), message: z.string().nullish() })).optional(),
  /** Docker Hub's token server puts its reason here. */
  details: z.string().optional(),
});

/** Consumes the body and returns a reason such as "denied: the account is locked", or undefined if it gives none. */
export async function registryErrorReason(response: Response): Promise<string | undefined> {
  try {
    const { errors: [first] = [], details } = errorBody.parse(parseLimitedJson(await bodyOf(response)));
    if (!first) return details && response.status === 401 ? `unauthorized: ${details}` : details;
    return [first.code?.toLowerCase().replaceAll("_", " "), first.message].filter(Boolean).join(": ");
  } catch {
    return undefined;
  }
}
