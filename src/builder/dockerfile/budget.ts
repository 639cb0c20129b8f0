/**
 * Limits the memory and time for planning a build. A limit on the Dockerfile's size is not enough: a short Dockerfile
 * can double a variable on each line, or copy it into each step.
 */
import { InputBudget } from "../../base/budget.ts";

/** The total number of characters that one plan may substitute, search or copy. */
const MAX_CHARACTERS = 64 << 20;
/** The cost of a word, port, label or variable apart from its text, in characters. */
export const ITEM_COST = 32;

export const dockerfileBudget = (plans = 1): InputBudget =>
  new InputBudget(
    plans * MAX_CHARACTERS,
    "the Dockerfile is too large once its variables and instructions are expanded",
  );
