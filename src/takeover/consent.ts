/** The user's consent to the findings whose verdict is `confirm`: to all of them, or to each by its ID. */
import { hash } from "node:crypto";
import { SkeinError } from "../base/errors.ts";
import type { TakeoverFinding } from "./swarm/types.ts";

/** `true` accepts every finding. */
export type AcceptedFindings = true | readonly string[];

/** It depends only on what the finding says, so a consent never covers one that appears later. */
export const findingId = ({ object, problem }: TakeoverFinding): string =>
  hash("sha256", `${object}: ${problem}`).slice(0, 8);

export function requireConsent(findings: readonly TakeoverFinding[], accepted: AcceptedFindings, engine: string): void {
  if (accepted === true) return;
  const ids = findings.filter(({ verdict }) => verdict === "confirm").map(findingId);
  const open = [...new Set(ids)].filter((id) => !accepted.includes(id));
  if (open.length === 0) return;
  throw new SkeinError("forbidden", `some findings need your consent (${open.join(", ")}); ${engine} is unchanged`, {
    hint: "resolve them, or repeat the command with --accept-finding ID for each, or with --accept for all",
  });
}
