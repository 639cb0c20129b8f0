/** Diagnoses a DNS name that belongs to several services or containers. Pure. */
import type { SourcePlan } from "../../network/trace/protocol.ts";
import { listOf } from "./listeners.ts";
import { broken, type TraceVerdict } from "./types.ts";

/**
 * Every service of a stack has its short name, such as `db`, as an alias, so stacks on a common network can collide by
 * accident for a client whose own stack lacks the name. That case yields a "broken" verdict. Any other shared alias is presumably
 * intended, and yields only a note.
 */
export function sharedName(
  { owners, stack }: SourcePlan,
  asked: string,
): { verdict?: TraceVerdict; note: string } | undefined {
  const answers = owners.filter(({ isAnswer }) => isAnswer);
  const hidden = owners.filter(({ name }) => !answers.some((answer) => answer.name === name));
  if (answers.length + hidden.length < 2) return undefined;
  const alias = asked.toLowerCase().replace(/^tasks\./, "");
  const byStacks = answers.map(({ name }) => name).filter((name) => name.toLowerCase().endsWith(`_${alias}`));
  const own = owners.find(({ name }) => name.toLowerCase() === `${stack}_${alias}`.toLowerCase());
  const meaning = `${asked} is the name of ${listOf(answers.map(({ name }) => name))} on network ${answers[0]?.network}`;
  const remedy = `connect to the full name, such as ${own?.name ?? byStacks[0]}, or rename one of them`;
  if (byStacks.length > 1) {
    const problem = `${meaning}, so connections go to ${answers.length > 2 ? "any" : "either"} of them`;
    return { verdict: broken("ambiguous-name", problem, remedy), note: "" };
  }
  if (own && hidden.includes(own) && byStacks.length > 0) {
    const problem = `${meaning}, which DNS searches first, so connections never go to ${own.name} on ${own.network}`;
    return { verdict: broken("ambiguous-name", problem, remedy), note: "" };
  }
  const others = listOf(hidden.map(({ name, network }) => `${name} on ${network}`));
  return { note: `${meaning}${others && `, and also of ${others}, which DNS does not return`}` };
}
