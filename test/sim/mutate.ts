/**
 * Measures how many faults in the orchestrator and the scheduler the default seeds find:
 *
 *     bin/node test/sim/mutate.ts [--seed N] [--count N] [--rounds N] [ID…]
 *
 * A mutation makes one condition always true or always false. `--seed` chooses `--count` of them, and IDs select the
 * survivors of an earlier run. No file is changed: all are compiled in, and switched on one at a time. A mutation is tried
 * only with the seeds in which its condition has the other value, and only until one of them fails.
 */
import assert from "node:assert/strict";
import { hash } from "node:crypto";
import { globSync, readFileSync } from "node:fs";
import { registerHooks } from "node:module";
import { parseArgs } from "node:util";
import ts from "@typescript/typescript6";
import { integer } from "../support/flags.ts";

const MANAGER = `${import.meta.dirname}/../../src/swarm/manager`;
/** A mutation is switched off after this many uses in one virtual instant, since it may have made a loop endless. */
const MAX_USES = 20_000;

interface Mutation {
  /** It outlasts edits elsewhere in the file. */
  readonly id: string;
  readonly file: string;
  readonly node: ts.Node;
  readonly value: boolean;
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
      found.push({ id: hash("sha1", `${file} ${node.getText()} ${earlier}`).slice(0, 8), file, node, value });
    }
    node.forEachChild(visit);
  };
  ts.createSourceFile(file, readFileSync(`${MANAGER}/${file}`, "utf8"), ts.ScriptTarget.Latest, true).forEachChild(
    visit,
  );
  return found;
}

function instrumented(source: string, mutations: readonly Mutation[]): string {
  const insertions = mutations.flatMap(({ id, node, value }) => [
    { at: node.getStart(), end: node.end, text: `mutated("${id}", ${value}, ` },
    { at: node.end, end: node.end, text: ")" },
  ]);
  return insertions
    .sort((a, b) => b.at - a.at || a.end - b.end)
    .reduce((result, { at, text }) => result.slice(0, at) + text + result.slice(at), source);
}

function report({ id, file, node, value }: Mutation, outcome: string): void {
  const line = node.getSourceFile().getLineAndCharacterOfPosition(node.getStart()).line + 1;
  console.log(`${id} ${file}:${line}: \`${node.getText().replace(/\s+/g, " ")}\` is ${value}: ${outcome}`);
}

const { values, positionals: ids } = parseArgs({
  allowPositionals: true,
  options: {
    seed: { type: "string", default: "1" },
    count: { type: "string", default: "20" },
    rounds: { type: "string", default: "200" },
  },
});
const all = globSync("{orchestrator,scheduler}/*.ts", { cwd: MANAGER }).flatMap(mutationsIn);
const rank = ({ id }: Mutation) => hash("sha1", `${values.seed} ${id}`);
const chosen =
  ids.length > 0
    ? ids.map((id) => all.find((one) => one.id === id) ?? assert.fail(`no mutation has the ID ${id}`))
    : all.sort((a, b) => rank(a).localeCompare(rank(b))).slice(0, integer("count", values.count, 1));

let run = { active: "", at: 0, uses: 0, reached: new Set<string>() };
Reflect.set(globalThis, "mutated", (id: string, value: boolean, actual: unknown) => {
  if (Boolean(actual) === value) return actual;
  run.reached.add(id);
  if (run.at !== Date.now()) Object.assign(run, { at: Date.now(), uses: 0 });
  return id === run.active && ++run.uses < MAX_USES ? value : actual;
});
registerHooks({
  load(url, context, next) {
    const [loaded, own] = [next(url, context), chosen.filter(({ file }) => url.endsWith(`/manager/${file}`))];
    return own.length > 0 ? { ...loaded, source: instrumented(String(loaded.source), own) } : loaded;
  },
});
const { scenarioOf } = await import("./explore.ts");
const { simulate } = await import("./simulate.ts");

async function play(seed: number, active: string) {
  run = { active, at: 0, uses: 0, reached: new Set() };
  const { violations, log } = await simulate(scenarioOf(seed));
  return { invariant: violations[0]?.invariant, log: log.join("\n"), reached: run.reached };
}

const survivors = new Map(chosen.map((mutation) => [mutation, { reached: 0, changed: [] as number[] }]));
for (let seed = 1; seed <= integer("rounds", values.rounds, 1) && survivors.size > 0; seed++) {
  const original = await play(seed, "");
  assert.equal(original.invariant, undefined, `seed ${seed} fails without a mutation`);
  for (const [mutation, seeds] of survivors) {
    if (!original.reached.has(mutation.id)) continue;
    const { invariant, log } = await play(seed, mutation.id);
    seeds.reached++;
    if (log !== original.log) seeds.changed.push(seed);
    if (!invariant) continue;
    report(mutation, `found by seed ${seed} (${invariant})`);
    survivors.delete(mutation);
  }
}
for (const [mutation, { reached, changed }] of survivors)
  report(
    mutation,
    `SURVIVED ${reached} seeds, and changed the event log of ${changed.length} [${changed.slice(0, 5)}]`,
  );
console.log(`found ${chosen.length - survivors.size} of ${chosen.length}, chosen from ${all.length}`);
