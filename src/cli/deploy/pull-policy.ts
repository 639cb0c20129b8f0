/** Interprets `pull_policy` and the flags `--pull` and `--no-build`. Pure. */
import { invalid } from "../../base/errors.ts";
import { parseDuration } from "../../base/time/duration.ts";
import type { ComposeProject, ComposeService } from "./translate/project.ts";

export interface ImageFlags {
  /** The services to pull, or true for all. */
  readonly pull?: true | readonly string[];
  readonly build?: boolean;
  readonly withRegistryAuth?: boolean;
  readonly dryRun?: boolean;
}

const DAY_MS = 24 * 3_600_000;
const periods: Readonly<Record<string, string>> = { daily: "1d", weekly: "1w" };

export const isPullRequested = ({ pull }: ImageFlags, service: string): boolean =>
  pull === true || (pull?.includes(service) ?? false);

export function checkPullFlag({ pull }: ImageFlags, { services }: ComposeProject): void {
  const unknown = pull === true ? undefined : pull?.find((name) => !Object.hasOwn(services, name));
  if (unknown === undefined) return;
  const known = Object.keys(services).join(", ");
  throw invalid(`--pull ${unknown}: no such service is enabled; name some of ${known}, or none to pull all`);
}

export const mayPull = ({ image, pull_policy }: ComposeService): boolean =>
  image !== "" && pull_policy !== "never" && pull_policy !== "build";

/** Whether the service is built even if a registry has its image. Only a `pull_policy` can prefer that image. */
export const prefersBuild = (source: ComposeService, flags: ImageFlags): boolean =>
  source.build !== undefined && flags.build !== false && (source.pull_policy === "" || !mayPull(source));

/** The age of the manager's tag at which the file asks for another pull, or undefined if it never does. */
export function refreshAgeMs({ pull_policy: policy }: ComposeService): number | undefined {
  if (policy === "always" || policy === "refresh") return 0;
  const period = periods[policy] ?? /^every_(.+)/.exec(policy)?.[1];
  const inSeconds = (_: string, count: string, unit: string) =>
    `${(Number(count) * (unit === "w" ? 7 : 1) * DAY_MS) / 1000}s`;
  return period === undefined ? undefined : parseDuration(period.replace(/(\d+)([dw])/g, inSeconds));
}
