/** The runner's command line. */
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { applyFlags, flags, integer } from "../support/flags.ts";
import { changesTests, Progress } from "./progress.ts";
import { defaultResultsFile } from "./results.ts";
import { defaultSlots } from "./scheduler.ts";
import { select } from "./selection.ts";
import { isTier, root, tiers } from "./tiers.ts";

export const USAGE = `usage: test/run.ts [--tier ${Object.keys(tiers).join("|")}] [--list] [--jobs N] [--verbose] [--long] [--seed N]
                   [--rounds N] [--docker] [--update] [--keep] [--with NAME=VALUE]
                   [--resume] [--since COMMIT] [--budget MINUTES] [--status] [--results FILE] [PART|PATTERN]...
test/README.md describes the flags.`;

/** Longer timers overflow. */
const MAX_BUDGET_MINUTES = 30_000;

function whyUnrecorded(tier: string | undefined): string | undefined {
  if (tier !== "extended") return "needs --tier extended";
  if (changesTests(flags)) return "cannot be combined with --seed, --rounds, --docker, --update or --with";
  return existsSync(join(root, ".git")) ? undefined : "needs a git repository";
}

export function parseCommandLine(args: readonly string[]) {
  const { values, positionals } = parseArgs({
    args: applyFlags(args),
    allowPositionals: true,
    options: {
      tier: { type: "string" },
      jobs: { type: "string" },
      list: { type: "boolean" },
      help: { type: "boolean" },
      resume: { type: "boolean" },
      since: { type: "string" },
      budget: { type: "string" },
      status: { type: "boolean" },
      results: { type: "string" },
    },
  });
  const { tier, jobs, list, help, ...recording } = values;
  if (tier !== undefined && !isTier(tier)) throw new Error(`there is no tier "${tier}"`);
  const obstacle = whyUnrecorded(tier);
  const [given] = Object.keys(recording);
  if (obstacle && given) throw new Error(`--${given} ${obstacle}`);
  const { resume, since, budget, status, results = defaultResultsFile() } = recording;
  const budgetMs =
    budget === undefined ? undefined : Math.min(integer("budget", budget, 1), MAX_BUDGET_MINUTES) * 60_000;
  return {
    parts: select(tier, positionals),
    withChecks: positionals.length === 0 && (tier ?? "default") === "default",
    slots: jobs === undefined ? defaultSlots : integer("jobs", jobs, 1),
    list,
    help,
    status,
    resume: resume || since !== undefined,
    budgetMs,
    progress: obstacle ? undefined : new Progress(root, { file: resolve(results), since, budgetMs }),
  };
}
