/**
 * Measures how many faults in the planner and the scheduler the default seeds find:
 *
 *     bin/node test/sim/mutate.ts [--seed N] [--count N] [--rounds N] [ID…]
 *     bin/node test/sim/mutate.ts --rules [PATTERN…]
 *
 * A mutation makes one condition always true or always false. `--seed` chooses `--count` of them, and IDs select the
 * survivors of an earlier run. No file is changed: all are compiled in, and switched on one at a time. A mutation is tried
 * only with the seeds in which its condition has the other value, and only until one of them fails.
 *
 * `--rules` takes the mutations of `rule-mutations.ts` instead, or those whose clause contains a pattern. It also runs the
 * default comparisons, and exits with 1 if a mutation survives.
 */
import assert from "node:assert/strict";
import { hash } from "node:crypto";
import { globSync, readFileSync } from "node:fs";
import { registerHooks } from "node:module";
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { isDeepStrictEqual, parseArgs } from "node:util";
import ts from "@typescript/typescript6";
import { DEFAULT_COMPARISONS, DEFAULT_SEEDS } from "./default-seeds.ts";
import { integer } from "../support/flags.ts";
import { type RuleMutation, ruleMutations } from "./rule-mutations.ts";

const MANAGER = `${import.meta.dirname}/../../src/swarm/manager/deciding`;
/** A mutation is switched off after this many uses in one virtual instant, since it may have made a loop endless. */
const MAX_USES = 20_000;

interface Mutation {
  /** It outlasts edits elsewhere in the file. */
  readonly id: string;
  readonly file: string;
  readonly node: ts.Node;
  /** An expression, in which `actual` is the value of the original. */
  readonly replacement: string;
  readonly seed?: number | undefined;
}

const operatorOf = (node: ts.Node) => (ts.isBinaryExpression(node) ? node.operatorToken.getText() : "");
const isLogical = (node: ts.Node) => ["&&", "||"].includes(operatorOf(node));

/** Whether only the expression's truth matters. */
function isTested(node: ts.Node): boolean {
  const { parent } = node;
  if (ts.isIfStatement(parent)) return parent.expression === node;
  if (ts.isConditionalExpression(parent)) return parent.condition === node;
  if (operatorOf(parent) === "&&" && parent.getChildAt(0) === node) return true;
  return (isLogical(parent) || ts.isParenthesizedExpression(parent)) && isTested(parent);
}

function isCondition(node: ts.Node): boolean {
  if (!ts.isExpression(node) || isLogical(node) || ts.isParenthesizedExpression(node)) return false;
  return /^(?:[=!]==|[<>]=?)$/.test(operatorOf(node)) || isTested(node);
}

function mutationsIn(file: string): Mutation[] {
  const found: Mutation[] = [];
  const visit = (node: ts.Node) => {
    for (const value of isCondition(node) ? [true, false] : []) {
      const earlier = found.filter((one) => one.node.getText() === node.getText()).length;
      found.push({
        id: hash("sha1", `${file} ${node.getText()} ${earlier}`).slice(0, 8),
        file,
        node,
        replacement: `${value}`,
      });
    }
    node.forEachChild(visit);
  };
  parsed(file).forEachChild(visit);
  return found;
}

const parsed = (file: string): ts.SourceFile =>
  ts.createSourceFile(file, readFileSync(`${MANAGER}/${file}`, "utf8"), ts.ScriptTarget.Latest, true);

const oneLine = (node: ts.Node): string => node.getText().replace(/\s+/g, " ");

function located({ clause, file, from, to, seed }: RuleMutation): Mutation {
  const find = (node: ts.Node): ts.Node | undefined =>
    ts.isExpression(node) && oneLine(node) === from ? node : node.forEachChild(find);
  const node = find(parsed(file)) ?? assert.fail(`${file} no longer has \`${from}\`, for "${clause}"`);
  return { id: clause, file, node, replacement: to, seed };
}

function instrumented(source: string, mutations: readonly Mutation[]): string {
  const insertions = mutations
    .toSorted((a, b) => b.node.getWidth() - a.node.getWidth())
    .flatMap(({ id, node, replacement }, outerFirst) => [
      { at: node.getStart(), order: outerFirst, text: `mutated(${JSON.stringify(id)}, (actual) => (${replacement}), ` },
      { at: node.end, order: -1, text: ")" },
    ]);
  return insertions
    .sort((a, b) => b.at - a.at || b.order - a.order)
    .reduce((result, { at, text }) => result.slice(0, at) + text + result.slice(at), source);
}

function report({ id, file, node, replacement }: Mutation, outcome: string): void {
  const line = node.getSourceFile().getLineAndCharacterOfPosition(node.getStart()).line + 1;
  console.log(`${id} ${file}:${line}: \`${oneLine(node)}\` is ${replacement}: ${outcome}`);
}

const { values, positionals: ids } = parseArgs({
  allowPositionals: true,
  options: {
    seed: { type: "string", default: "1" },
    count: { type: "string", default: "20" },
    rules: { type: "boolean" },
    rounds: { type: "string", default: String(DEFAULT_SEEDS) },
  },
});
const all = values.rules
  ? ruleMutations.map(located)
  : globSync("{records,plan,orchestrator,scheduler}/**/*.ts", { cwd: MANAGER }).flatMap(mutationsIn);

function choose(): Mutation[] {
  const matching = (id: string) => all.filter((mutation) => mutation.id.includes(id));
  for (const id of ids) assert.ok(matching(id).length > 0, `no mutation has the ID ${id}`);
  if (ids.length > 0) return [...new Set(ids.flatMap(matching))];
  const rank = ({ id }: Mutation) => hash("sha1", `${values.seed} ${id}`);
  return values.rules
    ? all
    : all.sort((a, b) => rank(a).localeCompare(rank(b))).slice(0, integer("count", values.count, 1));
}
const chosen = choose();

let run = { active: "", at: 0, uses: 0, reached: new Set<string>() };
Reflect.set(globalThis, "mutated", (id: string, replacement: (actual: unknown) => unknown, actual: unknown) => {
  if (id !== run.active && (run.active !== "" || run.reached.has(id))) return actual;
  const value = replacement(actual);
  if (typeof value === "boolean" ? Boolean(actual) === value : isDeepStrictEqual(actual, value)) return actual;
  run.reached.add(id);
  if (run.at !== Date.now()) Object.assign(run, { at: Date.now(), uses: 0 });
  return id === run.active && ++run.uses < MAX_USES ? value : actual;
});
registerHooks({
  load(url, context, next) {
    const [loaded, own] = [
      next(url, context),
      chosen.filter(({ file }) => url === pathToFileURL(resolve(MANAGER, file)).href),
    ];
    return own.length > 0 ? { ...loaded, source: instrumented(String(loaded.source), own) } : loaded;
  },
});
const { scenarioOf } = await import("./explore.ts");
const { simulate } = await import("./simulate.ts");

const { compareRuns, settledScenarioOf } = await import("./compare.ts");

/** Returns the invariant that fails, if any. A negative seed is that of a comparison. */
async function play(seed: number, active: string) {
  run = { active, at: 0, uses: 0, reached: new Set() };
  const violation =
    seed < 0
      ? await compareRuns(await settledScenarioOf(-seed))
      : (await simulate(await scenarioOf(seed))).violations[0];
  return { invariant: violation?.invariant, reached: run.reached };
}

/** For each mutation, the number of seeds that have reached it. */
const survivors = new Map(chosen.map((mutation) => [mutation, 0]));

async function attempt(mutation: Mutation, seed: number): Promise<void> {
  const { invariant } = await play(seed, mutation.id);
  survivors.set(mutation, (survivors.get(mutation) ?? 0) + 1);
  if (!invariant) return;
  report(mutation, `found by seed ${seed} (${invariant})`);
  survivors.delete(mutation);
}

const upTo = (length: number) => Array.from({ length }, (_, at) => at + 1);
const generated = upTo(integer("rounds", values.rounds, 1));
// The scenarios of rollouts in a changing world are the most likely to find a fault in their rules.
const seeds = values.rules
  ? [
      ...generated.filter((seed) => seed % 4 === 3),
      ...upTo(DEFAULT_COMPARISONS).map((seed) => -seed),
      ...generated.filter((seed) => seed % 4 !== 3),
    ]
  : generated;

// `sim/seeds` and `sim/comparisons` show that these seeds pass without a mutation.
for (const mutation of chosen)
  if (mutation.seed && seeds.includes(mutation.seed)) await attempt(mutation, mutation.seed);
for (const seed of seeds) {
  if (survivors.size === 0) break;
  const { invariant, reached } = await play(seed, "");
  assert.equal(invariant, undefined, `seed ${seed} fails without a mutation`);
  for (const mutation of survivors.keys()) if (reached.has(mutation.id)) await attempt(mutation, seed);
}
for (const [mutation, reached] of survivors) report(mutation, `SURVIVED ${reached} seeds`);
console.log(`found ${chosen.length - survivors.size} of ${chosen.length}, chosen from ${all.length}`);
if (values.rules && survivors.size > 0) process.exitCode = 1;
