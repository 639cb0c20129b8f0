/** The flags of a test run that the tests themselves read. test/README.md describes them. */
import { parseArgs } from "node:util";

/** Carries the flags from the runner to every process of the run. */
export const FLAGS_VARIABLE = "SKEIN_TEST_FLAGS";

const inputs = [
  "runtime",
  "encryption",
  "debian",
  "package",
  "buildx",
  "promises",
  "stacks",
  "scenario",
  "case",
] as const;

export interface TestFlags {
  long?: boolean;
  seed?: number;
  rounds?: number;
  docker?: boolean;
  update?: boolean;
  verbose?: boolean;
  keep?: boolean;
  with: Partial<Record<(typeof inputs)[number], string>>;
}

const options = {
  long: { type: "boolean" },
  seed: { type: "string" },
  rounds: { type: "string" },
  docker: { type: "boolean" },
  update: { type: "boolean" },
  verbose: { type: "boolean" },
  keep: { type: "boolean" },
  with: { type: "string", multiple: true },
} as const;

export const flags: TestFlags = JSON.parse(process.env[FLAGS_VARIABLE] ?? '{"with":{}}');

export function integer(flag: string, text: string, least: number): number {
  if (/^\d{1,15}$/.test(text) && Number(text) >= least) return Number(text);
  throw new Error(`--${flag} takes an integer of at least ${least}, not "${text}"`);
}

function input(text: string): [string, string] {
  const [, name = "", value = ""] = /^(\w+)=(.+)$/.exec(text) ?? [];
  if (inputs.some((known) => known === name)) return [name, value];
  throw new Error(`--with takes NAME=VALUE, where NAME is one of ${inputs.join(", ")}; not "${text}"`);
}

/** Separates these flags from the other arguments of a command line. */
export function parseFlags(args: readonly string[]): { given: TestFlags; rest: string[] } {
  const own = parseArgs({ args, options, strict: false, tokens: true }).tokens.flatMap((token) => {
    if (token.kind !== "option" || !Object.hasOwn(options, token.name)) return [];
    return token.inlineValue === false ? [token.index, token.index + 1] : [token.index];
  });
  const { seed, rounds, ...values } = parseArgs({ args: args.filter((_, at) => own.includes(at)), options }).values;
  const given: TestFlags = { ...values, with: Object.fromEntries(values.with?.map(input) ?? []) };
  if (seed !== undefined) given.seed = integer("seed", seed, 0);
  if (rounds !== undefined) given.rounds = integer("rounds", rounds, 1);
  return { given, rest: args.filter((_, at) => !own.includes(at)) };
}

/** Applies the flags among `args` to this process and its descendants, and returns the other arguments. */
export function applyFlags(args: readonly string[]): string[] {
  const { given, rest } = parseFlags(args);
  Object.assign(flags, given, { with: { ...flags.with, ...given.with } });
  process.env[FLAGS_VARIABLE] = JSON.stringify(flags);
  return rest;
}
